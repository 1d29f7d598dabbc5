//! `/openapi.json`, generated from the table of verbs, so that it has exactly the existing routes. Routes that are part
//! of the contract but not implemented yet are marked `x-not-yet` and documented to answer 501.

use axum::{http::StatusCode, response::Response};
use serde_json::{Map, Value, json};

use super::{
    answer::typed,
    forms::{NDJSON, SERVER_SENT_EVENTS},
};
use crate::{
    api::{OPERATIONS_PAGE, OPERATIONS_PAGE_MAX, TABLE, Verb, VerbEntry},
    engine::kinds,
    wire::{binding, change::properties},
};

/// Serves `GET /openapi.json`.
pub(super) async fn show() -> Response {
    typed(StatusCode::OK, "application/json", document().to_string())
}

/// Returns the document.
pub(super) fn document() -> Value {
    let mut paths: Map<String, Value> = Map::new();
    for row in TABLE {
        let path = paths.entry(row.path).or_insert_with(|| json!({}));
        path[row.method.to_ascii_lowercase()] = operation(row);
    }
    for (path, about) in [
        ("/livez", "200 while the process should keep running, else 503 with the reason"),
        ("/readyz", "200 while this node is ready, else 503 with the reason"),
        ("/healthz", "all health checks; with `?verbose`, one line per check"),
        ("/metrics", "metrics for Prometheus"),
    ] {
        paths.insert(path.into(), json!({"get": {"summary": about, "responses": {"200": {"description": about}}}}));
    }
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Evener", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "components": {"schemas": schemas()},
    })
}

fn operation(row: &VerbEntry) -> Value {
    let mut parameters: Vec<Value> = Vec::new();
    for name in row.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
        parameters.push(json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}));
    }
    for (name, kind) in query(row.verb) {
        // The values of a list are encoded, then joined by commas.
        parameters.push(match *kind {
            "list" => json!({"name": name, "in": "query", "style": "form", "explode": false, "schema": list("string")}),
            kind => json!({"name": name, "in": "query", "schema": {"type": kind}}),
        });
    }
    let kind = match row.verb {
        Verb::AppendMany | Verb::Read | Verb::ReadBy => NDJSON,
        Verb::Tail => SERVER_SENT_EVENTS,
        Verb::Backup => "application/octet-stream",
        _ => "application/json",
    };
    let error =
        |about: &str| json!({"description": about, "content": {"application/json": {"schema": refer("Error")}}});
    let mut operation = json!({
        "operationId": format!("{:?}", row.verb),
        "summary": row.about,
        "parameters": parameters,
        "responses": {
            "200": {"description": row.about, "content": {kind: {"schema": answer(row)}}},
            "default": error("the reason for the failure"),
        },
    });
    if row.verb == Verb::Operations {
        operation["description"] = format!(
            "The cluster keeps the latest operations, up to `operations_max` (1,024). `limit` is at most \
             {OPERATIONS_PAGE_MAX} (operations_page_max), by default {OPERATIONS_PAGE}. To get the next page, set \
             `before` to the id of the last operation."
        )
        .into();
    }
    if row.is_not_yet() {
        operation["summary"] = format!("{} (not implemented yet)", row.about).into();
        operation["x-not-yet"] = true.into();
        operation["responses"] = json!({"501": error(
            "EV0900: not implemented yet"
        ), "default": error("the reason for the failure")});
    }
    if let Some((kind, schema)) = body(row) {
        operation["requestBody"] = json!({"content": {kind: {"schema": schema}}});
    }
    if row.verb == Verb::Append {
        let content = &mut operation["requestBody"]["content"];
        content[binding::ONE] = json!({"schema": refer("CloudEvent")});
        content[binding::SEVERAL] = json!({"schema": {"type": "array", "items": refer("CloudEvent")}});
    }
    operation
}

fn query(verb: Verb) -> &'static [(&'static str, &'static str)] {
    match verb {
        Verb::Read => &[
            ("context", "string"),
            ("from", "integer"),
            ("to", "integer"),
            ("since", "string"),
            ("until", "string"),
            ("limit", "integer"),
            ("types", "list"),
            ("tags", "list"),
            ("stream", "string"),
            ("snapshot", "string"),
            ("backwards", "boolean"),
            ("consistency", "string"),
            ("history", "string"),
        ],
        Verb::Tail => &[
            ("context", "string"),
            ("from", "integer"),
            ("to", "integer"),
            ("since", "string"),
            ("limit", "integer"),
            ("types", "list"),
            ("tags", "list"),
            ("stream", "string"),
            ("history", "string"),
        ],
        Verb::Append | Verb::AppendMany | Verb::Tracked => &[("context", "string")],
        Verb::DeadLetters => &[("sequence", "string")],
        Verb::Operations => &[
            ("processor", "string"),
            ("node", "string"),
            ("kind", "string"),
            ("before", "string"),
            ("limit", "integer"),
        ],
        Verb::Delete | Verb::DeleteContext => &[("operation", "string"), ("reason", "string"), ("dry_run", "boolean")],
        _ => &[],
    }
}

fn refer(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn answer(row: &VerbEntry) -> Value {
    match row.verb {
        Verb::Append => refer("Appended"),
        Verb::AppendMany => json!({"oneOf": [refer("Appended"), refer("Error")]}),
        Verb::Read | Verb::ReadBy => {
            json!({"oneOf": [refer("SnapshotLine"), refer("CloudEvent"), refer("End"), refer("Error")]})
        }
        Verb::Tail => json!({"oneOf": [refer("CloudEvent"), refer("End"), refer("Error")]}),
        Verb::SaveSnapshot => refer("SavedSnapshot"),
        _ if row.is_change() => refer("Operation"),
        Verb::Operations => json!({"type": "array", "items": refer("Operation")}),
        Verb::Operation => refer("Operation"),
        Verb::Backup => {
            json!({"type": "string", "description": "A line of JSON that describes the part, then its bytes"})
        }
        Verb::Processors | Verb::DeadLetters | Verb::Busiest | Verb::Contexts => {
            json!({"type": "array", "items": {"type": "object"}})
        }
        _ => json!({"type": "object"}),
    }
}

fn body(row: &VerbEntry) -> Option<(&'static str, Value)> {
    let json = |schema| Some(("application/json", schema));
    match row.verb {
        Verb::Append => json(refer("Append")),
        Verb::AppendMany => Some(("application/x-ndjson", refer("Append"))),
        Verb::ReadBy => json(refer("Read")),
        Verb::SaveSnapshot => json(refer("Snapshot")),
        Verb::Backup => json(refer("BackupRequest")),
        _ if row.is_change() && row.method == "POST" => json(change(properties(row.verb))),
        _ => None,
    }
}

fn list(kind: &str) -> Value {
    json!({"type": "array", "items": {"type": kind}})
}

fn change(properties: Value) -> Value {
    json!({"allOf": [refer("Change"), {"type": "object", "properties": properties}]})
}

fn schemas() -> Value {
    json!({
        "CloudEvent": {"type": "object", "required": ["id", "source", "type"], "properties": {
            "specversion": {"const": "1.0"}, "source": {"type": "string"},
            "id": {"type": "string", "description": "Identifies the event together with `source`, byte for byte. Kept \
                and returned as given, even if it is a UUID; internally, it is the UUIDv5 of source, a zero byte and \
                id."},
            "type": {"type": "string"}, "subject": {"type": "string"}, "time": {"type": "string"},
            "key": {"type": "string"}, "tags": {"type": "string"}, "datacontenttype": {"type": "string"},
            "dataschema": {"type": "string"}, "data": {}, "data_base64": {"type": "string"},
            "position": {"type": "integer"}, "recorded": {"type": "string"}, "stream": {"type": "string"},
            "revision": {"type": "integer"}}},
        "Append": {"type": "object", "required": ["events"], "additionalProperties": false, "properties": {
            "request_id": {"type": "string"}, "context": {"type": "string"},
            "events": {"type": "array", "items": refer("CloudEvent")},
            "conditions": {"type": "array", "items": {"type": "object", "required": ["criteria", "marker"],
                "properties": {"criteria": refer("Criteria"), "marker": {"type": "integer"}}}},
            "expect": {"type": "array", "items": {"type": "object", "required": ["stream", "revision"],
                "properties": {"stream": {"type": "string"},
                    "revision": {"oneOf": [{"type": "integer"}, {"enum": ["none", "any"]}]}}}},
            "tracking": {"type": "object", "required": ["source", "position"],
                "properties": {"source": {"type": "string"}, "position": {"type": "integer"}}}}},
        "Appended": {"type": "object", "required": ["first", "next"], "properties": {
            "first": {"type": "integer"}, "next": {"type": "integer"}, "repeated": {"type": "boolean"},
            "warnings": list("string")}},
        "Criteria": {"type": "array", "items": {"type": "object", "additionalProperties": false,
            "properties": {"types": list("string"), "tags": list("string")}}},
        "Read": {"type": "object", "additionalProperties": false, "properties": {
            "context": {"type": "string"}, "from": {"type": "integer"}, "to": {"type": "integer"},
            "since": {"type": "string", "format": "date-time", "description": "Start with the first event that was \
                recorded at this time or later."},
            "until": {"type": "string", "format": "date-time", "description": "End before the first event that was \
                recorded at this time or later."},
            "limit": {"type": "integer"}, "criteria": refer("Criteria"), "stream": {"type": "string"},
            "snapshot": {"type": "string", "description": "Begin with the newest snapshot of the stream that has this \
                name, and return only the events after it."},
            "history": {"type": "string", "description": "`0`, or the `history` of the read that this one resumes."},
            "backwards": {"type": "boolean"}, "consistency": {"enum": ["linearizable", "local"]}}},
        "Snapshot": {"type": "object", "required": ["stream", "name", "position"], "additionalProperties": false,
            "properties": {"context": {"type": "string"}, "stream": {"type": "string"},
                "name": {"type": "string", "description": "Includes the version of the data, such as `account.v1`."},
                "position": {"type": "integer", "description": "The last event of the stream that it includes."},
                "data": {}, "data_base64": {"type": "string"}}},
        "SavedSnapshot": {"type": "object", "required": ["stream", "name", "position", "revision"], "properties": {
            "stream": {"type": "string"}, "name": {"type": "string"}, "position": {"type": "integer"},
            "revision": {"type": "integer"}}},
        "SnapshotLine": {"type": "object", "required": ["snapshot"], "properties": {"snapshot": {"type": "object",
            "required": ["name", "position", "revision"], "properties": {"name": {"type": "string"},
                "position": {"type": "integer"}, "revision": {"type": "integer"}, "data": {},
                "data_base64": {"type": "string"}}}}},
        "End": {"type": "object", "required": ["next", "marker"], "properties": {
            "next": {"type": "integer"}, "marker": {"type": "integer"}, "history": {"type": "string"}}},
        "BackupRequest": {"type": "object", "additionalProperties": false, "properties": {
            "last": {"type": "integer", "description": "The last entry of the backup; without it a backup begins."},
            "chunk": {"type": "integer", "description": "The first entry of the chunk; without it the first chunk."},
            "offset": {"type": "integer"},
            "verify": {"type": "boolean", "description": "Verify the chunk, and return its hash without its bytes."},
            "others": {"type": "integer", "description": "Verify and repair the files that are not chunks, from this \
                offset on: 0, then `others.next` of each answer."}}},
        "Change": {"type": "object", "properties": {"operation": {"type": "string"}, "reason": {"type": "string"},
            "dry_run": {"type": "boolean"}}},
        "Operation": {"type": "object", "required": ["operation", "state"], "properties": {
            "operation": {"type": "string"}, "state": {"enum": ["done", "waiting", "refused"]},
            "why": {"type": ["string", "null"]}, "changed": {"type": "integer"},
            "events": {"type": "integer"}, "dry_run": {"type": "boolean"},
            "recorded": {"type": "string", "format": "date-time"}, "index": {"type": "integer"},
            "principal": {"type": ["string", "null"], "description": "Null if the principal of the request is not \
                                                                      known."},
            "kind": {"enum": kinds()}, "subject": {"type": "object", "properties": {
                "processor": {"type": "string"}, "segment": {"type": "integer"}, "position": {"type": "integer"},
                "sequence": {"type": "string"}, "component": {"type": "integer"}, "node": {"type": "string"},
                "node_id": {"type": "integer"}, "address": {"type": "string"}}},
            "reason": {"type": "string"},
            "code": {"type": "string", "description": "The error code, if the operation was refused."}}},
        "Error": {"type": "object", "required": ["code", "class", "message", "hint"], "properties": {
            "code": {"type": "string"},
            "class": {"enum": ["invalid", "conflict", "refused", "unknown", "overloaded", "unauthorized"]},
            "message": {"type": "string"}, "hint": {"type": "string"}, "retry_after_ms": {"type": "integer"},
            "leader": {"type": "string"}, "conflict": {"type": "object"}}},
    })
}
