//! Point-to-point, scatter-gather and streaming queries.

use evener_axon::proto::{
    ProcessingKey::{ClientSupportsStreaming, NrOfResults, ServerSupportsStreaming, Timeout},
    meta_data_value::Data::{BooleanValue, NumberValue},
    query::{QueryResponse, QuerySubscription, query_service_client::QueryServiceClient},
};

use super::clients::*;

async fn assert_cancelled(handler: &mut Queries) {
    assert!(matches!(handler.next().await.request, Some(ToQueries::QueryCancel(_))));
}

async fn fail(handler: &mut Queries, code: &str) {
    let (request_identifier, error_code) = (handler.query().await.message_identifier, code.into());
    handler.send(FromQueries::QueryResponse(QueryResponse { request_identifier, error_code, ..Default::default() }));
    assert_cancelled(handler).await;
}

async fn succeed(handler: &mut Queries, text: &str) {
    let query = handler.query().await;
    handler.answer(&query, text);
    handler.complete(&query);
}

#[tokio::test]
async fn a_query_fails_only_if_no_application_succeeds() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let (mut a, mut b) = (Queries::open(&channel, "a").await.unwrap(), Queries::open(&channel, "b").await.unwrap());
    let asked = ask(&channel, query([]));
    fail(&mut a, "AXONIQ-5001").await;
    succeed(&mut b, "b").await;
    assert_eq!(asked.await.unwrap(), ["b"]);

    let asked = ask(&channel, query([]));
    fail(&mut a, "AXONIQ-5000").await;
    fail(&mut b, "AXONIQ-5003").await;
    assert_eq!(asked.await.unwrap(), ["AXONIQ-5003"]);

    let (asked, _) = (ask(&channel, query([])), b.query().await);
    succeed(&mut a, "a").await;
    assert_cancelled(&mut b).await;
    assert_eq!(asked.await.unwrap(), ["a"]);

    let asked = ask(&channel, query([(ClientSupportsStreaming, BooleanValue(true))]));
    let (empty, _permits, _) = (a.query().await, a.next().await, b.query().await);
    a.complete(&empty);
    b.close().await;
    assert!(asked.await.unwrap().is_empty(), "an empty stream is a success");

    a.send(FromQueries::Unsubscribe(QuerySubscription { query: "q".into(), ..Default::default() }));
    a.sync().await;
    assert_eq!(ask(&channel, query([])).await.unwrap(), ["AXONIQ-5000"]);
    assert!(ask(&channel, query([(NrOfResults, NumberValue(-1))])).await.unwrap().is_empty());
}

#[tokio::test]
async fn scatter_gather_hears_one_instance_of_each_application_until_its_timeout() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let _silent = Queries::open(&channel, "silent").await.unwrap();
    for application in ["a", "a", "b"] {
        let mut handler = Queries::open(&channel, application).await.unwrap();
        tokio::spawn(async move {
            succeed(&mut handler, application).await;
            handler.close().await;
        });
    }
    let mut all = ask(&channel, query([(NrOfResults, NumberValue(-1)), (Timeout, NumberValue(3_000))])).await.unwrap();
    all.sort();
    assert_eq!(all, ["a", "b"]);
}

#[tokio::test]
async fn a_stream_gets_permits_as_it_is_read_and_never_ends_silently() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut handler = Queries::open(&channel, "a").await.unwrap();
    let asked = ask(&channel, query([(ClientSupportsStreaming, BooleanValue(true))]));
    let (received, mut sent) = (handler.query().await, Vec::new());
    assert!(received.processing_instructions.contains(&instruction((ServerSupportsStreaming, BooleanValue(true)))));
    while sent.len() < 1_000 {
        let Some(ToQueries::QueryFlowControl(more)) = handler.next().await.request else { panic!("expected permits") };
        assert!(more.permits <= 256);
        for _ in 0..more.permits {
            handler.answer(&received, &sent.len().to_string());
            sent.push(sent.len().to_string());
        }
    }
    handler.close().await;
    sent.push("AXONIQ-5002".into());
    assert_eq!(asked.await.unwrap(), sent);
}

#[tokio::test]
async fn open_queries_take_only_half_of_the_permits() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let (mut handler, mut open) = (Queries::open(&channel, "a").await.unwrap(), Vec::new());
    let mut client = QueryServiceClient::new(channel);
    for _ in 0..500 {
        open.push((client.query(query([])).await.unwrap(), handler.query().await));
    }
    let _waiting = client.query(query([])).await.unwrap();
    handler.sync().await;
    handler.complete(&open[0].1);
    handler.query().await;
}

#[tokio::test]
async fn a_cancelled_query_does_not_end_its_repetition() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let (mut handler, repeated) = (Queries::open(&channel, "a").await.unwrap(), query([]));
    let call = QueryServiceClient::new(channel.clone()).query(repeated.clone()).await.unwrap();
    assert_eq!(handler.query().await, repeated);
    drop(call);
    assert_cancelled(&mut handler).await;
    let (asked, second) = (ask(&channel, repeated.clone()), handler.query().await);
    handler.complete(&repeated);
    handler.answer(&second, "again");
    handler.complete(&second);
    assert_eq!(asked.await.unwrap(), ["again"]);
}

#[tokio::test]
async fn an_error_in_a_stream_is_left_out_only_if_results_follow() {
    let (_nodes, channel) = Nodes::with_channel().await;
    let mut handler = Queries::open(&channel, "a").await.unwrap();
    for (sent, received) in [("1 ! 2", "1 2"), ("! 1", "1"), ("1 !", "1 !"), ("!", "!"), ("! !", "!")] {
        let asked = ask(&channel, query([(ClientSupportsStreaming, BooleanValue(true))]));
        let query = loop {
            if let Some(ToQueries::Query(query)) = handler.next().await.request {
                break query;
            }
        };
        for text in sent.split(' ') {
            let (request_identifier, error_code) = (query.message_identifier.clone(), text.into());
            let error = QueryResponse { request_identifier, error_code, ..Default::default() };
            if text == "!" { handler.send(FromQueries::QueryResponse(error)) } else { handler.answer(&query, text) }
        }
        handler.complete(&query);
        assert_eq!(asked.await.unwrap().join(" "), received);
    }
}
