//! The scenarios that hold for both protocols.

use std::{fs, mem};

use evener::{Credentials, Node};
use evener_tests::test_cluster::TestCluster;
use serde_json::{Value, json};

use crate::brokers::{
    EVENER,
    pki::write_private,
    process::{Process, until},
    rig::{Rig, TLS, event, issue_certificates},
};

/// Sends events through the broker and back, while each party is killed in turn.
pub(crate) async fn kills_lose_repeat_and_reorder_nothing(rig: &mut Rig, broker: &mut Process, settings: Value) {
    const STEP: usize = 350;
    rig.create("kills", settings).await;
    let (mut outbound, mut inbound) = (rig.bridge("out", "kills", ""), rig.bridge("in", "kills", ""));
    let rounds = std::env::var("EVENER_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    let victims = ["outbound", "inbound", "leader", "broker"].repeat(rounds);
    let sent: Vec<_> = (0..victims.len() * 2 * STEP).map(event).collect();
    for (number, (victim, events)) in victims.into_iter().zip(sent.chunks(2 * STEP)).enumerate() {
        let leader = rig.cluster.leader().await;
        rig.append("kills", &events[..STEP]).await;
        let stored = rig.stored("kills", number * 2 * STEP + 1).await.len();
        rig.append("kills", &events[STEP..]).await;
        eprintln!("{}: killing the {victim} after {stored} events", rig.scheme);
        let process = match victim {
            "outbound" => &mut outbound,
            "inbound" => &mut inbound,
            "broker" => &mut *broker,
            _ => {
                rig.cluster.kill(&leader).await;
                rig.cluster.start(&leader).await;
                continue;
            }
        };
        process.kill();
        process.start();
    }
    // No progress is due before that, and a broker can take a minute to start on a busy machine.
    until("the broker", async || std::net::TcpStream::connect(&rig.addresses()[0]).is_ok()).await;
    rig.cluster.wait_for("kills-out", "no dead letters", |processor| processor.set_aside.sequences == 0).await;
    assert!(by_stream(rig.stored("kills", sent.len()).await) == by_stream(sent), "the events differ");
    outbound.stop().await;
    inbound.stop().await;
}

/// Stops the broker for longer than a handler may take. A single failure would be the last attempt.
pub(crate) async fn an_outage_costs_no_attempt(rig: &mut Rig, broker: &mut Process) {
    let _bridges = (rig.bridge("out", "outage", ""), rig.bridge("in", "outage", ""));
    let sent: Vec<_> = (0..100).map(event).collect();
    rig.append("outage", &sent[..50]).await;
    rig.stored("outage", 50).await;
    rig.cluster.run_ok(&["processor", "edit", "outage-out", "--retry-attempts", "1", "--deadline", "2500ms"]).await;
    broker.kill();
    rig.append("outage", &sent[50..]).await;
    for name in ["outage-in", "outage-out"] {
        rig.status(name, |bridge| bridge.state == "waiting" && bridge.state_seconds > 32.0).await;
    }
    assert!(rig.finding("bridge-delayed", "outage-out", true).await.unwrap().message.contains("The bridge waits: "));
    assert_eq!(rig.cluster.processor("outage-out").await.set_aside.sequences, 0);
    broker.start();
    assert!(by_stream(rig.stored("outage", sent.len()).await) == by_stream(sent), "the events differ");
    rig.finding("bridge-delayed", "outage", false).await;
}

/// Replaces the CA of a secure cluster, and then the broker's CA, the client certificate and the password, which the
/// broker has in the file `users`.
pub(crate) async fn running_bridges_use_renewed_files(rig: &mut Rig, broker: &mut Process, users: &str) {
    let mut secure = TestCluster::new(EVENER);
    secure.add_node("n1", &["--secure"]).await;
    secure.log_in_at("n1");
    let [ca, token] = ["clients-ca.pem", "n1/admin.token"].map(|file| secure.folder().join(file).display().to_string());
    let node = Node::connect_with(&secure.urls(), Credentials::new().ca_file(&ca).token_file(&token)).unwrap();
    let usual = mem::replace(&mut rig.node, node);
    rig.create("renewed", Value::Null).await;
    write_private(&rig.cluster, "renewed", "first-secret");
    let url = format!("{}s://renewed@{}", rig.scheme, rig.addresses()[1]);
    let flags =
        format!("{TLS} --broker-password-file renewed --server {} --ca {ca} --token-file {token}", secure.urls());
    let _bridges = ["out", "in"].map(|direction| rig.bridge_to(&url, direction, "renewed", &flags));
    let passes = async |number: usize| {
        rig.append("renewed", &[event(number)]).await;
        rig.expect("renewed", (0..=number).collect()).await;
    };
    passes(0).await;

    fs::write(&ca, secure.run_ok(&["cluster", "rotate-ca"]).await).unwrap();
    fs::write(&ca, secure.run_ok(&["cluster", "rotate-ca", "--finish"]).await).unwrap();
    until("the node's new certificate", async || secure.run(&["context", "list"]).await.status.success()).await;
    secure.stop("n1").await;
    secure.start("n1").await;
    passes(1).await;

    broker.kill();
    issue_certificates(&rig.cluster);
    for file in [users, "renewed"].map(|file| rig.cluster.folder().join(file)) {
        fs::write(&file, fs::read_to_string(&file).unwrap().replace("first-secret", "second-secret")).unwrap();
    }
    broker.start();
    passes(2).await;
    rig.node = usual;
}

pub(crate) async fn the_sdk_reads_the_selected_events(rig: &mut Rig, mode: &str, settings: Value) {
    rig.create(mode, settings).await;
    let mut events: Vec<_> = (0..15).map(event).collect();
    events[14]["type"] = "private.v1".into();
    rig.append(mode, &events).await;
    let _bridge = rig.bridge("out", mode, &format!("--type shared.v1 --mode {mode}"));
    rig.published(mode).await;
    let mut read: Vec<Value> = serde_json::from_value(rig.peer("read", mode, Value::Null)).unwrap();
    for event in &mut read {
        for name in ["position", "recorded", "stream", "revision"] {
            event.as_object_mut().unwrap().remove(name).unwrap();
        }
    }
    assert_eq!(by_stream(read), by_stream(events[..14].into()));
    rig.bridge("out", mode, "").exits(3, "exists with another filter").await;
}

/// Sends each kind of data in binary mode over TLS, with a client certificate and these two logins.
pub(crate) async fn tls_and_logins_work(
    rig: &mut Rig,
    [(out_user, out_flags), (in_user, in_flags)]: [(&str, &str); 2],
) {
    rig.create("tls", Value::Null).await;
    let mut events = [0, 7, 14, 21].map(event);
    (events[0]["tags"], events[0]["note"]) = ("a=1,b=2".into(), "\"100%25\" é".into());
    (events[1]["datacontenttype"], events[1]["data"]) = ("text/plain".into(), "a \"text\"\n".into());
    (events[2]["datacontenttype"], events[2]["data_base64"]) = ("image/png".into(), "/wAB".into());
    events[2..].iter_mut().for_each(|event| drop(event.as_object_mut().unwrap().remove("data")));
    rig.append("tls", &events).await;
    let url = |user: &str| format!("{}s://{user}{}", rig.scheme, rig.addresses()[1]);
    let _out = rig.bridge_to(&url(out_user), "out", "tls", &format!("{TLS} {out_flags} --mode binary"));
    let _in = rig.bridge_to(&url(in_user), "in", "tls", &format!("{TLS} {in_flags}"));
    assert_eq!(rig.stored("tls", 4).await, events);
    rig.bridge_to(&url("user:secret2@"), "out", "tls", TLS).exits(2, "ogin").await;
    rig.bridge_to(&url("user:secret@"), "out", "tls", "").exits(2, "TLS failed").await;
    for direction in ["out", "in"] {
        rig.bridge_to(&url("user:secret@"), direction, "missing", TLS).exits(2, "'missing'").await;
    }
}

/// The target takes messages of up to 100 kB.
pub(crate) async fn a_refused_event_delays_only_its_sequence(rig: &mut Rig, settings: Value, cause: &str) {
    rig.create("large", settings).await;
    let mut events: Vec<_> = (0..8).map(event).collect();
    events[0]["data"] = "x".repeat(200_000).into();
    rig.append("large", &events).await;
    let _bridges = (rig.bridge("out", "large", ""), rig.bridge("in", "large", ""));
    rig.published("large").await;
    assert_eq!(by_stream(rig.stored("large", 6).await), events[1..7]);
    let dead_letters = rig.cluster.run_ok(&["dead-letter", "list", "large-out", "-o", "json"]).await;
    assert!(dead_letters.contains(cause), "{dead_letters}");
    assert_eq!(rig.cluster.processor("large-out").await.set_aside.sequences, 1);
}

/// Returns a message in binary mode.
pub(crate) fn binary(prefix: &str, id: &str, body: &str) -> Value {
    let attributes = [("specversion", "1.0"), ("id", id), ("source", "/peer"), ("type", "sent.v1")];
    json!({"headers": Value::from_iter(attributes.map(|(name, text)| (format!("{prefix}{name}"), text))), "body": body})
}

fn by_stream(mut events: Vec<Value>) -> Vec<Value> {
    events.sort_by_cached_key(|event| event["subject"].as_str().map(str::to_owned));
    events
}
