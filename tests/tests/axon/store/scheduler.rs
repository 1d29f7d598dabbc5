//! Scheduled events.

use evener_axon::proto::event::{
    CancelScheduledEventRequest, ScheduleEventRequest, event_scheduler_client::EventSchedulerClient,
};

use super::*;
use crate::axon::bus::clients::until;

#[tokio::test]
async fn a_scheduled_event_arrives_once_although_every_node_is_killed() {
    let mut nodes = Nodes::start(3, &[]).await;
    let (client, instant) = (nodes.client("n1", ""), jiff::Timestamp::now().as_millisecond() + 3_000);
    let (mut scheduler, sent, mut tokens) = (EventSchedulerClient::new(client.0.clone()), event("a", 7), Vec::new());
    for instant in [i64::MIN, instant, instant + 500, instant + 1_000, i64::MAX] {
        let request = ScheduleEventRequest { instant, event: Some(sent.clone()) };
        tokens.push(scheduler.schedule_event(request).await.unwrap().into_inner().token);
    }
    let scheduled = jiff::Timestamp::now().as_millisecond();
    assert!(nodes.cluster.run_ok(&["timer", "list"]).await.contains(&format!("axon-{}", tokens[4])));
    for token in [tokens[4].clone(), "unknown".into()] {
        assert!(
            scheduler.cancel_scheduled_event(CancelScheduledEventRequest { token }).await.unwrap().get_ref().success
        );
    }
    let refused = scheduler.schedule_event(ScheduleEventRequest { instant, event: None }).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    for name in ["n1", "n2", "n3"] {
        nodes.cluster.kill(name).await;
        nodes.cluster.start(name).await;
    }
    until(async || nodes.cluster.run(&["timer", "list"]).await.stdout.starts_with(b"no timer is pending")).await;
    let events = nodes.client("n2", "").all().await;
    assert_eq!(events.len(), 4);
    // An event that is scheduled after its due time has the time of its scheduling.
    let timestamp = events[3].timestamp.clamp(instant + 1_000, scheduled.max(instant + 1_000));
    let expected = Event { timestamp, aggregate_type: String::new(), ..sent };
    assert_eq!(events[3], expected);
}
