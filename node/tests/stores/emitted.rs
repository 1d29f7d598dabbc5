//! An emitted event is a duplicate only if it has the same cause, in every store.

use evener::{RawEvent, cloudevent::derived_id, prelude::*, stores::PostgresStore};

use crate::{event, postgres::Postgres};

async fn bill(order: Raw, emit: Emit) {
    emit.append_raw([RawEvent { kind: "invoice".into(), stream: order.event.given_id.clone(), ..RawEvent::default() }]);
}

fn billing(context: &str) -> Processor {
    Processor::new("billing").on_any(bill).types(["order"]).context(context).segments(1)
}

fn order(id: &str) -> RawEvent {
    event(id, "order")
}

/// Returns the invoice that c54c571 emits for the order at a position.
fn older_invoice(context: &str, of: &str, position: u64) -> RawEvent {
    let given = match context {
        "default" => format!("billing/1/0/{position}/0"),
        _ => format!("billing/1/0/{}/{position}/{}/0", evener_core::events::context::of(context), order(of).id),
    };
    let source = "/evener/processors/billing".to_owned();
    RawEvent { id: derived_id(&source, &given), source, stream: Some(of.into()), ..event(&given, "invoice") }
}

async fn events_of(node: &Node, context: &str) -> Vec<RawEvent> {
    let read = node.read(Criteria::ANY).context(context).await.unwrap();
    read.events.into_iter().map(|stored| stored.event).collect()
}

/// Checks a store. `run` imports events into an empty one, lets `billing` catch up, and returns all events.
async fn check(run: impl AsyncFn(&str, Vec<RawEvent>) -> Vec<RawEvent>) {
    let invoiced = |events: &[RawEvent]| events.iter().filter_map(|event| event.stream.clone()).collect::<String>();
    for context in ["default", "shop"] {
        // The first invoice is from another log, in which its order had the position of b.
        let imported = older_invoice(context, "z", 3);
        let log =
            run(context, vec![imported, order("a"), older_invoice(context, "a", 1), order("b"), order("c")]).await;
        assert_eq!(invoiced(&log), "zabc", "in {context}");

        // New orders take the positions of b and c, which follow with their invoices.
        let moved = ["d", "e", "f", "g", "h"].map(order).into_iter().chain(log[3..].to_vec());
        assert_eq!(invoiced(&run(context, moved.collect()).await), "bcdefgh", "in {context}");
    }
}

#[tokio::test(start_paused = true)]
async fn p5_each_order_has_one_invoice_after_an_import_into_a_cluster() {
    check(async |context, events| {
        let node = Node::ephemeral().processor(billing(context)).start().await.unwrap();
        node.append_raw(events).context(context).await.unwrap();
        node.caught_up("billing").await.unwrap();
        events_of(&node, context).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_each_order_has_one_invoice_after_an_import_into_a_database() {
    check(async |context, events| {
        let server = Postgres::start();
        let store = PostgresStore::connect(&server.url()).await.unwrap();
        let node = Node::on(store.clone());
        node.append_raw(events).context(context).await.unwrap();
        let running = store.run(billing(context)).await.unwrap();
        running.caught_up().await.unwrap();
        running.stop().await;
        events_of(&node, context).await
    })
    .await;
}
