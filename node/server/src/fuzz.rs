//! The decoders of this crate, for fuzz tests: of everything that clients, servers, members, handler programs and
//! operators may send.

use axum::http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use evener_api::internal::{AnyRequest, ReadEvents, TABLE, Verb};
use evener_core::common::{Position, Timestamp, fuzz::Decoder};

use crate::{
    api::Change,
    cloudevent,
    engine::local::peers,
    event::{PackedEvents, Stored},
    runners::exec,
    security,
    settings::Sources,
    wire::{Call, append, binding, decode_reply},
};

/// Returns all decoders of input from HTTP, gRPC, backups, other members, handler programs and operators.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    vec![
        crate::server::fuzz::HEAD,
        Decoder::new("http-body", bodies, body_samples),
        Decoder::new("http-query", queries, query_samples),
        Decoder::new("http-answer", answers, answer_samples),
        Decoder::new("packed-events", pages, page_samples),
        Decoder::new("cloudevent", cloudevents, cloudevent_samples),
        Decoder::new("handler-answer", handler_answer, handler_answers),
        Decoder::new("settings", settings, settings_samples),
        Decoder::new("member-status", member_status, member_statuses),
        crate::wire::protobuf::fuzz::REQUEST,
        crate::backup::fuzz::MANIFEST,
        security::fuzz::CERTIFICATE,
        security::fuzz::ENROLMENT,
    ]
}

/// Returns the verb that the first byte selects, and the remaining bytes.
fn verb(bytes: &[u8]) -> Option<(Verb, &[u8])> {
    let (choice, rest) = bytes.split_first()?;
    Some((TABLE[usize::from(*choice) % TABLE.len()].verb, rest))
}

fn choice(verb: Verb) -> u8 {
    let at = TABLE.iter().position(|row| row.verb == verb).expect("each verb is in the table");
    u8::try_from(at).expect("there are fewer verbs than bytes")
}

/// Parses the body of a request for any verb. A valid request is encoded as the client does and parsed again.
fn bodies(bytes: &[u8]) {
    let Some((verb, body)) = verb(bytes) else { return };
    let path = vec!["name".to_owned()];
    again(verb, &Call { path, body: body.to_vec(), ..Call::default() });
    if verb == Verb::Append {
        bound(body);
    }
}

/// Parses a body in each of the CloudEvents modes; in binary mode also with its first line as a header.
fn bound(body: &[u8]) {
    let line = body.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let header = HeaderValue::from_bytes(line).unwrap_or(HeaderValue::from_static("x"));
    for kind in [binding::ONE, binding::SEVERAL, "application/json", "text/plain", "a/b"] {
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(kind))]);
        for name in ["ce-id", "ce-source", "ce-type"].into_iter().filter(|_| kind != binding::ONE) {
            headers.insert(name, header.clone());
        }
        let append = binding::append(&headers, body.to_vec());
        _ = append.and_then(|append| append::parse(&append));
    }
}

fn again(verb: Verb, call: &Call) {
    let Some(request) = call.to_request(verb).ok().and_then(compared) else { return };
    match Call::of_request(&request).to_request(request.verb()) {
        Ok(same) => assert_eq!(compared(same), Some(request), "encoding a parsed request preserves it"),
        Err(error) => panic!("a parsed request cannot be parsed again after the client has encoded it: {error}"),
    }
}

/// Returns the part of a request that is compared after a round trip.
fn compared(request: AnyRequest) -> Option<AnyRequest> {
    use AnyRequest as Any;
    match request {
        // The options of a read are sent only over gRPC.
        Any::Read(it) if it.is_tail => Some(Any::Read(ReadEvents::tail(it.read))),
        Any::Read(it) => Some(Any::Read(ReadEvents::read(it.read))),
        Any::Change(Change { operation, reason, dry_run, what, reset, .. }) => {
            Some(Any::Change(Change { operation, reason, dry_run, reset, ..Change::new(what) }))
        }
        Any::Append(_)
        | Any::AppendMany(_)
        | Any::SaveSnapshot(_)
        | Any::Tracked(_)
        | Any::Processors(_)
        | Any::Processor(_)
        | Any::DeadLetters(_)
        | Any::Busiest(_)
        | Any::Contexts(_)
        | Any::Operations(_)
        | Any::Operation(_)
        | Any::Status(_)
        | Any::ClusterStatus(_)
        | Any::Backup(_) => Some(request),
        _ => None,
    }
}

fn body_samples() -> Vec<Vec<u8>> {
    let event = r#"{"id":"1","source":"/s","type":"t","subject":"a","data":{"cents":100}}"#;
    let conditions = r#"[{"criteria":[{"types":["t"],"tags":["k=v"]}],"marker":7}]"#;
    let expect = r#"[{"stream":"a","revision":3},{"stream":"b","revision":"none"},{"stream":"c","revision":"any"}]"#;
    let id = "00000000-0000-0000-0000-000000000007";
    let append = format!(r#"{{"request_id":"{id}","events":[{event}],"conditions":{conditions},"expect":{expect}}}"#);
    let processor = r#"{"name":"p","exec":"cat","segments":4,"start":{"position":7},"types":["t"],"tags":["a=1"],
        "sequencing":"tag:a","on_error":"stop","retry":{"first":"1s","max":"60s","attempts":3},"reason":"new"}"#;
    let samples = [
        (Verb::Append, append.as_str()),
        (Verb::AppendMany, append.as_str()),
        (Verb::ReadBy, r#"{"criteria":[{"types":["t"],"tags":["k=v"]}],"from":1,"to":9,"limit":5,"backwards":true}"#),
        (Verb::SaveSnapshot, r#"{"context":"1","stream":"a","name":"a.v1","position":7,"data":{"cents":100}}"#),
        (Verb::Create, processor),
        (Verb::Pause, r#"{"reason":"rest","dry_run":true,"operation":"00000000-0000-0000-0000-000000000007"}"#),
        (Verb::Claim, r#"{"segment":3,"node":"n1"}"#),
        (Verb::Retry, r#"{"sequence":"a","component":1}"#),
        (Verb::Drop, r#"{"all":true}"#),
        (Verb::Join, r#"{"peer":"h:1"}"#),
        (Verb::Leave, r#"{"node":"n2"}"#),
    ];
    samples.iter().map(|(verb, body)| [&[choice(*verb)], body.as_bytes()].concat()).collect()
}

/// Parses a query string.
fn queries(bytes: &[u8]) {
    let Some((verb, query)) = verb(bytes) else { return };
    let query = String::from_utf8_lossy(query).into_owned();
    again(verb, &Call { path: vec!["name".to_owned()], query, ..Call::default() });
}

fn query_samples() -> Vec<Vec<u8>> {
    let samples = [
        (
            Verb::Read,
            "context=default&from=1&to=9&limit=5&types=a,b%2Bc&tags=k%3Dv&stream=s&snapshot=a.v1&backwards=true\
             &consistency=local",
        ),
        (Verb::Tail, "from=7&types=a%2520b"),
        (Verb::Delete, "reason=old&dry_run=true"),
    ];
    samples.iter().map(|(verb, query)| [&[choice(*verb)], query.as_bytes()].concat()).collect()
}

/// Parses a server's answer as the client does.
fn answers(bytes: &[u8]) {
    let Some((verb, body)) = verb(bytes) else { return };
    _ = decode_reply(verb, body);
}

fn answer_samples() -> Vec<Vec<u8>> {
    let operation = r#"{"operation":"00000000-0000-0000-0000-000000000007","state":"waiting","why":"x","changed":1}"#;
    let samples = [
        (Verb::Append, r#"{"first":1,"next":2,"repeated":true}"#),
        (
            Verb::AppendMany,
            "{\"first\":1,\"next\":2}\n{\"code\":\"EV0100\",\"class\":\"invalid\",\"message\":\"m\",\"hint\":\"h\"}\n",
        ),
        (Verb::Pause, operation),
        (Verb::Processors, "[]"),
        (Verb::DeadLetters, "[]"),
        (Verb::Busiest, "[]"),
    ];
    samples.iter().map(|(verb, body)| [&[choice(*verb)], body.as_bytes()].concat()).collect()
}

/// Decodes the events of the answer to a read.
fn pages(bytes: &[u8]) {
    let events = PackedEvents::from_bytes(bytes.to_vec().into()).and_then(|events| events.unpack());
    events.iter().flatten().for_each(|stored| _ = cloudevent::stored_to_json(stored));
}

fn page_samples() -> Vec<Vec<u8>> {
    let events = cloudevent_samples().into_iter().filter_map(|json| {
        let event = cloudevent::from_json(&String::from_utf8(json).ok()?).ok()?;
        Some(Stored { position: Position(7), revision: None, recorded: Timestamp(1), event })
    });
    vec![PackedEvents::from(events.collect::<Vec<_>>()).into_bytes().into()]
}

/// Parses an event in JSON. A valid event is encoded and parsed again.
fn cloudevents(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(event) = cloudevent::from_json(text) {
        let json = cloudevent::to_json(&event);
        assert!(!json.contains('\n'), "an event is one line");
        let again = cloudevent::from_json(&json).expect("an encoded event can be parsed");
        assert_eq!(again, event, "encoding a parsed event preserves it");
    }
    _ = cloudevent::stored_from_json(text);
}

fn cloudevent_samples() -> Vec<Vec<u8>> {
    let full = r#"{"specversion":"1.0","id":"0193b1c2-0000-7000-8000-000000000001","source":"/s","type":"t",
        "subject":"a","time":"2026-01-01T00:00:00.123Z","datacontenttype":"application/json","dataschema":"urn:x",
        "tags":"k=v,a%2Cb","key":"k","count":7,"nested":{"a":[1,"é\u0000"]},
        "data":{"x":[1,2.5e3,null,true,"\ud83d\ude00"]}}"#;
    let binary = r#"{"id":"1","source":"/s","type":"t","data_base64":"AAEC"}"#;
    let event = cloudevent::from_json(binary).expect("the sample is an event");
    let stored = Stored { position: Position(7), revision: None, recorded: Timestamp(1), event };
    vec![full.into(), binary.into(), cloudevent::stored_to_json(&stored).into()]
}

/// Parses the output of a handler program.
fn handler_answer(bytes: &[u8]) {
    _ = exec::answer::read(bytes, &[7]);
}

fn handler_answers() -> Vec<Vec<u8>> {
    let answers = [
        r#"{"delivery":7,"ok":true}"#,
        r#"{"delivery":7,"ok":true,"emit":[{"type":"t","subject":"s","data":{"a":1}}]}"#,
        r#"{"delivery":7,"error":"no","verdict":"set-aside"}"#,
        r#"{"delivery":7,"ok":false,"error":"no","verdict":"retry"}"#,
    ];
    answers.iter().map(|answer| answer.as_bytes().to_vec()).collect()
}

/// Parses a settings file or, after a zero byte, a variable and its value.
fn settings(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes).into_owned();
    let sources = match text.strip_prefix('\0').and_then(|variable| variable.split_once('=')) {
        Some((name, value)) => Sources { variables: vec![(name.to_owned(), value.to_owned())], ..Sources::default() },
        None => Sources { file: Some(("evener.toml".into(), text)), ..Sources::default() },
    };
    if let Ok(loaded) = sources.load() {
        _ = loaded.rows();
    }
}

fn settings_samples() -> Vec<Vec<u8>> {
    let file = r#"[node]
name = "n1"
data = "/d"
listen = "127.0.0.1:4750"
[cluster]
lease = "9s"
join = ["a:1", "b:2"]
"#;
    let variables =
        crate::settings::TABLE.iter().map(|setting| format!("\0{}={}", setting.variable(), setting.default));
    variables.chain([file.to_owned()]).map(String::into_bytes).collect()
}

/// Parses the status of another member. A valid status is encoded and parsed again.
fn member_status(bytes: &[u8]) {
    if let Some(status) = peers::read(bytes) {
        assert!(peers::read(&peers::write(status)).is_some(), "an encoded status can be parsed");
    }
}

fn member_statuses() -> Vec<Vec<u8>> {
    let status = r#"{"node":"n2","version":"0.1.0","uptime_s":7,"role":"follower","term":3,"leader":"n1","head":5,
        "applied":9,"durable":9,"disk":{"free_bytes":1,"total_bytes":2,"reserve_bytes":0,"log_bytes":1,
        "appends_refused":"full"},"state_hash":{"index":9,"hash":"00000000000000ff"},"trouble":"no leader is known",
        "clock_ahead_ms":-3,"log_ahead_ms":0,"actors":[{"name":"p/3","kind":"worker","phase":"idle","parent":"p",
        "queue":0,"restarts":1,"last_error":"e","since":8}],"standstills":[{"processor":"p","segment":3,"epoch":4,
        "state":"flooded","reason":"r","retry_at":8}],"segments_wanted":[{"processor":"p","stored":4,"wanted":5}]}"#;
    vec![status.into()]
}
