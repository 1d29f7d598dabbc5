//! Looks up and inserts events.
//!
//! A read needs no transaction: it begins with the head, and the events before a head never change.

use async_trait::async_trait;
use evener::{
    ContextId, Criteria, Position, Revision,
    error::ApiError,
    event::Stored,
    integration::database::{Events, Found, Keys, NewEvents, Search, Summary},
};
use mongodb::{
    bson::{DateTime, Document, doc},
    error::Error,
    options::{FindOptions, Hint},
};
use serde::Deserialize;

use crate::{
    document::{EventId, encode, long},
    error::api,
    schema::{CONTEXTS, EVENTS, SOURCES, index_by},
    search,
    session::{Head, Session},
};

/// The ids or streams of one query, which must stay below 16 MB.
const QUERY_KEYS_MAX: usize = 4_096;

#[async_trait]
impl Events for Session<'_> {
    async fn head(&mut self, context: ContextId) -> Result<Position, ApiError> {
        let head = self.get::<Head>(CONTEXTS, long(context.0)).await.map_err(api)?;
        Ok(head.map_or(Position(0), |head| head.next))
    }

    async fn select(&mut self, search: Search<'_>) -> Result<(Vec<Stored>, bool), ApiError> {
        search::events(self, search).await.map_err(api)
    }

    async fn first_matches(&mut self, searches: &[Search<'_>]) -> Result<Vec<Option<(Position, String)>>, ApiError> {
        let mut firsts = Vec::new();
        for one in searches {
            let matches = search::matches(self, *one).await.map_err(api)?;
            firsts.push(matches.into_iter().next().map(|first| (first.position, first.r#type)));
        }
        Ok(firsts)
    }

    async fn summaries(&mut self, context: ContextId, from: Position) -> Result<Vec<Summary>, ApiError> {
        let to = self.lock_context(context).await.map_err(api)?.next;
        let (criteria, limit) = (&Criteria::ANY, to.0.saturating_sub(from.0));
        let all = Search { context, from, to, stream: None, criteria, backwards: false, limit };
        let all = search::matches(self, all).await.map_err(api)?;
        Ok(all.into_iter().map(|event| (event.position, event.r#type, event.tags)).collect())
    }

    async fn find(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError> {
        let head = self.head(context).await?;
        look_up(self, context, head, keys).await.map_err(api)
    }

    async fn lock(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError> {
        let head = self.lock_context(context).await.map_err(api)?;
        look_up(self, context, head.next, keys).await.map_err(api)
    }

    async fn insert(&mut self, context: ContextId, new: &NewEvents<'_>) -> Result<(), ApiError> {
        let head = self.lock_context(context).await.map_err(api)?;
        let recorded = head.locked_at.max(head.recorded.unwrap_or(DateTime::MIN));
        let (mut next, mut documents) = (head.next, Vec::new());
        for (event, revision) in &new.events {
            documents.push(encode(event, context, next, *revision, recorded));
            next = next.next();
        }
        self.insert_all(EVENTS, documents).await.map_err(api)?;
        for (source, position) in &new.sources {
            let update = doc! { "$set": { "position": long(*position) } };
            self.upsert(SOURCES, source_id(context, source), update).await.map_err(api)?;
        }
        self.locked = Some(Head { next, ..head });
        let update = doc! { "$set": { "next": long(next.0), "recorded": recorded } };
        self.upsert(CONTEXTS, long(context.0), update).await.map_err(api)
    }
}

#[derive(Deserialize)]
struct StoredId {
    #[serde(rename = "_id")]
    id: EventId,
    position: Position,
    digest: i64,
}

#[derive(Deserialize)]
struct StreamHead {
    #[serde(rename = "_id")]
    stream: String,
    revision: Revision,
}

#[derive(Deserialize)]
struct Source {
    position: i64,
}

async fn look_up(
    session: &mut Session<'_>,
    context: ContextId,
    head: Position,
    keys: &Keys<'_>,
) -> Result<Found, Error> {
    // The timeline never changes, because a majority has everything that is read outside a transaction.
    let mut found = Found { head, ..Found::default() };
    for ids in keys.ids.chunks(QUERY_KEYS_MAX) {
        let ids: Vec<_> = ids.iter().map(|id| EventId::encode(context, *id)).collect();
        let filter = doc! { "_id": { "$in": ids }, "position": { "$lt": long(head.0) } };
        let options = FindOptions::builder().projection(doc! { "position": 1, "digest": 1 }).build();
        for StoredId { id, position, digest } in session.all(EVENTS, filter, Some(options)).await? {
            found.ids.insert(id.uuid(), (position, digest.cast_unsigned()));
        }
    }
    let (events, streams) = (session.collection::<Document>(EVENTS), Vec::from_iter(keys.streams.clone()));
    for streams in streams.chunks(QUERY_KEYS_MAX) {
        // In this form, the server skips from the end of one stream to that of the next.
        let last = events.aggregate([
            doc! { "$match": { "stream": { "$in": streams }, "context": long(context.0) } },
            doc! { "$match": { "position": { "$lt": long(head.0) } } },
            doc! { "$sort": { "stream": -1, "context": -1, "position": -1 } },
            doc! { "$group": { "_id": "$stream", "revision": { "$first": "$revision" } } },
        ]);
        let last = last.hint(Hint::Keys(index_by(Some("stream")))).session(session.inner());
        let mut cursor = last.await?.with_type();
        while let Some(StreamHead { stream, revision }) = cursor.next(session.inner()).await.transpose()? {
            found.streams.insert(stream, revision);
        }
    }
    for source in &keys.sources {
        if let Some(Source { position }) = session.get(SOURCES, source_id(context, source)).await? {
            found.sources.insert((*source).to_owned(), position.cast_unsigned());
        }
    }
    Ok(found)
}

fn source_id(context: ContextId, source: &str) -> Document {
    doc! { "context": long(context.0), "source": source }
}
