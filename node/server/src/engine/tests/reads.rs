//! Reads beside each other.

use std::{sync::Barrier, time::Duration};

use evener_api::internal::PageSize;
use evener_cluster::SearchPhase;
use evener_core::events::{Event, append};
use futures::future::try_join_all;

use super::*;
use crate::api::Read;

#[tokio::test]
async fn hundreds_of_loads_are_neither_refused_nor_delayed_by_long_searches() {
    let engine = alone().await;
    let event = |nth: u128| {
        let stream = Some(format!("s{}", nth % 10));
        Event { id: Uuid::from_u128(nth + 1), kind: "t".into(), source: "/s".into(), stream, ..Event::default() }
    };
    let request = append::Request { events: (0..200).map(event).collect(), ..append::Request::default() };
    engine.cluster().append(&request).await.unwrap();
    let end = Arc::new(Barrier::new(3));
    let mut scans = Box::pin(try_join_all(
        [end.clone(), end.clone()]
            .map(|end| engine.cluster().search(SearchPhase::Start, move |_| end.wait().is_leader())),
    ));
    assert!(futures::poll!(&mut scans).is_pending());
    let load = async |nth| {
        let load = Read { stream: Some(format!("s{}", nth % 10)), ..Read::default() };
        events::read::read(&engine, &load, PageSize::SMALL).await.map(|page| page.events.len())
    };
    let loaded = tokio::time::timeout(Duration::from_secs(60), try_join_all((0..500).map(load))).await;
    end.wait();
    assert_eq!(loaded.expect("they do not wait for the long searches").unwrap(), [20; 500]);
}
