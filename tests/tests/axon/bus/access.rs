//! Roles and contexts on the buses.

use evener_axon::{proto::control::EventProcessorInfo, tonic::Code::PermissionDenied};

use super::clients::*;

#[tokio::test]
async fn each_action_needs_its_role_in_its_context_for_as_long_as_it_lasts() {
    let mut nodes = Nodes::start(1, &["--secure"]).await;
    let (sender, _) = nodes.log_in("sender", "orders", &["--role=append"]).await;
    let (reader, _) = nodes.log_in("reader", "orders", &["--role=read"]).await;
    let (handler, _) = nodes.log_in("handler", "orders", &["--role=process"]).await;
    let (worker, _) = nodes.log_in("worker", "orders", &["--role=process", "--processor=mail"]).await;
    let (elsewhere, _) = nodes.log_in("elsewhere", "default", &["--role=append"]).await;
    for denied in [&sender, &reader, &worker] {
        assert_eq!(Commands::open(denied, "a", 100, 1).await.err().unwrap().code(), PermissionDenied);
        assert_eq!(Queries::open(denied, "a").await.err().unwrap().code(), PermissionDenied);
        let mut control = Control::open(denied, "a").await;
        control.send(FromClient::EventProcessorInfo(EventProcessorInfo {
            is_streaming_processor: true,
            ..Default::default()
        }));
        control.sync().await;
    }
    assert!(!nodes.cluster.run_ok(&["processor", "list"]).await.contains("axon:"));
    Commands::open(&handler, "a", 100, 9).await.unwrap().answer_all("done");
    assert_eq!(dispatch(&sender, command([])).await.unwrap(), "done");
    assert_eq!(dispatch(&reader, command([])).await.unwrap(), "PermissionDenied");
    assert_has(&dispatch(&elsewhere, command([])).await.unwrap(), &["AXONIQ-4000"]);
    assert_eq!(ask(&sender, query([])).await.unwrap(), ["PermissionDenied"]);
    assert_eq!(Subscription::open(&sender, "s", 1).await.err().unwrap().code(), PermissionDenied);

    let mut slow = Commands::open(&handler, "a", 100, 1).await.unwrap();
    let (sent, running) = (dispatch(&sender, command([])), slow.command().await);
    nodes.cluster.run_ok(&["token", "revoke", "sender"]).await;
    slow.answer(running, "done");
    assert_has(&sent.await.unwrap(), &["AXONIQ-4003", "is unknown"]);

    let mut queries = Queries::open(&handler, "a").await.unwrap();
    let mut subscription = Subscription::open(&reader, "s", 1).await.unwrap();
    for name in ["reader", "handler"] {
        nodes.cluster.run_ok(&["token", "revoke", name]).await;
    }
    assert_has(subscription.failure().await.message(), &["token"]);
    assert_has(queries.failure().await.message(), &["token"]);
}
