//! Reads a response: whether it is about the event, about the endpoint, or could be about either.
//!
//! Frameworks and proxies send bodies with an `error` of their own. So only a `verdict` overrides a failure's status.

use std::time::{Duration, SystemTime};

use axum::http::{HeaderMap, StatusCode, header::RETRY_AFTER};
use evener_api::internal::cause;
use evener_core::processor::blame::{Refusal, Sign};
use serde::Deserialize as _;
use serde_json::Value;

use crate::{
    handler::{Delivery, Verdict},
    model::webhook_target::Target,
    runners::exec::answer::{VerdictName, failed, shown},
};

/// The shortest and the longest wait that a receiver can ask for.
pub(super) const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// The outcome of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The receiver has decided on the event.
    Decided(Verdict),
    /// The endpoint takes no events now.
    Unavailable { cause: String, after: Option<Duration> },
    /// The same, but it may take fewer.
    Overloaded { cause: String, after: Option<Duration> },
    /// Either the event or the endpoint is at fault.
    Failed { refusal: Refusal, cause: String, after: Option<Duration> },
}

impl Answer {
    /// Returns the verdict on the deliveries of a request, and notes what the evidence needs to know about it.
    pub(super) fn into_verdict(self, deliveries: &[Delivery]) -> Verdict {
        let note = |sign| deliveries.iter().for_each(|it| it.timing.set_sign(it.stored.position, sign));
        match self {
            Self::Decided(Verdict::Handled) => Verdict::Handled,
            Self::Decided(verdict) => {
                note(Sign::Answered);
                verdict
            }
            Self::Unavailable { cause: why, after } => Verdict::Unable { cause: cause(why), after },
            Self::Overloaded { cause: why, after } => {
                note(Sign::Overloaded);
                Verdict::Unable { cause: cause(why), after }
            }
            Self::Failed { refusal, cause: why, after } => {
                note(Sign::Refused(refusal));
                // A batch whose content is refused is halved at once.
                let after = after.filter(|_| deliveries.len() == 1 || refusal == Refusal::Other);
                Verdict::Retry { cause: cause(why), after }
            }
        }
    }
}

/// Returns what a response of `target` means.
pub(super) fn read(target: &Target, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Answer {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = json["error"].as_str().filter(|error| !error.trim().is_empty());
    let verdict = VerdictName::deserialize(&json["verdict"]).ok().filter(|_| json["error"].is_string());
    let says_success = matches!(json["status"].as_str(), Some("ok" | "OK" | "success"));
    let is_ok = verdict.is_none() && (json["ok"] == true || json["success"] == true || says_success);
    let has_effects = |field| json[field].get(0).is_some() || json[field].as_object().is_some_and(|it| !it.is_empty());
    // Any other answer may be a service's own document, which happens to list timers.
    let has_timers = (json["ok"] == true || json["verdict"] == "handled") && has_effects("timers");
    if status.is_success() && (has_effects("emit") || has_timers) {
        let cause =
            format!("{target} answered with `emit` or `timers`, which only workers and handler programs can use");
        return Answer::Decided(Verdict::retry(cause));
    }
    if status.is_success() && (is_ok || error.is_none() && verdict.is_none() && json["ok"] != false) {
        return Answer::Decided(Verdict::Handled);
    }
    let after = retry_after(headers);
    let cause = describe(target, status, error.map_or(body, str::as_bytes));
    if status.is_success() || verdict.is_some() {
        return Answer::Decided(match failed(error.map_or(cause, |error| target.redact(error)), verdict) {
            Verdict::Retry { cause, .. } => Verdict::Retry { cause, after },
            other => other,
        });
    }
    let refusal = match status.as_u16() {
        // The address, the credentials, the method or the protocol is wrong.
        300..=399 | 401 | 405 | 407 | 410 | 414 | 415 | 421 | 426 | 431 | 505 | 511
        // The receiver cannot take the event now, or a proxy cannot reach it.
        | 408 | 425 | 502 | 504 | 507 | 520..=530 => return Answer::Unavailable { cause, after },
        429 | 503 => return Answer::Overloaded { cause, after },
        400 | 413 | 422 => Refusal::Invalid,
        404 => Refusal::NotFound,
        _ => Refusal::Other,
    };
    let cause = error.map_or(cause, |error| format!("{} ({target} answered {status})", target.redact(error)));
    Answer::Failed { refusal, cause, after }
}

fn describe(target: &Target, status: StatusCode, body: &[u8]) -> String {
    let body = target.redact(&String::from_utf8_lossy(body));
    let printed = if body.is_empty() { String::new() } else { format!(": {}", shown(body.as_bytes())) };
    let hint = match status.as_u16() {
        300..=399 => "; redirects are not followed",
        401 => "; check the processor's --webhook-header and the node's secrets",
        410 => "; give the processor another --webhook, or delete it",
        _ => "",
    };
    format!("{target} answered {status}{printed}{hint}")
}

/// Returns the wait that the receiver asks for, in seconds or until a date, within bounds.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    // Some rate limiters send fractions of seconds.
    let wait = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds.clamp(0.0, RETRY_AFTER_MAX.as_secs_f64())).ok()?,
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).unwrap_or_default(),
    };
    Some(wait.clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(status: u16, retry_after: &str, body: &str) -> Answer {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, retry_after.parse().unwrap());
        let target = Target::new("http://r/", &["r".into()], |_| None).unwrap();
        read(&target, StatusCode::from_u16(status).unwrap(), &headers, body.as_bytes())
    }

    #[test]
    fn the_error_of_a_framework_does_not_change_what_a_status_means() {
        for body in ["", "<html>", r#"{"error":"Too Many Requests"}"#, r#"{"error":{"code":1}}"#] {
            let failure = |status| match of(status, "", body) {
                Answer::Unavailable { .. } | Answer::Overloaded { .. } => None,
                Answer::Failed { refusal, .. } => Some(refusal),
                other => panic!("{other:?}"),
            };
            assert_eq!([301, 307, 401, 405, 408, 410, 415, 429, 502, 503, 504, 522].map(failure), [None; 12]);
            assert_eq!([400, 413, 422].map(failure), [Some(Refusal::Invalid); 3]);
            assert_eq!([403, 409, 500].map(failure), [Some(Refusal::Other); 3]);
            assert_eq!(failure(404), Some(Refusal::NotFound));
        }
        let cause = r#"http://r/ answered 503 Service Unavailable: "try\nlater""#.into();
        assert_eq!(of(503, "", "try\nlater"), Answer::Overloaded { cause, after: None });
    }

    #[test]
    fn a_2xx_is_a_success_unless_it_clearly_reports_a_failure() {
        for body in [
            "",
            r#"{"ok":true,"error":""}"#,
            r#"{"ok":true,"error":"none"}"#,
            r#"{"success":true,"error":"none"}"#,
            r#"{"status":"success","error":"none"}"#,
            r#"{"error":" "}"#,
            r#"{"error":null}"#,
            r#"{"error":false}"#,
            r#"{"verdict":"skip"}"#,
            r#"["stored",null]"#,
        ] {
            assert_eq!(of(200, "", body), Answer::Decided(Verdict::Handled), "{body}");
        }
        for body in [
            r#"{"error":"no"}"#,
            r#"{"ok":false}"#,
            r#"{"error":"no","verdict":"set_aside"}"#,
            r#"{"ok":true,"emit":[{"type":"t"}]}"#,
            r#"{"ok":true,"emit":{"type":"t"}}"#,
            r#"{"ok":true,"timers":[{"key":"k"}]}"#,
        ] {
            assert!(matches!(of(200, "", body), Answer::Decided(Verdict::Retry { .. })), "{body}");
        }
    }

    #[test]
    fn a_verdict_overrides_the_status() {
        for status in [200, 400, 410, 503] {
            let with = |verdict| of(status, "", &format!(r#"{{"ok":true,"error":"no","verdict":"{verdict}"}}"#));
            assert_eq!(with("retry"), Answer::Decided(Verdict::retry("no")));
            assert_eq!(with("set-aside"), Answer::Decided(Verdict::SetAside { cause: "no".into() }));
            assert_eq!(with("skip"), Answer::Decided(Verdict::Skip { cause: "no".into() }));
        }
    }

    #[test]
    fn the_wait_that_a_receiver_asks_for_is_bounded() {
        let after = |text: &str| match of(429, text, r#"{"error":"Too Many Requests"}"#) {
            Answer::Overloaded { after, .. } => after.map(|after| after.as_secs()),
            other => panic!("{other:?}"),
        };
        assert_eq!(["7", "0", "2.5", "soon", "NaN"].map(after), [Some(7), Some(1), Some(2), None, None]);
        assert_eq!(after(&"9".repeat(30)), Some(3_600));
        assert_eq!(after("Fri, 31 Dec 1999 23:59:59 GMT"), Some(1));
        assert_eq!(after("Fri, 31 Dec 9999 23:59:59 GMT"), Some(3_600));
    }
}
