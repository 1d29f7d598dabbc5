//! Parses the answers of a handler program.

use std::time::Duration;

use evener_core::{
    command::{DEADLINES, Output},
    events::Event as RawEvent,
};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{cloudevent, handler::Verdict, wire::timers::TimerBody};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answer<'l> {
    delivery: u64,
    ok: Option<bool>,
    error: Option<String>,
    verdict: Option<Named>,
    retry_after_ms: Option<u32>,
    extend_ms: Option<u32>,
    #[serde(borrow, default)]
    emit: Vec<&'l RawValue>,
    #[serde(default)]
    timers: Vec<TimerBody>,
}

/// The verdicts of a program.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Named {
    Handled,
    Retry,
    SetAside,
    Skip,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum VerdictName {
    Retry,
    SetAside,
    Skip,
}

/// What a program says about a delivery.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Said {
    Verdict(Verdict),
    /// It has handled the event, and emitted this.
    Emitted(Output),
    /// It needs this time from now on.
    Extend(Duration),
}

/// Parses a printed line as the answer to one of the deliveries `asked`, at least one. Returns its number and what
/// the line says, or why the line is not valid.
pub(crate) fn read(line: &[u8], asked: &[u64]) -> Result<(u64, Said), String> {
    let first = asked[0];
    let expected = format!("expected {{\"delivery\":{first},\"ok\":true}} or {{\"delivery\":{first},\"error\":\"…\"}}");
    let shown = shown(line);
    let refuse = |why: String| format!("printed {shown}, which is not an answer: {why}; {expected}");
    let answer: Answer<'_> = serde_json::from_slice(line).map_err(|error| refuse(error.to_string()))?;
    if !asked.contains(&answer.delivery) {
        return Err(refuse(format!("it answers delivery {}", answer.delivery)));
    }
    let millis = |ms: u32| Duration::from_millis(ms.into());
    let name = match answer.verdict {
        Some(Named::Handled) if answer.error.is_some() || answer.ok == Some(false) => {
            return Err(refuse("it is both handled and failed".to_owned()));
        }
        Some(Named::Handled) => {
            let timers = answer.timers.into_iter().map(TimerBody::into_change).collect::<Result<_, _>>();
            let output = Output { events: emitted(&answer.emit).map_err(refuse)?, timers: timers.map_err(refuse)? };
            let said =
                if output == Output::default() { Said::Verdict(Verdict::Handled) } else { Said::Emitted(output) };
            return Ok((answer.delivery, said));
        }
        _ if !answer.timers.is_empty() => {
            return Err(refuse("it has `timers` without `\"verdict\":\"handled\"`".to_owned()));
        }
        Some(Named::Retry) => Some(VerdictName::Retry),
        Some(Named::SetAside) => Some(VerdictName::SetAside),
        Some(Named::Skip) => Some(VerdictName::Skip),
        None => None,
    };
    let verdict = match (answer.ok, answer.error, name) {
        (None, None, None) if let Some(ms) = answer.extend_ms.filter(|_| answer.emit.is_empty()) => {
            return Ok((answer.delivery, Said::Extend(millis(ms).min(*DEADLINES.end()))));
        }
        (Some(true), None, None) if answer.emit.is_empty() => Verdict::Handled,
        (Some(true), None, None) => {
            return Ok((answer.delivery, Said::Emitted(emitted(&answer.emit).map_err(refuse)?.into())));
        }
        _ if !answer.emit.is_empty() => return Err(refuse("it emits events without `\"ok\":true`".to_owned())),
        (None | Some(false), Some(cause), name) => match failed(cause, name) {
            Verdict::Retry { cause, .. } => Verdict::Retry { cause, after: answer.retry_after_ms.map(millis) },
            verdict => verdict,
        },
        (Some(true), ..) => return Err(refuse("it is both ok and failed".to_owned())),
        _ => return Err(refuse("it has neither `\"ok\":true` nor an `error`".to_owned())),
    };
    Ok((answer.delivery, Said::Verdict(verdict)))
}

fn emitted(events: &[&RawValue]) -> Result<Vec<RawEvent>, String> {
    let read = |(number, event): (usize, &&RawValue)| {
        cloudevent::emitted_from_json(event.get()).map_err(|error| format!("event {number} in `emit`: {error}"))
    };
    events.iter().enumerate().map(read).collect()
}

/// Returns the verdict on a failed attempt.
pub(crate) fn failed(cause: String, name: Option<VerdictName>) -> Verdict {
    let cause = evener_api::internal::cause(cause);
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
        let check = |line: &str, expected: Verdict| {
            assert_eq!(read(line.as_bytes(), &[6, 7]), Ok((7, Said::Verdict(expected))), "of {line}")
        };
        let cause = || "no".to_owned();
        check(r#"{"delivery":7,"ok":true}"#, Verdict::Handled);
        check(r#"{"delivery":7,"error":"no"}"#, Verdict::Retry { cause: cause(), after: None });
        check(r#"{"delivery":7,"ok":false,"error":"no","verdict":"retry"}"#, Verdict::retry("no"));
        check(r#"{"delivery":7,"error":"no","verdict":"set-aside"}"#, Verdict::SetAside { cause: cause() });
        let after = Some(Duration::from_millis(70));
        check(r#"{"delivery":7,"error":"no","retry_after_ms":70}"#, Verdict::Retry { cause: cause(), after });
        check(r#"{"verdict":"skip","delivery":7,"error":"no"}"#, Verdict::Skip { cause: cause() });
    }

    #[test]
    fn an_answer_may_emit_events() {
        let line = r#"{"delivery":7,"ok":true,"emit":[{"type":"billed","subject":"i-7","data":{"cents":5}}]}"#;
        let Ok((7, Said::Emitted(Output { events, .. }))) = read(line.as_bytes(), &[7]) else {
            panic!("it emits an event")
        };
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
            let Said::Verdict(Verdict::Retry { cause, .. } | Verdict::SetAside { cause } | Verdict::Skip { cause }) =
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
        assert!(why(r#"{"delivery":7,"ok":true,"emits":[]}"#).contains("unknown field `emits`"));
        assert!(why(&"x".repeat(500)).len() < 400);
    }
}
