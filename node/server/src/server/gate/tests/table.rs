//! Every endpoint against every role, and against no token.

use std::collections::BTreeSet;

use evener_api::internal::TABLE;
use prost::Message;

use super::*;
use crate::{
    api::Role,
    server::{other_routes, page},
    wire::protobuf::generated::evener,
};

/// Each endpoint, the roles other than `admin` that may use it, and the fields of a valid request.
const ROWS: &str = r#"
POST /events                                | append          | "events":[{"id":"1","source":"/s","type":"t"}]
POST /events/batch                          | append
GET /events                                 | read
POST /events/read                           | read
GET /events/tail                            | read
GET /events/{position}/handling             | read
POST /snapshots                             |                 | "stream":"a","name":"n","position":0,"data":1
GET /tracking/{source}                      | read
GET /processors                             | observe operate
POST /processors                            | operate process | "name":"q","remote":true
GET /processors/{name}                      | observe operate read process
DELETE /processors/{name}                   | operate
POST /processors/{name}/edit                | operate process | "on_error":"stop"
POST /processors/{name}/pause               | operate
POST /processors/{name}/resume              | operate
POST /processors/{name}/throttle            | operate
POST /processors/{name}/scale               | operate
POST /processors/{name}/reset               | operate         | "to":"beginning"
POST /processors/{name}/split               | operate
GET /processors/{name}/busiest              | read
POST /processors/{name}/merge               | operate
POST /processors/{name}/move                | operate         | "segment":0,"node":"n"
POST /processors/{name}/unpin               | operate         | "segment":0
POST /processors/{name}/release             | operate         | "segment":0
POST /processors/{name}/claim               | operate         | "segment":0
POST /processors/{name}/skip-event          | operate         | "segment":0,"position":0
POST /processors/{name}/promote             | operate
GET /processors/{name}/dead-letters         | read
POST /processors/{name}/dead-letters/edit   |                 | "sequence":"a","position":0,"data":1
POST /processors/{name}/dead-letters/retry  | operate         | "all":true
POST /processors/{name}/dead-letters/skip   | operate         | "all":true
POST /processors/{name}/dead-letters/drop   | operate         | "all":true
GET /contexts                               | observe operate read
POST /contexts                              | operate         | "name":"c"
POST /contexts/{name}/merge                 | operate         | "sources":["orders"]
DELETE /contexts/{name}                     | operate
POST /contexts/{name}/retention             |                 | "period":"1d"
POST /retention/confirm                     |
POST /cluster/reset-time                    |
POST /erasures                              |                 | "stream":"a"
GET /erasures                               |
GET /status                                 | observe operate
GET /status/cluster                         | observe operate backup
GET /health                                 | observe operate
GET /overview                               | observe operate
GET /processors/{name}/why                  | observe operate
GET /actors                                 | observe operate
GET /timeline                               | observe operate
GET /settings                               | operate
POST /archive/abandon                       |                 | "chunk":1
POST /archive/adopt                         |
POST /archive/repair                        |
POST /cluster/join                          |                 | "peer":"n:1"
POST /cluster/leave                         |                 | "node":"n"
POST /cluster/transfer                      | operate
POST /cluster/drain                         | operate         | "node":"n"
POST /cluster/undrain                       | operate         | "node":"n"
POST /cluster/limits                        | operate         | "limit":"sequences_max","value":9
POST /cluster/invitations                   |
POST /cluster/rotate-ca                     |
GET /bridges                                | observe operate
POST /bridges/{name}/report                 | append
DELETE /bridges/{name}                      | operate
POST /timers                                | append          | "timers":[{"key":"k","cancel":true}]
DELETE /timers/{key}                        | append
GET /events/find                            | read            | "id":"a"
GET /events/{position}/tree                 | read
GET /processors/{name}/handled              | read            | "first":0,"next":0
GET /processors/{name}/caught-up            | observe operate read process | "wait_ms":0
POST /decisions/find                        | read            | "key":"k"
POST /test/advance                          |
GET /dropped-timers                         | read
GET /timers                                 | read
POST /cluster/pause-timers                  | operate
POST /cluster/resume-timers                 | operate
POST /transfer/export-timers                | read
POST /transfer/import-timers                |                 | "lines":[]
POST /transfer/erased-events                | read
GET /streams                                | read
GET /types                                  | read
GET /caller                                 | any
GET /tokens                                 |
POST /tokens                                |                 | "name":"t","roles":["read"]
DELETE /tokens/{name}                       |
GET /operations                             | observe operate
GET /operations/{id}                        | observe operate
POST /backup                                | backup
GET /livez                                  | public
GET /readyz                                 | public
GET /healthz                                | observe operate
GET /metrics                                | observe operate
GET /openapi.json                           | any
GET /                                       | public
POST /page/session                          | observe operate
DELETE /page/session                        | any
GET /page/page.js                           | public
GRPC /evener.v1.Events/Append               | append
GRPC /evener.v1.Events/AppendStream         | append
GRPC /evener.v1.Events/AppendWithTimers     | append
GRPC /evener.v1.Events/ListStreams          | read
GRPC /evener.v1.Events/ListTypes            | read
GRPC /evener.v1.Events/Read                 | read
GRPC /evener.v1.Events/ReadPage             | read
GRPC /evener.v1.Events/ReadPages            | read
GRPC /evener.v1.Events/Tail                 | read
GRPC /evener.v1.Events/SaveSnapshot         |
GRPC /evener.v1.Events/Erase                |
GRPC /evener.v1.Events/Head                 | read
GRPC /evener.v1.Events/Tracked              | read
GRPC /evener.v1.Events/FindDecision         | read
GRPC /evener.v1.Processing/AwaitHandled     | read
GRPC /evener.v1.Processing/Work             | process
GRPC /umadb.v1.DCB/Read                     | read
GRPC /umadb.v1.DCB/Subscribe                | read
GRPC /umadb.v1.DCB/Append                   | append
GRPC /umadb.v1.DCB/Head                     | read
GRPC /umadb.v1.DCB/GetTrackingInfo          | read
GRPC /grpc.health.v1.Health/Check           | any
GRPC /grpc.health.v1.Health/Watch           | any
"#;

fn rows() -> impl Iterator<Item = [&'static str; 3]> {
    ROWS.trim().lines().map(|line| [0, 1, 2].map(|nth| line.split('|').nth(nth).unwrap_or_default().trim()))
}

#[tokio::test(start_paused = true)]
async fn every_endpoint_has_a_row() {
    let node = Secure::start(&SecuritySettings::default()).await;
    let mut all: BTreeSet<_> = TABLE.iter().map(|row| format!("{} {}", row.method, row.path)).collect();
    // One row stands for all files of the console.
    for (path, _) in other_routes().filter(|(path, _)| !page::is_file(path) || *path == "/page/page.js") {
        let refused = node.send(request("admin", &format!("TRACE {path}"), "")).await;
        let methods = refused.headers()["allow"].to_str().unwrap().split(',');
        all.extend(methods.filter(|method| *method != "HEAD").map(|method| format!("{method} {path}")));
    }
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../api/src/wire/protobuf/generated")).unwrap() {
        let code = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let paths = code.lines().filter_map(|line| line.trim().strip_prefix("\"/")?.strip_suffix("\" => {"));
        all.extend(paths.map(|path| format!("GRPC /{path}")));
    }
    assert_eq!(all, rows().map(|row| row[0].to_owned()).collect());
}

#[tokio::test(start_paused = true)]
async fn every_endpoint_admits_exactly_the_roles_of_its_row() {
    let node = Secure::start(&SecuritySettings::default()).await;
    for role in Role::ALL.iter().filter(|role| **role != Role::Admin) {
        node.token(json!({"name": role, "roles": [role]})).await;
    }
    let mut wrong = Vec::new();
    for [route, allowed, fields] in rows() {
        for token in Role::ALL.iter().map(|role| role.name()).chain(["", "unknown"]) {
            let expected = match token {
                _ if allowed == "public" => None,
                "" | "unknown" => Some(401),
                _ if token == "admin" || allowed == "any" || allowed.split(' ').any(|role| role == token) => None,
                _ => Some(403),
            };
            let found = match route.strip_prefix("GRPC ") {
                Some(path) => grpc(&node, token, path).await,
                None => http(&node, token, route, fields).await,
            };
            wrong.extend((found != expected).then(|| format!("{route} as {token:?}: {found:?}, not {expected:?}")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Returns the status of a request if it is denied.
async fn http(node: &Secure, token: &str, route: &str, fields: &str) -> Option<u16> {
    let is_change = TABLE.iter().any(|row| row.is_change() && route == format!("{} {}", row.method, row.path));
    let route = route.replace("{name}", "p").replace("{source}", "s").replace("{id}", &uuid::Uuid::nil().to_string());
    let route = route.replace("{position}", "0");
    let route = if is_change { route + "?dry_run" } else { route };
    let status = node.send(request(token, &route, format!("{{{fields}}}"))).await.status().as_u16();
    matches!(status, 401 | 403).then_some(status)
}

async fn grpc(node: &Secure, token: &str, path: &str) -> Option<u16> {
    let data = Some(evener::save_snapshot_request::Data::Json(b"1".to_vec()));
    let snapshot = evener::SaveSnapshotRequest { stream: "a".into(), name: "n".into(), data, ..Default::default() };
    let message = if path.ends_with("SaveSnapshot") { snapshot.encode_to_vec() } else { Vec::new() };
    let mut request =
        request(token, &format!("POST {path}"), [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat());
    request.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    let (mut head, mut body) = node.send(request).await.into_parts();
    if let Ok(Some(frame)) = timeout(Duration::from_secs(1), body.frame()).await {
        head.headers.extend(frame.unwrap().into_trailers().unwrap_or_default());
    }
    match tonic::Status::from_header_map(&head.headers)?.code() {
        tonic::Code::Unauthenticated => Some(401),
        tonic::Code::PermissionDenied => Some(403),
        _ => None,
    }
}
