//! An erasure takes what was meant, and an acknowledgement means stored.

use evener_core::{
    command::{Change, Operate},
    common::Revision,
    erasure::{
        requests::{Mark, TakenAt},
        snapshot_context, snapshot_tag,
    },
    events::{append::Append, context},
};

use super::*;
use crate::propose::proposal::Group;

async fn create_context(node: &Cluster, name: &str, nth: u128) {
    let (operation, change) = (Uuid::from_u128(nth), Change::CreateContext(name.into()));
    node.propose(Command::Operate(Operate { operation, principal: None, reason: None, change })).await.unwrap();
}

async fn erase(node: &Cluster, context: &str, selector: Selector) {
    node.change_storage(StorageChange::Erase(node.prepare_erasure(context, selector).await.unwrap())).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_node_that_missed_the_deletion_of_a_context_does_not_acknowledge_its_events() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    let (leader, behind) = (&cluster.nodes[&1], &cluster.nodes[&3]);
    let request = Request { context: context::of("tenant"), ..event(1) };
    create_context(leader, "tenant", 1).await;
    leader.append(&request).await.unwrap();
    cluster.settle().await;
    assert!(behind.append(&request).await.unwrap().repeated);

    cluster.set_cut_off("n3", true);
    erase(leader, "tenant", Selector::Context).await;
    create_context(leader, "tenant", 2).await;
    assert!(behind.append(&request).await.is_err());
    // Imports and copies leave out the events that such a refusal lists as stored.
    let longer = Request { events: [event(1).events, event(2).events].concat(), ..request.clone() };
    assert_eq!(behind.append(&longer).await.unwrap_err().refusal, None);
    cluster.set_cut_off("n3", false);
    let appended = loop {
        match behind.append(&request).await {
            Ok(appended) => break appended,
            Err(_) => pass(Duration::from_millis(10)).await,
        }
    };
    assert_eq!(appended.first, Position(1));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn closing_the_books_again_recognizes_imported_events_and_reports_those_it_spares() {
    let cluster = TestCluster::bootstrapped(2, 1).await;
    let node = &cluster.nodes[&1];
    create_context(node, "snapshots", 1).await;
    for nth in 0..4 {
        cluster.append(1, 7 * (nth + 1)).await.unwrap();
    }
    for at in [0, 2] {
        let last = node.events().get(ContextId::DEFAULT, Position(at)).unwrap().unwrap().event;
        let extensions = TakenAt::extensions(Position(at), Revision(at), &last).into();
        let (id, tags) = (Uuid::from_u128(100 + u128::from(at)), vec![snapshot_tag(ContextId::DEFAULT)]);
        let events = vec![Event { id, kind: "sum".into(), tags, extensions, ..last }];
        node.append(&Request { context: snapshot_context(), request: id, events, ..Request::default() }).await.unwrap();
    }
    let prepare = async |as_of| {
        let selector = Selector::BeforeSnapshot("s0".into(), "sum".into());
        let request = node.prepare_erasure_as_of("default", selector, as_of).await.unwrap();
        let plan = request.target.plan().unwrap();
        (plan.mark, (request.events, plan.spared))
    };
    // Events that are imported again are later than the mark.
    let earlier = Some(Mark { time: Timestamp(0), ..prepare(None).await.0 });
    assert_eq!(prepare(earlier).await.1, (3, 0));
    // An erased snapshot does not count, even before the round of its erasure.
    erase(node, "snapshots", Selector::Position(Position(1))).await;
    assert_eq!(prepare(earlier).await.1, (1, 2));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_a_superseded_snapshot_takes_the_refused_repetitions_of_its_save() {
    const CANARY: &[u8] = b"a secret state";
    let cluster = TestCluster::configured(7, 1, small_chunks).await;
    let node = &cluster.nodes[&1];
    create_context(node, "snapshots", 1).await;
    let save = async |id, data: &[u8]| {
        let (tags, stream) = (vec![snapshot_tag(ContextId::DEFAULT)], Some("ada".into()));
        let events = vec![Event { data: data.into(), tags, stream, ..event(id).events.remove(0) }];
        let append = Command::Append(Append { events, ..Append::default() });
        node.proposer.propose(Group::new(snapshot_context(), &[append])).await.unwrap();
    };
    // The last repetition is in a chunk that was examined before, and has no stored snapshot.
    for (nth, saves) in (0..).zip([&[1, 1, 2][..], &[1]]) {
        for id in saves {
            save(*id, if *id == 1 { CANARY } else { b"latest" }).await;
        }
        for id in 1..=600 {
            cluster.append(1, 600 * nth + id).await.unwrap();
        }
    }
    create_context(node, "other", 2).await;
    erase(node, "other", Selector::Context).await;
    cluster.until("the chunks are examined", TestCluster::are_erasures_complete).await;
    let chunks_with_canary = || {
        let files = node.journal.chunks().into_iter().map(|chunk| evener_store::format::chunk::chunk_file(chunk.first));
        let bytes = files.map(|it| node.disk.read(&it, 0, node.disk.len(&it).unwrap().unwrap() as usize).unwrap());
        bytes.filter(|bytes| bytes.windows(CANARY.len()).any(|it| it == CANARY)).count()
    };
    assert_eq!((node.events().head(snapshot_context()), chunks_with_canary()), (Position(2), 2));
    let request = node.prepare_erasure("default", Selector::SupersededSnapshots).await.unwrap();
    node.change_storage(StorageChange::Erase(Erase { id: Uuid::max(), ..request })).await.unwrap();
    cluster.until("it is complete", TestCluster::are_erasures_complete).await;
    assert_eq!(chunks_with_canary(), 0);
}
