//! Subscription queries.

use evener_axon::proto::query::{QueryResponse, QueryUpdate, SubscriptionQuery, SubscriptionQueryResponse};
use futures::future::try_join_all;

use super::clients::*;

fn emit(handler: &Queries, id: &str, update: Update) {
    let (subscription_identifier, response) = (id.into(), Some(update));
    let response = SubscriptionQueryResponse { subscription_identifier, response, ..Default::default() };
    handler.send(FromQueries::SubscriptionQueryResponse(response));
}

fn update(text: &str) -> Update {
    Update::Update(QueryUpdate { payload: payload(text), ..QueryUpdate::default() })
}

async fn told(handler: &mut Queries) -> Subscribing {
    match handler.next().await.request {
        Some(ToQueries::SubscriptionQueryRequest(it)) => it.request.unwrap(),
        other => panic!("unexpected {other:?}"),
    }
}

async fn heard(subscription: &mut Subscription) -> String {
    match subscription.next().await.response.unwrap() {
        Update::InitialResult(it) => text(it.payload),
        Update::Update(it) => text(it.payload),
        Update::Complete(_) => "complete".into(),
        Update::CompleteExceptionally(it) => it.error_message.unwrap().message,
    }
}

#[tokio::test]
async fn updates_come_from_every_instance_and_end_after_the_initial_result() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut first = Queries::open(&channel, "a").await.unwrap();
    let mut subscription = Subscription::open(&channel, "s", 1).await.unwrap();
    subscription.send(Subscribing::GetInitialResult(SubscriptionQuery::default()));
    assert!(matches!(told(&mut first).await, Subscribing::Subscribe(_)));
    assert!(matches!(told(&mut first).await, Subscribing::GetInitialResult(_)));
    assert_has(&heard(&mut Subscription::open(&channel, "s", 1).await.unwrap()).await, &["same identifier"]);
    let mut later = Queries::without_waiting(&channel, "a").await.unwrap();
    assert!(matches!(told(&mut later).await, Subscribing::Subscribe(_)));
    emit(&later, "s", update("1"));
    assert_eq!(heard(&mut subscription).await, "1");
    emit(&first, "s", update("2"));
    emit(&first, "s", Update::Complete(Default::default()));
    subscription.send(Subscribing::FlowControl(SubscriptionQuery { number_of_permits: 1, ..Default::default() }));
    assert!(matches!(told(&mut later).await, Subscribing::Unsubscribe(_)));
    emit(&first, "s", Update::InitialResult(QueryResponse { payload: payload("0"), ..Default::default() }));
    for expected in ["2", "0", "complete"] {
        assert_eq!(heard(&mut subscription).await, expected);
    }
}

#[tokio::test]
async fn a_subscriber_that_stops_reading_fails_alone() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut handler = Queries::open(&channel, "a").await.unwrap();
    let (mut slow, _) = (Subscription::open(&channel, "slow", 0).await.unwrap(), told(&mut handler).await);
    let (mut other, _) = (Subscription::open(&channel, "other", 1).await.unwrap(), told(&mut handler).await);
    (0..64).for_each(|_| emit(&handler, "slow", update(&"x".repeat(1 << 20))));
    emit(&handler, "other", update("1"));
    assert_eq!(heard(&mut other).await, "1");
    assert_has(&heard(&mut slow).await, &["reads too slowly", "unread_bytes_max"]);
    assert!(matches!(told(&mut handler).await, Subscribing::Unsubscribe(it) if it.subscription_identifier == "slow"));
    drop(other);
    assert!(matches!(told(&mut handler).await, Subscribing::Unsubscribe(_)));
}

#[tokio::test]
async fn one_connection_carries_1000_commands_and_500_subscriptions_with_their_handlers() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut queries = Queries::open(&channel, "a").await.unwrap();
    let mut commands = Commands::open(&channel, "a", 100, 5_000).await.unwrap();
    let (mut subscriptions, mut held) = (Vec::new(), Vec::new());
    let sent: Vec<_> = (0..1_000).map(|_| dispatch(&channel, command([]))).collect();
    for _ in &sent {
        held.push(commands.command().await);
    }
    for id in (0..500).map(|id| id.to_string()) {
        subscriptions.push((Subscription::open(&channel, &id, 1).await.unwrap(), id));
        // Axon 5 asks for the initial result in a call of its own.
        let (asked, _, initial) = (ask(&channel, query([])), told(&mut queries).await, queries.query().await);
        queries.complete(&initial);
        asked.await.unwrap();
    }
    for (subscription, id) in &mut subscriptions {
        emit(&queries, id, update(id));
        assert_eq!(heard(subscription).await, *id);
    }
    held.into_iter().for_each(|command| commands.answer(command, "done"));
    assert_eq!(try_join_all(sent).await.unwrap(), ["done"; 1_000]);
}
