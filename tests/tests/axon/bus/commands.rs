//! The command bus.

use std::time::Duration;

use evener_axon::{
    Channel,
    proto::{
        ProcessingKey::{Priority, RoutingKey, Timeout},
        command::{Command, CommandSubscription},
        meta_data_value::Data::{NumberValue, TextValue},
    },
};
use evener_tests::stalls::once_within;
use futures::{
    StreamExt,
    future::{select_all, try_join_all},
    stream::FuturesUnordered,
};
use tokio::task::JoinHandle;

use super::clients::*;

/// Returns once a command has reached its handler's queue, which shows in the refusal of its copy.
async fn enqueue(channel: &Channel, command: Command) -> JoinHandle<String> {
    let (refusal, _, mut other) = select_all([command.clone(), command].map(|it| dispatch(channel, it))).await;
    assert_has(&refusal.unwrap(), &["AXONIQ-4003", "same identifier"]);
    other.remove(0)
}

#[tokio::test]
async fn a_key_stays_with_its_handler_and_shares_follow_the_load_factors() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let keyed = |key: u32| dispatch(&channel, command([(RoutingKey, TextValue(key.to_string()))]));
    Commands::open(&channel, "a", 100, i64::MAX).await.unwrap().answer_all("a");
    Commands::open(&channel, "b", 300, i64::MAX).await.unwrap().answer_all("b");
    let before = try_join_all((0..400).map(keyed)).await.unwrap();
    assert!((70..130).contains(&before.iter().filter(|it| *it == "a").count()), "{before:?}");
    Commands::open(&channel, "c", 100, i64::MAX).await.unwrap().answer_all("c");
    let after = try_join_all((0..400).map(keyed)).await.unwrap();
    assert!(after != before && after.iter().zip(&before).all(|(now, then)| now == then || now == "c"));
}

#[tokio::test]
async fn waiting_commands_arrive_unchanged_by_priority() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut handler = Commands::open(&channel, "a", 100, 0).await.unwrap();
    let all = [0, 5, -1, 5].map(|priority| command([(Priority, NumberValue(priority))]));
    for command in &all {
        drop(enqueue(&channel, command.clone()).await);
    }
    handler.grant(4);
    for nth in [1, 3, 0, 2] {
        assert_eq!(handler.command().await, all[nth]);
    }
}

#[tokio::test]
async fn only_commands_that_were_not_delivered_go_to_another_handler() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut old = Commands::open(&channel, "a", 100, 2).await.unwrap();
    let (answered, first) = (dispatch(&channel, command([])), old.command().await);
    let (lost, _) = (dispatch(&channel, command([])), old.command().await);
    let queued = enqueue(&channel, command([])).await;
    Commands::open(&channel, "a", 100, 9).await.unwrap().answer_all("new");
    old.send(FromCommands::Unsubscribe(CommandSubscription { command: "c".into(), ..Default::default() }));
    assert_eq!(queued.await.unwrap(), "new");
    old.answer(first, "old");
    old.close().await;
    assert_eq!(answered.await.unwrap(), "old");
    assert_has(&lost.await.unwrap(), &["AXONIQ-4001", "unknown", "handler a"]);
}

#[tokio::test]
async fn a_handler_that_stops_reading_has_a_bounded_queue_and_recovers() {
    let (_nodes, channel) = Nodes::with_channel().await;
    for (fitting, bytes) in [(10_000, 0), (16, 4_000_000)] {
        let (handler, payload) =
            (Commands::open(&channel, "stuck", 100, 0).await.unwrap(), payload(&"x".repeat(bytes)));
        let send = |_| dispatch(&channel, Command { payload: payload.clone(), ..command([]) });
        let mut sent: FuturesUnordered<_> = (0..=fitting).map(send).collect();
        assert_has(&sent.next().await.unwrap().unwrap(), &["AXONIQ-4003", "not delivered", "handler stuck is full"]);
        handler.grant(fitting);
        handler.answer_all("done");
        sent.for_each(async |answer| assert_eq!(answer.unwrap(), "done")).await;
    }
}

#[tokio::test]
async fn unanswered_commands_take_bounded_memory() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let (mut handler, payload) =
        (Commands::open(&channel, "a", 100, 999).await.unwrap(), payload(&"x".repeat(4_000_000)));
    let send = || dispatch(&channel, Command { payload: payload.clone(), ..command([]) });
    for _ in 0..133 {
        drop((send(), handler.command().await));
    }
    assert_has(&send().await.unwrap(), &["not delivered", "bus_bytes_max"]);
}

#[tokio::test]
async fn a_failure_says_whether_the_command_was_delivered() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut handler = Commands::open(&channel, "a", 100, 1).await.unwrap();
    let hurried = || command([(Timeout, NumberValue(1_000))]);
    for (command, parts) in [
        (hurried(), ["AXONIQ-4003", "is unknown"]),
        (hurried(), ["not delivered", "did not read"]),
        (
            Command { payload: payload(&"x".repeat((4 << 20) - 512)), ..command([]) },
            ["not delivered", "request_bytes_max"],
        ),
        (Command { name: "other".into(), ..command([]) }, ["AXONIQ-4000", "other"]),
    ] {
        assert_has(&dispatch(&channel, command).await.unwrap(), &parts);
    }
    handler.send(FromCommands::Subscribe(CommandSubscription { command: "x".repeat(1 << 20), ..Default::default() }));
    assert_has(handler.failure().await.message(), &["names_bytes_max"]);
}

#[tokio::test]
async fn a_command_waits_for_a_handler_that_reconnects_to_an_established_host() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut handler = Some(Commands::open(&channel, "a", 100, 1).await.unwrap());
    // This takes as long as a new host expects handlers.
    assert_has(&dispatch(&channel, Command { name: "other".into(), ..command([]) }).await.unwrap(), &["AXONIQ-4000"]);
    // A stall can keep the handler away for longer than the host expects it.
    let reconnect = async || {
        handler.take().unwrap().close().await;
        let mut answer = dispatch(&channel, command([(Timeout, NumberValue(2_000))]));
        let early = tokio::time::timeout(Duration::from_millis(400), &mut answer).await;
        handler = Some(Commands::open(&channel, "a", 100, 1).await.unwrap());
        (early, answer)
    };
    let (early, answer) = once_within(Duration::from_secs(2), "reconnecting", reconnect).await;
    assert!(early.is_err(), "{early:?}");
    assert_has(&answer.await.unwrap(), &["AXONIQ-4003", "handler a did not"]);
}
