//! Tests of all routes of a secure node, over a real engine.

mod table;

use std::time::Duration;

use axum::{Router, body::Body, extract::Request, response::Response};
use evener_core::common::ContextId;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tower_service::Service;

use super::*;
use crate::{
    api::{Ask, CreateToken, Read, ask},
    engine::{Engine, tests::alone},
    server::router,
};

const EVENT: &str = r#"{"events":[{"id":"1","source":"/s","type":"t","subject":"a"}]}"#;

struct Secure {
    engine: Engine,
    router: Router,
    stop: CancellationToken,
}

/// Returns a request with a token, which in these tests is its own name.
fn request(token: &str, route: &str, body: impl Into<Body>) -> Request {
    let (method, path) = route.split_once(' ').unwrap();
    let origin = RequestOrigin { address: Some([127, 0, 0, 9].into()), is_tls: true, connection: 0 };
    let request = Request::builder().method(method).uri(path).header("host", "localhost").extension(origin);
    let request = if token.is_empty() { request } else { request.header("authorization", format!("Bearer {token}")) };
    request.body(body.into()).unwrap()
}

async fn text(response: Response) -> String {
    String::from_utf8_lossy(&response.into_body().collect().await.unwrap().to_bytes()).into_owned()
}

impl Secure {
    /// Starts a node with the contexts `orders` and `wages`, their merge `both`, and a processor in each.
    async fn start(settings: &SecuritySettings) -> Self {
        let (engine, cell) = (alone().await, EngineCell::default());
        cell.set(engine.clone());
        let (remote, metrics, hosts) = Default::default();
        let mut gate = Gate::open(cell.clone(), remote, metrics, cell.health(), hosts);
        tokio::spawn(gate.secure(settings));
        let node = Self { engine, stop: gate.stop.clone(), router: router(gate) };
        node.token(json!({"name": "admin", "roles": ["admin"]})).await;
        for name in ["orders", "wages"] {
            node.expect(200, "admin", "POST /contexts", json!({"name": name})).await;
        }
        node.expect(200, "admin", "POST /contexts/both/merge", json!({"sources": ["orders", "wages"]})).await;
        for (name, context) in [("p", "default"), ("ship", "orders"), ("pay", "wages"), ("sum", "both")] {
            node.expect(200, "admin", "POST /processors", json!({"name": name, "context": context, "remote": true}))
                .await;
        }
        node
    }

    async fn token(&self, fields: Value) {
        let mut request: CreateToken = serde_json::from_value(fields).unwrap();
        request.sha256 = Some(SecretText(request.name.clone()).sha256_hex());
        request.send(&self.engine).await.unwrap();
    }

    async fn send(&self, request: Request) -> Response {
        self.router.clone().call(request).await.unwrap()
    }

    async fn expect(&self, status: u16, token: &str, route: &str, body: impl ToString) -> String {
        let response = self.send(request(token, route, body.to_string())).await;
        let (found, text) = (response.status(), text(response).await);
        assert_eq!(found, status, "{token}: {route}: {text}");
        text
    }

    async fn audited(&self, kind: &str) -> Vec<Value> {
        let page = ask::Read(Read { context: ContextId::SYSTEM, ..Read::default() }).send(&self.engine).await.unwrap();
        let events = page.events.iter().filter(|stored| stored.event.kind == format!("evener.{kind}.v1"));
        events.map(|stored| serde_json::from_slice(&stored.event.data).unwrap()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_learns_nothing_about_other_contexts() {
    let node = Secure::start(&SecuritySettings::default()).await;
    let roles = ["read", "append", "process", "operate"];
    node.token(json!({"name": "shop", "roles": roles, "contexts": ["orders", "both"]})).await;
    node.expect(200, "shop", "POST /events?context=orders", EVENT).await;
    let missing = node.expect(403, "shop", "GET /events?context=missing", "").await;
    for context in ["wages", "both", "default", "system", "1"] {
        assert_eq!(node.expect(403, "shop", &format!("GET /events?context={context}"), "").await, missing);
    }
    for route in ["GET /processors/N", "GET /processors/N/dead-letters", "GET /operations?processor=N"] {
        let missing = node.expect(404, "shop", &route.replace('N', "xyz"), "").await;
        for name in ["pay", "sum"] {
            assert_eq!(node.expect(404, "shop", &route.replace('N', name), "").await, missing.replace("xyz", name));
        }
    }
    for route in ["GET /processors", "GET /contexts", "GET /status", "GET /status/cluster", "GET /"] {
        let shown = node.expect(200, "shop", route, "").await;
        assert!(!["wages", "\"pay", "\"sum"].iter().any(|name| shown.contains(name)), "{route}: {shown}");
    }
    node.expect(200, "shop", "POST /processors/ship/pause", "").await;
    node.expect(404, "shop", "POST /processors/pay/pause", "").await;
    node.expect(403, "shop", "POST /processors", json!({"name": "pay@2", "context": "orders", "remote": true})).await;
    node.expect(403, "shop", "POST /contexts/orders/merge", json!({"sources": ["wages"]})).await;
    node.expect(403, "shop", "GET /metrics", "").await;
    let batch = ["orders", "wages"].map(|name| EVENT.replacen('{', &format!(r#"{{"context":"{name}","#), 1));
    let answers = node.expect(200, "shop", "POST /events/batch", batch.join("\n")).await;
    assert_eq!(Vec::from_iter(answers.lines().map(|line| line.contains("EV0707"))), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn conditions_need_read_and_programs_need_admin() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.token(json!({"name": "t", "roles": ["append", "operate"]})).await;
    let conditional = EVENT.replacen('{', r#"{"expect":[{"stream":"a","revision":"none"}],"#, 1);
    assert!(node.expect(403, "t", "POST /events", conditional).await.contains("role read"));
    node.expect(200, "admin", "POST /processors", json!({"name": "x", "exec": "true"})).await;
    for (route, body) in [
        ("POST /processors", json!({"name": "y", "exec": "true"})),
        ("POST /processors", json!({"name": "y", "webhook": "https://hook.invalid/"})),
        ("POST /processors/p/edit", json!({"exec": "true"})),
        ("POST /processors/x/edit", json!({"on_error": "stop"})),
    ] {
        assert!(node.expect(403, "t", route, body).await.contains("role admin"));
    }
    assert!(node.expect(200, "t", "GET /processors/x", "").await.contains(r#""exec":"***""#));
    node.token(json!({"name": "w", "roles": ["process"], "processor": "ship"})).await;
    node.expect(403, "w", "POST /processors", json!({"name": "ship@2", "remote": true, "promote": true})).await;
    node.expect(200, "w", "GET /processors/ship", "").await;
    node.expect(404, "w", "GET /processors/pay", "").await;
    node.expect(403, "w", "POST /processors", json!({"name": "y", "remote": true})).await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_open_streams() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.token(json!({"name": "t", "roles": ["read"]})).await;
    let tail = tokio::spawn(text(node.send(request("t", "GET /events/tail", "")).await));
    sleep(Duration::from_secs(31)).await;
    assert!(!tail.is_finished());
    node.expect(200, "admin", "DELETE /tokens/t", "").await;
    assert!(timeout(Duration::from_millis(100), tail).await.unwrap().unwrap().contains("EV0700"));
    assert_eq!(node.expect(401, "t", "GET /events", "").await, node.expect(401, "unknown", "GET /events", "").await);
}

#[tokio::test(start_paused = true)]
async fn a_token_is_held_to_its_rate() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.token(json!({"name": "t", "roles": ["append"], "rate": 1})).await;
    node.expect(200, "t", "POST /events/batch", [EVENT; 3].join("\n")).await;
    sleep(Duration::from_secs(2)).await;
    assert!(node.expect(429, "t", "POST /events", EVENT).await.contains("retry_after_ms"));
    sleep(Duration::from_secs(1)).await;
    node.expect(200, "t", "POST /events", EVENT).await;
}

#[tokio::test(start_paused = true)]
async fn changes_are_audited_and_strangers_are_summarized() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.token(json!({"name": "t", "roles": ["operate"]})).await;
    node.expect(200, "t", "POST /processors/p/pause", json!({"reason": "night"})).await;
    node.expect(404, "t", "POST /processors/q/pause", "").await;
    node.expect(403, "t", "POST /processors", json!({"name": "x", "exec": "login canary"})).await;
    for _ in 0..100 {
        node.expect(401, "", "POST /processors/p/resume", "").await;
    }
    sleep(Duration::from_secs(200)).await;
    let answered = node.audited("change-answered").await;
    let [.., done, refused, denied] = &answered[..] else { panic!("{answered:?}") };
    let fields = ["principal", "address", "verb", "reason", "outcome"].map(|name| done[name].as_str().unwrap());
    assert_eq!(fields, ["t", "127.0.0.9", "processor pause", "night", "done"]);
    assert_eq!([&done["arguments"]["name"], &refused["outcome"], &denied["outcome"]], ["p", "refused", "denied"]);
    assert!(!denied.to_string().contains("canary"));
    assert_eq!(node.audited("change-requested").await.len(), answered.len() - 1);
    assert_eq!(Vec::from_iter(node.audited("requests-denied").await.iter().map(|it| it["count"].clone())), [101]);
    assert!(node.expect(200, "t", "GET /operations", "").await.contains(r#""principal":"t""#));
}

#[tokio::test(start_paused = true)]
async fn the_cookie_works_only_from_the_page_itself() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.expect(200, "", "GET /", "").await;
    node.expect(401, "", "GET /overview", "").await;
    let login = node.send(request("admin", "POST /page/session", "")).await;
    let mut cookies = login.headers().get_all("set-cookie").iter().map(|it| it.to_str().unwrap().split_once(';'));
    let [(cookie, attributes), (key, _)] = [(); 2].map(|()| cookies.next().unwrap().unwrap());
    assert!(attributes.ends_with("Secure; HttpOnly; SameSite=Strict"));
    for (route, header, status) in [
        ("GET /status", ("sec-fetch-site", "same-origin"), 200),
        ("GET /status", ("sec-fetch-site", "same-site"), 401),
        ("POST /processors/p/pause", ("origin", "https://localhost"), 200),
        ("POST /processors/p/pause", ("origin", "https://localhost:8"), 403),
        ("POST /processors/p/pause", ("origin", "http://localhost"), 401),
        ("POST /processors/p/pause", ("accept", "*/*"), 401),
    ] {
        let mut request = request("", route, "");
        for (name, value) in [header, ("cookie", &format!("a=b; {key}; {cookie}"))] {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        assert_eq!(node.send(request).await.status(), status, "{route} {header:?}");
    }
    for half in [cookie, key] {
        let mut request = request("", "GET /status", "");
        request.headers_mut().insert("cookie", half.parse().unwrap());
        assert_eq!(node.send(request).await.status(), 401, "{half}");
    }
}

#[tokio::test(start_paused = true)]
async fn plaintext_is_served_only_on_request_and_never_manages_access() {
    for insecure_clients in [false, true] {
        let node = Secure::start(&SecuritySettings { insecure_clients, ..SecuritySettings::default() }).await;
        for (route, is_served) in [("GET /events", insecure_clients), ("POST /cluster/invitations", false)] {
            let mut request = request("admin", route, "");
            request.extensions_mut().insert(RequestOrigin::default());
            assert_eq!(text(node.send(request).await).await.contains("EV0709"), !is_served, "{route}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reused_name_or_operation_id_reveals_no_earlier_change() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.token(json!({"name": "t", "roles": ["operate"], "contexts": ["orders"]})).await;
    let change = json!({"operation": uuid::Uuid::max(), "reason": "layoffs"});
    node.expect(200, "admin", "DELETE /processors/pay", &change).await;
    let reused = text(node.send(request("t", "POST /processors/ship/pause", change.to_string())).await).await;
    assert!(reused.contains(codes::OTHER_CHANGE.id) && !reused.contains("pay"), "{reused}");
    node.expect(200, "t", "POST /processors", json!({"name": "pay", "context": "orders", "remote": true})).await;
    for route in ["GET /processors/pay", "GET /operations?processor=pay"] {
        let shown = node.expect(200, "t", route, "").await;
        assert!(shown.contains(r#""principal":"t""#) && !shown.contains("layoffs"), "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_requests_of_a_backup_share_an_audit_event() {
    let node = Secure::start(&SecuritySettings::default()).await;
    for (pause, events) in [(0, 1), (1, 1), (600, 2)] {
        sleep(Duration::from_secs(pause)).await;
        node.send(request("admin", "POST /backup", "")).await;
        assert_eq!(node.audited("backup-requested").await.len(), events);
    }
}

#[tokio::test(start_paused = true)]
async fn denied_requests_are_reported_when_the_node_stops() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.expect(401, "", "GET /events", "").await;
    node.stop.cancel();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(node.audited("requests-denied").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn emitting_to_a_context_needs_append_there_and_a_tree_ends_at_other_contexts() {
    let node = Secure::start(&SecuritySettings::default()).await;
    node.token(json!({"name": "shop", "roles": ["read", "append", "process"], "contexts": ["orders"]})).await;
    node.token(json!({"name": "staff", "roles": ["read"], "contexts": ["wages"]})).await;
    node.token(json!({"name": "worker", "roles": ["process"]})).await;
    for (status, token, name, target) in [
        (403, "shop", "q", Some("wages")),
        (403, "worker", "q", Some("wages")),
        (404, "admin", "q", Some("missing")),
        (400, "admin", "q", Some("both")),
        (400, "admin", "q", Some("system")),
        (200, "admin", "q", Some("wages")),
        (200, "admin", "q", Some("wages")),
        (409, "admin", "q", Some("default")),
        (409, "admin", "q", None),
        (400, "admin", "q@2", None),
        (200, "admin", "q@2", Some("orders")),
    ] {
        let fields = json!({"name": name, "context": "orders", "remote": true, "emit_to": target});
        node.expect(status, token, "POST /processors", fields).await;
    }
    let state = node.engine.cluster().state().clone();
    let rights = needs::Rights { state: &state, token: state.access.token_named("shop").unwrap().1 };
    assert_eq!(["q", "q@2"].map(|name| rights.emit(name).is_ok()), [false, true]);
    let emitted = format!(r#""q/1/0/{}/0""#, crate::cloudevent::derived_id("/s", "1"));
    node.expect(200, "admin", "POST /events?context=orders", EVENT).await;
    node.expect(200, "admin", "POST /events?context=wages", EVENT.replace(r#""1""#, &emitted)).await;
    for (token, own, other) in [("shop", "orders", "wages"), ("staff", "wages", "orders")] {
        let route = format!("GET /events/0/tree?context={own}");
        let (all, shown) = (node.expect(200, "admin", &route, "").await, node.expect(200, token, &route, "").await);
        assert!([other, "\"sum"].iter().all(|it| all.contains(it) && !shown.contains(it)), "{all}\n{shown}");
    }
}
