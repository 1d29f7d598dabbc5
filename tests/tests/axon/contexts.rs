//! The administration of contexts, and calls that are not implemented.

use evener::Credentials;
use evener_axon::{
    Channel,
    proto::admin::{
        ContextUpdateType, CreateContextRequest, DeleteContextRequest, GetContextRequest, MoveSegment,
        context_admin_service_client::ContextAdminServiceClient,
        event_processor_admin_service_client::EventProcessorAdminServiceClient,
    },
    tonic::Code,
};
use futures::TryStreamExt;

use crate::axon::{bus::clients::*, store::event};

async fn listed(channel: &Channel) -> Vec<String> {
    let all = ContextAdminServiceClient::new(channel.clone()).get_contexts(()).await.unwrap().into_inner();
    all.map_ok(|context| context.name).try_collect().await.unwrap()
}

#[tokio::test]
async fn tenants_are_listed_created_watched_and_deleted() {
    let nodes = Nodes::start(1, &[]).await;
    let channel = Channel::new(&format!("axon://{}/_admin", nodes.address("n1")), Credentials::new()).unwrap();
    Control::open(&channel, "a").await.sync().await;
    let mut admin = ContextAdminServiceClient::new(channel.clone());
    let mut updates = admin.subscribe_context_updates(()).await.unwrap().into_inner();
    let mut next = async || soon(updates.message()).await.unwrap().map(|it| (it.r#type(), it.context)).unwrap();

    admin.create_context(CreateContextRequest { name: "one".into(), ..Default::default() }).await.unwrap();
    assert_eq!(next().await, (ContextUpdateType::Created, "one".into()));
    nodes.cluster.run_ok(&["context", "create", "two"]).await;
    assert_eq!(next().await, (ContextUpdateType::Created, "two".into()));
    assert_eq!(listed(&channel).await, ["default", "one", "two"]);

    nodes.client("n1", "one").append([event("a", 0)]).await.unwrap();
    let delete = |name: &str| DeleteContextRequest { name: name.into(), ..Default::default() };
    assert_has(admin.delete_context(delete("one")).await.unwrap_err().message(), &["event"]);
    admin.delete_context(delete("two")).await.unwrap();
    assert_eq!(next().await, (ContextUpdateType::Deleted, "two".into()));
    assert_eq!(admin.get_context(GetContextRequest { name: "one".into() }).await.unwrap().get_ref().name, "one");
    assert_eq!(admin.get_context(GetContextRequest { name: "two".into() }).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_context() {
    let mut nodes = Nodes::start(1, &["--secure"]).await;
    let (channel, _) = nodes.log_in("one", "one", &["--role", "read", "--role", "append"]).await;
    assert_eq!(listed(&channel).await, ["one"]);
    let mut admin = ContextAdminServiceClient::new(channel);
    let refusal = admin.create_context(CreateContextRequest { name: "two".into(), ..Default::default() }).await;
    assert_eq!(refusal.unwrap_err().code(), Code::PermissionDenied);
    assert!(admin.get_context(GetContextRequest { name: "default".into() }).await.is_err());
}

#[tokio::test]
async fn a_call_that_is_not_implemented_is_a_finding_on_every_node() {
    let nodes = Nodes::start(2, &[]).await;
    let channel = nodes.channel(1);
    let mut control = Control::open(&channel, "a").await;
    control.sync().await;
    let call =
        EventProcessorAdminServiceClient::new(channel).move_event_processor_segment(MoveSegment::default()).await;
    assert_eq!(call.unwrap_err().code(), Code::Unimplemented);
    let text = "Application shop has called EventProcessorAdminService/MoveEventProcessorSegment";
    until(async || nodes.cluster.get("n2", "/health").await.contains(text)).await;
}
