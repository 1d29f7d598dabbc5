//! Both event stores on the wire, and what their tests share.

mod aggregates;
mod dcb;
mod format;
mod port;
mod scheduler;
mod transactions;

use std::collections::BTreeMap;

use evener::Credentials;
use evener_axon::{
    Channel,
    proto::{
        MetaDataValue, SerializedObject,
        event::{
            Event, EventWithToken, GetEventsRequest, GetLastTokenRequest,
            dcb::dcb_event_store_client::DcbEventStoreClient, event_store_client::EventStoreClient,
        },
        meta_data_value::Data,
    },
    tonic::{Code, Status, Streaming},
};
use evener_cli::ReservedPort;
use evener_tests::test_cluster::TestCluster;
use futures::{StreamExt, TryStreamExt, stream};

pub(crate) use self::{dcb::tagged, format::samples};
use crate::axon::EVENER;

/// With the default lease, a stall of 1.25 s ends the sessions in a cluster of three, and the host and segments move.
pub(crate) const LONG_LEASE: [&str; 2] = ["--lease", "20s"];

/// A cluster whose nodes serve Axon's protocol.
pub(crate) struct Nodes {
    pub cluster: TestCluster,
    ports: BTreeMap<String, ReservedPort>,
}

impl Nodes {
    /// Starts nodes, of which `n1` is the host.
    pub(crate) async fn start(count: usize, args: &[&str]) -> Self {
        let (mut cluster, mut ports) = (TestCluster::new(EVENER), BTreeMap::new());
        for name in (1..=count).map(|n| format!("n{n}")) {
            let port = ReservedPort::new().unwrap();
            cluster.add_node(&name, &[args, &["--axon-listen", &port.address()]].concat()).await;
            ports.insert(name, port);
            // A node that joins earlier would become the host. Besides, a node forgets the reports that reach it before
            // it is the host, and unlike applications, tests report only once.
            cluster.wait_logged("n1", "host=Here").await;
        }
        Self { cluster, ports }
    }

    /// Starts one node, and connects to it.
    pub(crate) async fn one() -> (Self, Client) {
        let nodes = Self::start(1, &[]).await;
        let client = nodes.client("n1", "");
        (nodes, client)
    }

    pub(crate) fn address(&self, node: &str) -> String {
        self.ports[node].address()
    }

    pub(crate) fn client(&self, node: &str, context: &str) -> Client {
        Client(Channel::new(&format!("axon://{}/{context}", self.address(node)), Credentials::new()).unwrap())
    }
}

pub(crate) struct Client(Channel);

impl Client {
    pub(crate) fn store(&self) -> EventStoreClient<Channel> {
        EventStoreClient::new(self.0.clone())
    }

    fn dcb(&self) -> DcbEventStoreClient<Channel> {
        DcbEventStoreClient::new(self.0.clone())
    }

    pub(crate) async fn append(&self, events: impl IntoIterator<Item = Event>) -> Result<(), Status> {
        assert!(self.store().append_event(stream::iter(Vec::from_iter(events))).await?.into_inner().success);
        Ok(())
    }

    pub(crate) async fn last_token(&self) -> Result<i64, Status> {
        Ok(self.store().get_last_token(GetLastTokenRequest {}).await?.into_inner().token)
    }

    pub(crate) async fn follow(&self, tracking_token: i64) -> Streaming<EventWithToken> {
        let first = GetEventsRequest { tracking_token, number_of_permits: i64::MAX, ..GetEventsRequest::default() };
        self.store().list_events(stream::iter([first]).chain(stream::pending())).await.unwrap().into_inner()
    }

    pub(crate) async fn all(&self) -> Vec<Event> {
        let count = (self.last_token().await.unwrap() + 1) as usize;
        self.follow(0).await.take(count).map_ok(|message| message.event.unwrap()).try_collect().await.unwrap()
    }
}

/// Returns an event with a new id. It has no aggregate if that is empty.
pub(crate) fn event(aggregate: &str, sequence: i64) -> Event {
    Event {
        message_identifier: uuid::Uuid::new_v4().to_string(),
        aggregate_identifier: aggregate.into(),
        aggregate_sequence_number: sequence,
        aggregate_type: if aggregate.is_empty() { "" } else { "Account" }.into(),
        timestamp: 1_700_000_000_000,
        payload: payload(r#"{"cents": 5}"#),
        ..Event::default()
    }
}

pub(crate) fn payload(data: impl Into<bytes::Bytes>) -> Option<SerializedObject> {
    Some(SerializedObject { r#type: "bank.Credited".into(), revision: "2".into(), data: data.into() })
}

fn with_note(bytes: usize) -> Event {
    let note = MetaDataValue { data: Some(Data::TextValue("x".repeat(bytes))) };
    Event { meta_data: [("note".into(), note)].into(), ..event("", 0) }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(answer: Result<T, Status>, code: Code, text: &str) {
    let status = answer.unwrap_err();
    assert!(status.code() == code && status.message().contains(text), "{status:?}");
    let axon_code = status.metadata().get("axoniq-errorcode").unwrap().to_str().unwrap();
    assert!(status.message().starts_with(&format!("[{axon_code}] ")), "{status:?}");
}
