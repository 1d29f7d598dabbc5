//! A change as the command line, HTTP and Rust express it.

use evener::{
    DeadLetterEdit, DefinitionEdit, Position, Promotion, ResetAt, ResetRequest, SegmentId,
    engine::{Change, Operation, What},
    error::ApiError,
    node::sequence,
};
use evener_tests::test_cluster::TestCluster;
use reqwest::Method;
use serde_json::{Value, json};
use uuid::Uuid;

/// One change on all surfaces.
pub(super) struct Case {
    command: String,
    method: Method,
    path: String,
    body: Value,
    what: What,
}

impl Case {
    /// Checks that all surfaces refuse the change with this code, a message that contains `why`, and a hint.
    pub(super) async fn assert_refused(&self, cluster: &TestCluster, code: &str, why: &str) {
        let (cli, http, rust) = tokio::join!(
            self.by_command(cluster, Uuid::new_v4(), "table"),
            self.by_http(cluster, Uuid::new_v4()),
            self.by_rust(cluster, Uuid::new_v4()),
        );
        let command = &self.command;
        for error in [http.expect_err(command), rust.expect_err(command)] {
            assert!(error.code == code && error.message.contains(why), "{command}: {} {error}", error.code);
            assert!(!error.hint.is_empty(), "{command}: {error}");
        }
        let stderr = cli.expect_err(command);
        for part in [&format!("error[{code}]")[..], why, "next:"] {
            assert!(stderr.contains(part), "{command}: no '{part}' in\n{stderr}");
        }
    }

    /// Makes the change on all surfaces at once, with these operation ids.
    pub(super) async fn make_at_once(&self, cluster: &TestCluster, ids: [Uuid; 3]) -> [Operation; 3] {
        let (cli, http, rust) = tokio::join!(
            self.by_command(cluster, ids[0], "json"),
            self.by_http(cluster, ids[1]),
            self.by_rust(cluster, ids[2]),
        );
        [serde_json::from_str(&cli.unwrap()).unwrap(), http.unwrap(), rust.unwrap()]
    }

    /// Returns whether it deletes something.
    pub(super) fn deletes(&self) -> bool {
        self.method == Method::DELETE
    }

    /// Makes the change in Rust.
    pub(super) async fn by_rust(&self, cluster: &TestCluster, operation: Uuid) -> Result<Operation, ApiError> {
        let change = Change { operation, ..Change::new(self.what.clone()) };
        Ok(cluster.client().get(change).await?.outcome)
    }

    async fn by_command(&self, cluster: &TestCluster, operation: Uuid, format: &str) -> Result<String, String> {
        let command = format!("{} --operation {operation} -o {format}", self.command);
        let output = cluster.run(&command.split_whitespace().collect::<Vec<_>>()).await;
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    async fn by_http(&self, cluster: &TestCluster, operation: Uuid) -> Result<Operation, ApiError> {
        let url = format!("{}{}?operation={operation}", cluster.url(&cluster.running().pop().unwrap()), self.path);
        let answer =
            evener_tests::http::client().request(self.method.clone(), url).json(&self.body).send().await.unwrap();
        let status = answer.status();
        if status.is_success() {
            return Ok(answer.json().await.unwrap());
        }
        let error: ApiError = answer.json().await.unwrap();
        assert_eq!(status.as_u16(), error.status(), "{}", self.command);
        Err(error)
    }
}

fn post(command: String, path: String, body: Value, what: What) -> Case {
    Case { command, method: Method::POST, path, body, what }
}

fn delete(command: String, path: String, what: What) -> Case {
    Case { command, method: Method::DELETE, path, body: json!({}), what }
}

fn processor(verb: &str, name: &str, flags: &str, body: Value, what: What) -> Case {
    post(format!("processor {verb} {name} {flags}"), format!("/processors/{name}/{verb}"), body, what)
}

fn segment(verb: &str, name: &str, id: u32, what: impl Fn(String, SegmentId) -> What) -> Case {
    processor(verb, name, &format!("--segment {id}"), json!({"segment": id}), what(name.into(), SegmentId(id)))
}

pub(super) fn split(name: &str, id: u32) -> Case {
    segment("split", name, id, |name, id| What::Split(name, Some(id)))
}

pub(super) fn merge(name: &str, id: u32) -> Case {
    segment("merge", name, id, |name, id| What::Merge(name, Some(id)))
}

pub(super) fn move_to(name: &str, id: u32, node: &str) -> Case {
    let what = What::Move(name.into(), SegmentId(id), node.into());
    processor("move", name, &format!("--segment {id} --node {node}"), json!({"segment": id, "node": node}), what)
}

pub(super) fn skip_event(name: &str, id: u32) -> Case {
    let what = What::SkipEvent(name.into(), SegmentId(id), Position(0));
    processor("skip-event", name, &format!("--segment {id} --position 0"), json!({"segment": id, "position": 0}), what)
}

pub(super) fn reset(name: &str, to: &str, context: &str) -> Case {
    let request = ResetRequest::to(ResetAt::of_word(to).unwrap()).with_context(context);
    let flags = format!("--to {to} --replay-context \"{context}\" --yes");
    processor("reset", name, &flags, json!({"to": request.to, "context": context}), What::Reset(name.into(), request))
}

pub(super) fn promote(name: &str, version: u32) -> Case {
    let what = What::Promote(name.into(), Promotion { version: Some(version), ..Promotion::default() });
    processor("promote", name, &format!("--version {version}"), json!({"version": version}), what)
}

pub(super) fn scale(name: &str, min: u32, max: u32) -> Case {
    let what = What::Scale(name.into(), Some(min), Some(max), None);
    processor("scale", name, &format!("--min {min} --max {max}"), json!({"min": min, "max": max}), what)
}

pub(super) fn delete_context(name: &str) -> Case {
    delete(format!("context delete {name}"), format!("/contexts/{name}"), What::DeleteContext(name.into()))
}

/// Returns every change of a segment.
pub(super) fn of_segment(name: &str, id: u32) -> Vec<Case> {
    vec![
        split(name, id),
        merge(name, id),
        move_to(name, id, "n1"),
        skip_event(name, id),
        segment("claim", name, id, |name, id| What::Claim(name, id, None)),
        segment("unpin", name, id, What::Unpin),
        segment("release", name, id, What::Release),
    ]
}

/// Returns every change of the sequence `s`.
pub(super) fn of_sequence(name: &str) -> Vec<Case> {
    let case = |verb: &str, flags: &str, body, what| {
        let path = format!("/processors/{name}/dead-letters/{verb}");
        post(format!("dead-letter {verb} {name} --sequence s {flags}"), path, body, what)
    };
    let edit = What::Edit(name.into(), DeadLetterEdit::json("s", "1"));
    vec![
        case("retry", "", json!({"sequence": "s"}), What::Retry(name.into(), sequence("s"))),
        case("skip", "--yes", json!({"sequence": "s"}), What::Skip(name.into(), sequence("s"))),
        case("drop", "--yes", json!({"sequence": "s"}), What::Drop(name.into(), sequence("s"))),
        case("edit", "--data 1", json!({"sequence": "s", "data": 1}), edit),
    ]
}

/// Returns every change of a processor, of its segments and of its sequences.
pub(super) fn of_processor(name: &str) -> Vec<Case> {
    of_whole(name).into_iter().chain(of_segment(name, 0)).chain(of_sequence(name)).collect()
}

/// Returns every change of a processor as a whole.
pub(super) fn of_whole(name: &str) -> Vec<Case> {
    let edit = What::EditProcessor(name.into(), DefinitionEdit { concurrency: Some(2), ..DefinitionEdit::default() });
    vec![
        processor("pause", name, "", json!({}), What::Pause(name.into())),
        processor("resume", name, "", json!({}), What::Resume(name.into())),
        processor("throttle", name, "--rate 5", json!({"rate": 5}), What::Throttle(name.into(), Some(5))),
        processor("edit", name, "--concurrency 2", json!({"concurrency": 2}), edit),
        scale(name, 1, 4),
        reset(name, "beginning", ""),
        promote(name, 1),
        delete(format!("processor delete {name} --yes"), format!("/processors/{name}"), What::Delete(name.into())),
    ]
}

/// Returns every change of the context `c`.
pub(super) fn of_context() -> Vec<Case> {
    let merge = What::MergeContexts("c".into(), vec!["default".into()], None);
    vec![
        post("context create c".into(), "/contexts".into(), json!({"name": "c"}), What::CreateContext("c".into())),
        post("context merge c default".into(), "/contexts/c/merge".into(), json!({"sources": ["default"]}), merge),
        delete_context("c"),
    ]
}
