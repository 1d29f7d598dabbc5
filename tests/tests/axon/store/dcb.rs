//! The DCB store's sentinels and tags. The framework's own suite covers its ordinary use.

use evener_axon::{
    proto::event::dcb::{
        AppendEventsRequest, ConsistencyCondition, Criterion, Event, GetTagsRequest, SequencedEvent,
        SourceEventsRequest, StreamEventsRequest, Tag, TaggedEvent, TagsAndNamesCriterion,
        source_events_response::Result as Sourced,
    },
    tonic::{Code, Status},
};
use futures::{future::join_all, stream};

use super::{Client, Nodes, assert_refused};

pub(crate) fn tagged(id: &str, tags: &[(&'static str, &[u8])]) -> TaggedEvent {
    let metadata = [("traceId".into(), "7".into())].into();
    let event = Event { identifier: id.into(), name: "Enrolled".into(), metadata, ..Event::default() };
    let tag = tags.iter().map(|(key, value)| Tag { key: (*key).into(), value: value.to_vec().into() }).collect();
    TaggedEvent { event: Some(event), tag }
}

fn having(tags: &[Tag]) -> Vec<Criterion> {
    vec![Criterion { tags_and_names: Some(TagsAndNamesCriterion { name: Vec::new(), tag: tags.to_vec() }) }]
}

impl Client {
    /// Appends an event, unless one with its tags is at or after the marker. Returns the new marker.
    pub(crate) async fn append_tagged(&self, event: TaggedEvent, marker: Option<i64>) -> Result<i64, Status> {
        let condition =
            marker.map(|consistency_marker| ConsistencyCondition { consistency_marker, criterion: having(&event.tag) });
        let answer = self.dcb().append(stream::iter([AppendEventsRequest { condition, event: vec![event] }])).await?;
        Ok(answer.get_ref().consistency_marker)
    }

    pub(crate) async fn source(&self, from_sequence: i64, criterion: Vec<Criterion>) -> (Vec<SequencedEvent>, i64) {
        let mut messages =
            self.dcb().source(SourceEventsRequest { from_sequence, criterion }).await.unwrap().into_inner();
        let mut events = Vec::new();
        let marker = loop {
            match messages.message().await.unwrap().unwrap().result.unwrap() {
                Sourced::Event(event) => events.push(event),
                Sourced::ConsistencyMarker(marker) => break marker,
            }
        };
        assert_eq!(messages.message().await.unwrap(), None);
        (events, marker)
    }

    pub(crate) async fn tags(&self, sequence: i64) -> Result<Vec<Tag>, Status> {
        Ok(self.dcb().get_tags(GetTagsRequest { sequence }).await?.into_inner().tag)
    }
}

#[tokio::test]
async fn markers_may_be_negative_or_beyond_the_head() {
    let (_nodes, client) = Nodes::one().await;
    let append = |marker| client.append_tagged(tagged("", &[("course", b"1")]), Some(marker));
    assert_eq!(join_all([-1; 20].map(append)).await.into_iter().flatten().collect::<Vec<_>>(), [1]);
    for marker in [i64::MIN, -1, 0] {
        let refusal = append(marker).await.unwrap_err();
        let text =
            "io.axoniq.axonserver.eventstore.api.ConsistencyConditionException: Consistency condition is not met.";
        assert_eq!((refusal.code(), refusal.message()), (Code::Cancelled, text));
    }
    for (marker, next) in [(1, 2), (99, 3), (i64::MAX, 4)] {
        assert_eq!(append(marker).await.unwrap(), next);
    }
    for (from, count) in [(i64::MIN, 4), (3, 1), (i64::MAX, 0)] {
        let (events, marker) = client.source(from, Vec::new()).await;
        assert_eq!((events.len(), marker), (count, 4));
    }
}

#[tokio::test]
async fn similar_tags_stay_apart() {
    let (_nodes, client) = Nodes::one().await;
    let tags: [(_, &[u8]); 5] = [("a", b"b=c"), ("a=b", b"c"), ("a", b"\xff"), ("a", "␛FF".as_bytes()), ("", b"")];
    for (sent, sequence) in tags.map(|tag| tagged("id", &[tag])).into_iter().zip(0..) {
        let request = StreamEventsRequest { from_sequence: -1, criterion: having(&sent.tag) };
        let mut followed = client.dcb().stream(request).await.unwrap().into_inner();
        client.append_tagged(sent.clone(), Some(0)).await.unwrap();
        let expected = SequencedEvent { sequence, event: sent.event };
        assert_eq!(followed.message().await.unwrap().unwrap().event.unwrap(), expected);
        assert_eq!(client.source(0, having(&sent.tag)).await.0, [expected]);
        assert_eq!(client.tags(sequence).await.unwrap(), sent.tag);
    }
    for sequence in [-1, 5, i64::MAX] {
        assert_refused(client.tags(sequence).await, Code::NotFound, "no event");
    }
    let long = tagged("", &[("a", &[b'x'; 300])]);
    assert_refused(client.append_tagged(long, None).await, Code::InvalidArgument, "tag_bytes_max");
}
