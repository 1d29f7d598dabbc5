//! The state of an event in each component, also if only the program can name its sequence. `page` covers the rest.

use evener::{engine::ShowHandling, prelude::*};
use evener_tests::test_cluster::{TIMEOUT, pause};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "paid")]
struct Paid {
    is_valid: bool,
}

async fn accept(_: Paid) {}

async fn validate(event: Paid) -> Result {
    if event.is_valid { Ok(()) } else { Err(Error::retry("invalid")) }
}

async fn wait_for(node: &Node, position: u64, expected: &[(&str, Option<&str>)]) {
    let (mut request, begun) = (ShowHandling::default(), tokio::time::Instant::now());
    request.position = position;
    loop {
        let all = node.get(request.clone()).await.unwrap();
        if Vec::from_iter(all.iter().map(|it| (it.state.as_str(), it.sequence.as_deref()))) == expected {
            return;
        }
        assert!(begun.elapsed() < TIMEOUT, "{position}: {all:#?}");
        pause().await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_component_has_its_own_state_of_an_event() {
    let billing: Processor = Processor::new("billing")
        .component(Component::new("invoices").on(accept))
        .component(Component::new("mails").on(validate).sequence_by("one", |_| Some("all".into())));
    let node = Node::ephemeral().processor(billing).start().await.unwrap();
    node.append("order", [true, false, true].map(|is_valid| Paid { is_valid })).await.unwrap();
    wait_for(&node, 0, &[("passed", Some("order")), ("passed", None)]).await;
    for position in [1, 2] {
        wait_for(&node, position, &[("passed", Some("order")), ("set-aside", Some("all"))]).await;
    }
    let mut beyond = ShowHandling::default();
    beyond.position = u64::MAX;
    assert!(node.get(beyond).await.unwrap_err().to_string().contains("there is no event"));
}

#[tokio::test(start_paused = true)]
async fn the_state_is_unknown_if_segments_differ_and_a_function_names_the_sequence() {
    let mails: Processor =
        Processor::new("mails").on(validate).on_error(OnError::Stop).sequence_by("one", |_| Some("all".into()));
    let node = Node::ephemeral().processor(mails).start().await.unwrap();
    node.append("order", [false, true].map(|is_valid| Paid { is_valid })).await.unwrap();
    wait_for(&node, 0, &[("failing", None)]).await;
    wait_for(&node, 1, &[("unknown", None)]).await;
}
