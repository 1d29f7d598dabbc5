//! Processors with components, as a program uses them.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use evener_api::internal::needs_segments;

use super::{Node, sequence};
use crate::{
    ResetAt, ResetRequest,
    event::Stored,
    handler::{Incomplete, Verdict},
    prelude::*,
    testing::TestCluster,
};

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
    customer: u64,
}

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "invoice.issued.v1", key = order)]
struct Invoiced {
    order: u64,
}

/// The calls of the handlers, in order, and whether mails to the customer 7 are refused.
#[derive(Clone, Default)]
struct Calls {
    invoices: Arc<Mutex<Vec<u64>>>,
    mails: Arc<Mutex<Vec<u64>>>,
    refuses: Arc<AtomicBool>,
}

impl Calls {
    fn take(&self) -> (Vec<u64>, Vec<u64>) {
        let [mut invoices, mut mails] =
            [&self.invoices, &self.mails].map(|calls| std::mem::take(&mut *calls.lock().unwrap()));
        invoices.sort_unstable();
        mails.sort_unstable();
        (invoices, mails)
    }
}

async fn invoice(paid: Paid, emit: Emit, State(calls): State<Calls>) -> Result {
    calls.invoices.lock().unwrap().push(paid.order);
    emit.append("invoices", [Invoiced { order: paid.order }])
}

async fn mail(paid: Paid, State(calls): State<Calls>) -> Result {
    if paid.customer == 7 && calls.refuses.load(SeqCst) {
        return Err(Error::set_aside("no such address"));
    }
    calls.mails.lock().unwrap().push(paid.order);
    Ok(())
}

fn billing(calls: &Calls) -> Processor {
    let customer = |event: &LogEvent| {
        let paid: serde_json::Value = serde_json::from_slice(&event.event.data).ok()?;
        Some(paid["customer"].to_string())
    };
    Processor::new("billing")
        .component(Component::new("mails").on(mail).sequence_by("customer", customer))
        .component(Component::new("invoices").on(invoice))
        .with_state(calls.clone())
}

/// Returns eight orders of two customers.
fn orders() -> impl Iterator<Item = Paid> {
    (0..8).map(|order| Paid { order, customer: 7 + order % 2 })
}

#[tokio::test(start_paused = true)]
async fn a_component_that_fails_sets_only_its_own_sequence_aside() {
    let calls = Calls::default();
    calls.refuses.store(true, SeqCst);
    let node = Node::ephemeral().processor(billing(&calls)).start().await.unwrap();
    node.append("a", orders()).await.unwrap();
    super::passed(&node, "billing").await;
    assert_eq!(calls.take(), ((0..8).collect(), vec![1, 3, 5, 7]), "each order has an invoice");

    let dead_letters = node.dead_letters("billing").list().await.unwrap();
    let [dead_letter] = &dead_letters[..] else { panic!("one sequence is set aside: {dead_letters:?}") };
    let component = dead_letter.component.as_ref().unwrap();
    assert_eq!((dead_letter.sequence.as_str(), component.name.as_str(), dead_letter.count), ("7", "mails", 4));
    let status = node.processor("billing").status().await.unwrap();
    assert_eq!(status.component("mails").map(|id| id.0), Some(component.number));
    assert_eq!(status.component("letters"), None);
    let shown = serde_json::json!({"invoices": "key-else-stream", "mails": "function:customer"});
    assert_eq!(status.definition["components"], shown);
    let of = |name: &str| status.segments.iter().filter(|segment| segment.component.as_deref() == Some(name)).count();
    assert_eq!((of("invoices"), of("mails")), (8, 8));
    let reason = status.segments.iter().find_map(|segment| segment.reason.as_deref()).unwrap();
    assert!(reason.contains("the sequence '7' of mails is set aside: no such address"), "{reason}");

    calls.refuses.store(false, SeqCst);
    node.dead_letters("billing").retry(sequence("7")).await.unwrap();
    while !node.dead_letters("billing").list().await.unwrap().is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(calls.take(), (vec![], vec![0, 2, 4, 6]));

    node.processor("billing").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    while node.processor("billing").status().await.unwrap().replay.is_none_or(|replay| replay.phase != "ended") {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(calls.take(), ((0..8).collect(), (0..8).collect()), "both handle each event again");
    let criteria = Criteria(vec![Criterion { types: vec!["invoice.issued.v1".into()], tags: vec![] }]);
    let emitted = node.read(criteria).await.unwrap().events;
    let mut ids: Vec<String> = emitted.into_iter().filter_map(|Stored { event, .. }| event.given_id).collect();
    ids.sort_unstable();
    let orders = node.read(Criteria::ANY).limit(8).await.unwrap().events;
    let mut expected: Vec<_> = orders.iter().map(|order| format!("billing/1/invoices/{}/0", order.event.id)).collect();
    expected.sort_unstable();
    assert_eq!(ids, expected);
}

#[tokio::test(start_paused = true)]
async fn all_components_continue_on_other_nodes_and_a_changed_policy_is_refused() {
    let (calls, changed) = (Calls::default(), Arc::new(AtomicBool::new(false)));
    let (state, changes) = (calls.clone(), changed.clone());
    let program = move |node: crate::node::NodeBuilder| match changes.load(SeqCst) {
        false => node.processor(billing(&state)),
        true => {
            let mails = Component::new("mails").on(mail).sequencing(Sequencing::Whole);
            let invoices = Component::new("invoices").on(invoice);
            let processor = Processor::new("billing").component(invoices).component(mails);
            node.processor(processor.with_state(state.clone()))
        }
    };
    let mut cluster = TestCluster::start(3, program).await.unwrap();
    cluster.node(1).append("a", orders()).await.unwrap();
    cluster.crash(1).await;
    cluster.node(2).append("a", orders()).await.unwrap();
    cluster.node(2).caught_up("billing").await.unwrap();
    let (mut invoices, mut mails) = calls.take();
    invoices.dedup();
    mails.dedup();
    assert_eq!((invoices, mails), ((0..8).collect(), (0..8).collect()));

    changed.store(true, SeqCst);
    let refused = cluster.restart(1).await.unwrap_err().to_string();
    assert!(refused.contains("a different sequencing policy") && refused.contains("mails by whole"), "{refused}");
}

fn component(name: &str) -> Component {
    Component::new(name).on_any(async |_: Raw| {})
}

fn two() -> Processor {
    Processor::new("p").component(component("a")).component(component("b"))
}

#[tokio::test]
async fn a_program_that_has_other_components_than_its_processor_handles_nothing() {
    let (_, runner) = two().into_parts().unwrap();
    assert!(runner.component("a").is_some() && runner.component("c").is_none());
    let verdict = runner.run(evener_api::internal::sample::delivery(0, 0)).await;
    assert!(matches!(verdict, Verdict::Unable { .. }), "{verdict:?}");
}

#[test]
fn a_processor_that_cannot_have_its_components_is_refused() {
    let refused = |processor: Processor| processor.into_parts().map(drop).unwrap_err().to_string();
    assert!(two().into_parts().is_ok());
    assert!(refused(two().segments(1)).contains("2 components needs at least as many segments, not 1"));
    assert!(refused(two().component(component("a"))).contains("a unique name"));
    let others = Incomplete::ComponentsAndOthers("p".into()).to_string();
    assert_eq!(refused(two().on_any(async |_: Raw| {})), others);
    assert_eq!(refused(two().sequencing(Sequencing::Whole)), others);
    let by_policy = Processor::new("p").on_any(async |_: Raw| {}).sequencing(Sequencing::Components(vec![]));
    assert_eq!(refused(by_policy), others);
    assert_eq!(refused(two().component(Component::new("c"))), Incomplete::NoHandler("c".into()).to_string());
    assert_eq!(needs_segments(&two()), Some("components with sequencing policies of their own"));
}
