//! Contexts, tenants and readers share a node without waiting for each other.

use std::sync::Arc;

use evener_core::{
    command::{Change, Operate},
    common::fairness::Tenant,
    delivery::interest::Interest,
    events::{Criteria, context},
};
use futures::{FutureExt, future::try_join_all};
use tokio::sync::Notify;

use super::*;
use crate::tenant::work_for;

#[tokio::test(start_paused = true, crate = "seeded")]
async fn appends_to_many_contexts_take_as_long_as_appends_to_one() {
    // The tests' tiny chunks and frequent checkpoints would occupy the disk, whose jobs take a millisecond each.
    let usual = |config: &mut Config| (config.checkpoint, config.journal.chunk_bytes) = (Default::default(), 1 << 20);
    let cluster = TestCluster::configured(201, 3, usual).await;
    let names: Vec<_> = (0..48).map(|nth| format!("tenant-{nth}")).collect();
    for (nth, name) in (1..).zip(&names) {
        let (operation, change) = (Uuid::from_u128(nth), Change::CreateContext(name.clone()));
        let create = Command::Operate(Operate { operation, principal: None, reason: None, change });
        cluster.nodes[&1].propose_all(&[create]).await.unwrap();
    }
    cluster.same().await;
    cluster.net.set_latency(Duration::from_millis(5), Duration::from_millis(5));
    let mut ids = 0..;
    let mut time = async |node: &Cluster, contexts: &[ContextId]| {
        let mut times = Vec::new();
        for _ in 0..11 {
            let begun = Instant::now();
            let requests = contexts.iter().zip(&mut ids).map(|(&context, id)| Request { context, ..event(id) });
            try_join_all(requests.map(async |request| node.append(&request).await)).await.unwrap();
            times.push(begun.elapsed());
        }
        // The median, because the network stalls now and then.
        *times.select_nth_unstable(5).1
    };
    let many: Vec<_> = names.iter().map(|name| context::of(name)).collect();
    for node in cluster.nodes.values() {
        let (one, many) = (time(node, &[ContextId::DEFAULT; 48]).await, time(node, &many).await);
        assert!(many < one * 3 / 2, "{many:?} in 48 contexts, and {one:?} in one, in simulated time");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_a_tenant_that_fills_the_proposer_does_not_lock_out_another() {
    let cluster = TestCluster::configured(202, 3, |config| config.proposer.commands_max = 32).await;
    let append = |(id, tenant)| work_for(Tenant::Token(tenant), cluster.append(1, id));
    let answers = join_all((0..).zip([1; 40].into_iter().chain([2])).map(append)).await;
    let admitted: Vec<_> = answers.iter().map(Result::is_ok).collect();
    assert_eq!(admitted, [&[true; 32][..], &[false; 8], &[true]].concat());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_forwarded_appends_do_not_lock_out_the_leader() {
    let cluster = TestCluster::configured(205, 3, |config| config.proposer.commands_max = 32).await;
    cluster.net.set_latency(Duration::from_millis(50), Duration::from_millis(50));
    let leader = cluster.leader().unwrap();
    let flood = (0..32).map(|id| work_for(Tenant::Token(1), cluster.append(leader % 3 + 1, id)));
    let own = async {
        cluster.until("the leader is full", |cluster| cluster.nodes[&leader].status().proposing >= 32).await;
        cluster.append(leader, 32).await
    };
    let (flood, own) = tokio::join!(try_join_all(flood), own);
    assert!(flood.is_ok() && own.is_ok(), "{flood:?}, {own:?}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_lone_writer_is_exempt_from_the_commit_delay_beside_other_commands() {
    const DELAY: Duration = Duration::from_millis(100);
    let cluster = TestCluster::configured(206, 1, |config| config.proposer.spacing = DELAY).await;
    let others = async {
        for nth in 1..=u128::MAX {
            let (operation, change) = (Uuid::from_u128(nth), Change::CreateContext("other".into()));
            let create = Command::Operate(Operate { operation, principal: None, reason: None, change });
            cluster.nodes[&1].propose_all(&[create]).await.unwrap();
            pass(DELAY * 3).await;
        }
    };
    let writer = async {
        let mut delayed = 0;
        for id in 0..500 {
            let begun = Instant::now();
            cluster.append(1, id).await.unwrap();
            delayed += u32::from(begun.elapsed() > DELAY / 2);
        }
        delayed
    };
    let delayed = tokio::select! {
        () = others => unreachable!(),
        delayed = writer => delayed,
    };
    assert!((1..=12).contains(&delayed), "{delayed} appends have waited");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn reads_that_share_confirmations_see_every_append_that_was_acknowledged_before_them() {
    let cluster = TestCluster::bootstrapped(203, 3).await;
    let client = async |first: u128| {
        for id in first * 100..first * 100 + 20 {
            let position = cluster.append(1 + id as u64 % 3, id).await.unwrap();
            let reader = &cluster.nodes[&(1 + first as u64 % 3)];
            reader.barrier().await.unwrap();
            assert!(reader.events().head(ContextId::DEFAULT) > position);
        }
    };
    join_all((0..60).map(client)).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_append_wakes_only_the_watchers_of_its_stream() {
    let cluster = TestCluster::bootstrapped(204, 3).await;
    let watch = |stream| {
        let (interest, waker) =
            (Interest::in_events(ContextId::DEFAULT, &Criteria::ANY, stream), Arc::<Notify>::default());
        (cluster.nodes[&2].watch(interest, waker.clone()), waker)
    };
    let watchers = [Some("a"), Some("b"), None].map(watch);
    let mut request = event(1);
    request.events[0].stream = Some("a".into());
    cluster.nodes[&1].append(&request).await.unwrap();
    cluster.same().await;
    let seen =
        watchers.map(|(watcher, waker)| (waker.notified().now_or_never().is_some(), watcher.skip(Position(0)).0));
    assert_eq!(seen, [(true, 0), (false, 1), (true, 0)]);
}
