use evener_core::common::{FeatureLevel, Incarnation};
use futures::future::BoxFuture;

use super::*;
use crate::net::{
    handshake::{Identity, PeerIdentity, Refused},
    transport::{BoxedStream, Listener},
};

/// A network in which no connection is ever established.
struct HangingTransport;

impl Transport for HangingTransport {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(std::future::pending())
    }

    fn bind<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        unreachable!("nothing listens at {addr}")
    }
}

struct AdmitAll;

impl Admission for AdmitAll {
    fn me(&self) -> Identity {
        Identity { cluster: None, node: None, incarnation: Incarnation::default(), level: FeatureLevel::CURRENT }
    }

    fn admit(&self, _: &PeerIdentity) -> Result<(), Refused> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn connecting_is_part_of_the_time_of_a_request() {
    let stop = CancellationToken::new();
    let (links, _events) = Links::new(Arc::new(HangingTransport), Arc::new(AdmitAll), stop);
    let (member, within) = (NodeId(2), CONNECT_WAIT / 10);
    links.set_reported_address(member, "n2:7000");
    let start = Instant::now();
    assert!(!links.forward(member, Bytes::new(), within).await.unwrap_err().may_have_happened);
    assert_eq!(start.elapsed(), within);
    let requested = Links::request(&links, member, Kind::RENEW, Bytes::new(), within).await;
    assert!(!requested.unwrap_err().may_have_happened);
    assert_eq!(start.elapsed(), within * 2);
}
