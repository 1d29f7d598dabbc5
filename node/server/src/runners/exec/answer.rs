//! Parses the answers of a handler program.

use evener_core::event::Event as RawEvent;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{cloudevent, handler::Verdict};

#[derive(Deserialize)]
struct Answer<'l> {
    delivery: u64,
    ok: Option<bool>,
    error: Option<String>,
    verdict: Option<VerdictName>,
    #[serde(borrow, default)]
    emit: Vec<&'l RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum VerdictName {
    Retry,
    SetAside,
    Skip,
}

/// Parses a printed line as the answer to one of the deliveries `asked`, at least one. Returns its number and the
/// verdict, or why the line is not valid.
pub(crate) fn read(line: &[u8], asked: &[u64]) -> Result<(u64, Verdict), String> {
    let first = asked[0];
    let expected = format!("expected {{\"delivery\":{first},\"ok\":true}} or {{\"delivery\":{first},\"error\":\"…\"}}");
    let shown = shown(line);
    let refuse = |why: String| format!("printed {shown}, which is not an answer: {why}; {expected}");
    let answer: Answer<'_> = serde_json::from_slice(line).map_err(|error| refuse(error.to_string()))?;
    if !asked.contains(&answer.delivery) {
        return Err(refuse(format!("it answers delivery {}", answer.delivery)));
    }
    let verdict = match (answer.ok, answer.error, answer.verdict) {
        (Some(true), None, None) if answer.emit.is_empty() => Verdict::Handled,
        (Some(true), None, None) => Verdict::Emitted { events: emitted(&answer.emit).map_err(refuse)? },
        _ if !answer.emit.is_empty() => return Err(refuse("it emits events without `\"ok\":true`".to_owned())),
        (None | Some(false), Some(cause), name) => failed(cause, name),
        (Some(true), ..) => return Err(refuse("it is both ok and failed".to_owned())),
        _ => return Err(refuse("it has neither `\"ok\":true` nor an `error`".to_owned())),
    };
    Ok((answer.delivery, verdict))
}

fn emitted(events: &[&RawValue]) -> Result<Vec<RawEvent>, String> {
    let read = |(number, event): (usize, &&RawValue)| {
        cloudevent::emitted_from_json(event.get()).map_err(|error| format!("event {number} in `emit`: {error}"))
    };
    events.iter().enumerate().map(read).collect()
}

/// Returns the verdict on a failed attempt.
pub(crate) fn failed(cause: String, name: Option<VerdictName>) -> Verdict {
    let cause = crate::handler::cause(cause);
    match name {
        None | Some(VerdictName::Retry) => Verdict::Retry { cause, after: None },
        Some(VerdictName::SetAside) => Verdict::SetAside { cause },
        Some(VerdictName::Skip) => Verdict::Skip { cause },
    }
}

/// Bytes of a printed line that errors show.
const SHOWN_MAX: usize = 120;

/// Returns the first bytes of a printed line in readable form.
pub(crate) fn shown(printed: &[u8]) -> String {
    let text = String::from_utf8_lossy(&printed[..printed.len().min(SHOWN_MAX)]);
    let text = text.trim_end_matches(['\n', '\r']);
    if printed.len() > SHOWN_MAX { format!("{text:?} …") } else { format!("{text:?}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_a_verdict() {
        let check =
            |line: &str, expected: Verdict| assert_eq!(read(line.as_bytes(), &[6, 7]), Ok((7, expected)), "of {line}");
        let cause = || "no".to_owned();
        check(r#"{"delivery":7,"ok":true}"#, Verdict::Handled);
        check(r#"{"delivery":7,"error":"no"}"#, Verdict::Retry { cause: cause(), after: None });
        check(r#"{"delivery":7,"ok":false,"error":"no","verdict":"retry"}"#, Verdict::retry("no"));
        check(r#"{"delivery":7,"error":"no","verdict":"set-aside"}"#, Verdict::SetAside { cause: cause() });
        check(r#"{"verdict":"skip","delivery":7,"error":"no","more":1}"#, Verdict::Skip { cause: cause() });
    }

    #[test]
    fn an_answer_may_emit_events() {
        let line = r#"{"delivery":7,"ok":true,"emit":[{"type":"billed","subject":"i-7","data":{"cents":5}}]}"#;
        let Ok((7, Verdict::Emitted { events })) = read(line.as_bytes(), &[7]) else { panic!("it emits an event") };
        let event = &events[0];
        assert_eq!(
            (event.kind.as_str(), event.stream.as_deref(), &event.data[..]),
            ("billed", Some("i-7"), &br#"{"cents":5}"#[..])
        );
        let why = |line: &str| read(line.as_bytes(), &[7]).unwrap_err();
        assert!(
            why(r#"{"delivery":7,"ok":true,"emit":[{}]}"#)
                .contains("event 0 in `emit`: the attribute `type` is missing")
        );
        assert!(
            why(r#"{"delivery":7,"error":"no","emit":[{"type":"t"}]}"#).contains("emits events without `\"ok\":true`")
        );
    }

    #[test]
    fn an_error_without_a_text_has_a_cause_for_every_verdict() {
        for verdict in ["", r#","verdict":"retry""#, r#","verdict":"set-aside""#, r#","verdict":"skip""#] {
            let line = format!(r#"{{"delivery":7,"error":""{verdict}}}"#);
            let (Verdict::Retry { cause, .. } | Verdict::SetAside { cause } | Verdict::Skip { cause }) =
                read(line.as_bytes(), &[7]).unwrap().1
            else {
                panic!("it failed: {line}");
            };
            assert_eq!(cause, "the handler gave no reason", "{line}");
        }
    }

    #[test]
    fn an_invalid_answer_is_shown_with_the_expected_one() {
        let why = |line: &str| read(line.as_bytes(), &[7, 8]).unwrap_err();
        assert_eq!(
            why("hello\r\n"),
            "printed \"hello\", which is not an answer: expected value at line 1 column 1; \
             expected {\"delivery\":7,\"ok\":true} or {\"delivery\":7,\"error\":\"…\"}"
        );
        assert!(why(r#"{"delivery":6,"ok":true}"#).contains("it answers delivery 6;"));
        assert!(why(r#"{"delivery":7}"#).contains("it has neither"));
        assert!(why(r#"{"delivery":7,"ok":true,"error":"x"}"#).contains("both ok and failed"));
        assert!(why(r#"{"delivery":7,"error":"x","verdict":"stop"}"#).contains("unknown variant `stop`"));
        assert!(why(&"x".repeat(500)).len() < 400);
    }
}
