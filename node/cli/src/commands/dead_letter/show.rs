//! `evener dead-letter show`: a sequence that is set aside, with its events and the cause of the failure.

use evener_core::common::{ContextId, Position};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{listed, take_up};
use crate::commands::{
    Format, Server, block_on,
    exact_json::ExactJson,
    output::{due, maybe, some, table, wrapped},
};
use evener::{
    client::{Client, Line},
    codes,
    engine::{Attempt, Consistency, DeadLetter, EditedPayload, Letter, Read, ask},
    error::ApiError,
};

/// The most events after the failing one in a table. `-o json` has a thousand.
const BEHIND_SHOWN_MAX: usize = 20;
/// The number of concurrent reads.
const AT_A_TIME: usize = 16;

/// Shows a sequence and its events.
pub(super) fn show(name: &str, sequence: &str, component: Option<&str>, server: &Server) -> Result<(), ApiError> {
    let client = server.client()?;
    let most = if server.format() == Format::Table { BEHIND_SHOWN_MAX + 1 } else { usize::MAX };
    let found = block_on(async {
        let aside = find(listed(&client, name, Some(sequence)).await?, name, sequence, component)?;
        let context = client.get(ask::Processor(name.to_owned())).await?.context();
        let dead_letters = aside.letters.iter().take(most);
        // An event that cannot be read is left out; the others are shown.
        let events =
            stream::iter(dead_letters).map(|dead_letter| event(&client, context, dead_letter)).buffered(AT_A_TIME);
        let events: Vec<Option<String>> = events.try_collect().await?;
        Ok((aside, events))
    });
    let (aside, events) = found.map_err(|error: ApiError| error.doing("failed to show what is set aside"))?;
    server.format().show(&whole(&aside, &events), || text(name, &aside, &events))
}

fn find(all: Vec<DeadLetter>, name: &str, sequence: &str, component: Option<&str>) -> Result<DeadLetter, ApiError> {
    let is_of =
        |aside: &DeadLetter| component.is_none_or(|name| aside.component.as_ref().is_some_and(|c| c.name == name));
    all.into_iter()
        .find(|aside| evener_core::events::conceal::is_same(&aside.sequence, sequence) && is_of(aside))
        .ok_or_else(|| {
            let message = format!("no sequence '{sequence}' of {name} is set aside");
            let hint =
                format!("`evener dead-letter list {name}` lists them; --sequence '' selects the one without a name");
            ApiError::new(&codes::UNKNOWN_SEQUENCE, message).hint(hint)
        })
}

/// Reads the event of a dead letter, as JSON.
async fn event(client: &Client, context: ContextId, dead_letter: &Letter) -> Result<Option<String>, ApiError> {
    let (from, to) = (Position(dead_letter.position), Some(Position(dead_letter.position + 1)));
    // A failed event has been applied, so a local read is sufficient.
    let consistency = Consistency::Local;
    let mut reading =
        client.read(Read { context, from, to, consistency, ..Read::default() }).erased(evener::Erased::Stubs);
    match reading.next().await? {
        Some(Line::Event(_, json)) => Ok(Some(json)),
        Some(Line::Snapshot(..) | Line::Progress { .. }) | None => Ok(None),
    }
}

/// Returns the sequence as JSON, each dead letter with its event.
fn whole(aside: &DeadLetter, events: &[Option<String>]) -> ExactJson {
    let mut all = ExactJson::of(aside);
    if let ExactJson::Object(fields) = &mut all
        && let Some(ExactJson::Array(dead_letters)) = fields.get_mut("letters")
    {
        for (dead_letter, event) in dead_letters.iter_mut().zip(events) {
            let ExactJson::Object(dead_letter) = dead_letter else { continue };
            let event = event.as_deref().and_then(|json| serde_json::from_str::<&RawValue>(json).ok());
            dead_letter.insert("event".into(), ExactJson::of(&event));
        }
    }
    all
}

#[derive(Deserialize)]
struct Shown<'a> {
    id: String,
    source: String,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    data_base64: Option<String>,
    #[serde(default)]
    data_erased: bool,
}

impl Shown<'_> {
    fn of(json: &Option<String>) -> Option<Shown<'_>> {
        serde_json::from_str(json.as_deref()?).ok()
    }

    fn data(&self) -> String {
        match (self.data, &self.data_base64) {
            (Some(json), _) => json.get().to_owned(),
            (None, Some(base64)) => format!("base64 {base64}"),
            (None, None) if self.data_erased => "erased".to_owned(),
            (None, None) => "none".to_owned(),
        }
    }
}

/// Formats the sequence and its events.
pub(super) fn text(name: &str, aside: &DeadLetter, events: &[Option<String>]) -> String {
    let called = aside.unnamed.clone().unwrap_or_else(|| format!("'{}'", aside.sequence));
    let called = match &aside.component {
        Some(component) => format!("{called} of the component {}", component.name),
        None => called,
    };
    let (first, waits) = (
        &aside.letters[0],
        match aside.state.as_str() {
            "dead" => "dead: waiting for an operator".to_owned(),
            _ => format!("retrying, next attempt {}", maybe(aside.retry_at.as_deref().map(due))),
        },
    );
    let lent = aside.lent_to.as_ref().map(|node| format!(", now by {node}")).unwrap_or_default();
    let mut text = format!("sequence {called} of {name}/{}: {waits}{lent}\n", maybe(aside.segment));
    text += &format!("cause: {}\n\n", aside.cause.trim_end());
    text += &format!("position {}: {}, tried {}", first.position, first.kind, some(first.attempts.into(), "time"));
    match events.first().and_then(Shown::of) {
        _ if first.kind.is_empty() => text += "; the log is read for this event before it is tried\n",
        Some(event) => {
            text += &format!("\nid {}, source {}\ndata: {}\n", event.id, event.source, event.data());
            if let Some(edited) = edited(first) {
                text += &format!("edited: {edited}\nhandlers receive the edited data\n");
            }
        }
        None => text += "; the server cannot read the event\n",
    }
    text = wrapped(&text);
    if !aside.attempts.is_empty() {
        text += &attempts(&aside.attempts);
    }
    if aside.letters.len() > 1 {
        text += &behind(aside.count - 1, &aside.letters[1..], &events[1..]);
    }
    text + &wrapped(&format!("\n{}\n", take_up(name)))
}

/// Returns the payload that an operator gave the event.
fn edited(dead_letter: &Letter) -> Option<String> {
    let EditedPayload { data, data_base64 } = dead_letter.edited.as_ref()?;
    let data = data.as_ref().map(|json| json.text().to_owned());
    data.or_else(|| data_base64.as_ref().map(|base64| format!("base64 {base64}")))
}

/// Formats the attempts at the failing event, each with the first line of its cause.
fn attempts(attempts: &[Attempt]) -> String {
    let rows = attempts.iter().map(|attempt| {
        let cause = attempt.cause.trim().lines().next().unwrap_or_default();
        let excuse = attempt.excuse.as_ref().map(|why| format!(" (not counted: {why})")).unwrap_or_default();
        [format!("{}{excuse}", attempt.number), attempt.failed_at.clone(), attempt.node.clone(), cause.to_owned()]
    });
    format!("\nlatest attempts:\n{}", table(["attempt", "failed at", "node", "cause"], rows))
}

/// Formats the events that wait behind the failing one.
fn behind(count: u64, dead_letters: &[Letter], events: &[Option<String>]) -> String {
    let rows = dead_letters.iter().zip(events).map(|(dead_letter, event)| {
        let (id, data) = Shown::of(event).map_or_else(Default::default, |event| (event.id.clone(), event.data()));
        let data = edited(dead_letter).map_or_else(|| data.clone(), |edited| format!("{data}, edited: {edited}"));
        [dead_letter.position.to_string(), dead_letter.kind.clone(), id, data]
    });
    let all = some(count, "event");
    let more = match dead_letters.len() - events.len() {
        _ if count > dead_letters.len() as u64 => ", only the first are shown; -o json lists a thousand",
        0 => "",
        _ => ", only the first are shown; -o json lists all",
    };
    format!("\nbehind it: {all}{more}\n{}", table(["position", "type", "id", "data"], rows))
}

#[cfg(test)]
mod tests {
    use evener::internal::json_text::JsonText;

    use super::*;

    fn attempt(number: u32, node: &str) -> Attempt {
        let (failed_at, cause) = (format!("2026-01-31T08:00:0{number}Z"), format!("KeyError: 'total'\n{number}"));
        Attempt { number, failed_at, node: node.into(), cause, excuse: None }
    }

    fn aside(positions: std::ops::Range<u64>) -> DeadLetter {
        let dead_letter = |position| {
            let (kind, attempts) = ("order.placed.v1".to_owned(), u32::from(position == 3));
            Letter { position, kind, attempts, edited: None }
        };
        DeadLetter {
            sequence: String::new(),
            unnamed: Some("(no subject)".into()),
            state: "dead".into(),
            count: positions.end - positions.start,
            letters: positions.map(dead_letter).collect(),
            cause: "Traceback:\n  File handler.py, line 12\nKeyError: 'total'".into(),
            attempts: vec![attempt(1, "n1"), attempt(2, "n3")],
            retry_at: None,
            lent_to: None,
            segment: Some(5),
            component: None,
        }
    }

    fn event(position: u64) -> Option<String> {
        Some(format!(
            r#"{{"id":"e{position}","source":"/shop","data":{{"b":1, "a":{position}}},"position":{position}}}"#
        ))
    }

    #[test]
    fn a_failing_sequence_is_shown_with_its_events_and_its_cause() {
        let events: Vec<_> = (3..6).map(event).collect();
        let shown = text("totals", &aside(3..6), &events);
        for part in [
            "sequence (no subject) of totals/5: dead: waiting for an operator",
            "cause: Traceback:\n  File handler.py, line 12\nKeyError: 'total'\n",
            "position 3: order.placed.v1, tried 1 time\nid e3, source /shop\ndata: {\"b\":1, \"a\":3}\n",
            "latest attempts:\n",
            "2        2026-01-31T08:00:02Z  n3    KeyError: 'total'\n",
            "behind it: 2 events\n",
            "5         order.placed.v1  e5  {\"b\":1, \"a\":5}\n",
        ] {
            assert!(shown.contains(part), "{part} is missing in:\n{shown}");
        }
        let json = serde_json::json!(whole(&aside(3..6), &events));
        assert_eq!((&json["sequence"], &json["letters"][2]["event"]["data"]["a"]), (&"".into(), &5.into()));
    }

    #[test]
    fn an_edited_event_is_shown_with_both_payloads() {
        let events: Vec<_> = (3..5).map(event).collect();
        let mut aside = aside(3..5);
        let data = JsonText::of(br#"{"a": 4.50}"#);
        for dead_letter in &mut aside.letters {
            dead_letter.edited = Some(EditedPayload { data: data.clone(), data_base64: None });
        }
        let shown = text("totals", &aside, &events);
        let first = "data: {\"b\":1, \"a\":3}\nedited: {\"a\": 4.50}\nhandlers receive the edited data\n";
        assert!(shown.contains(first), "{shown}");
        assert!(shown.contains("{\"b\":1, \"a\":4}, edited: {\"a\": 4.50}\n"), "{shown}");
        assert_eq!(serde_json::json!(whole(&aside, &events))["letters"][1]["edited"]["data"]["a"], 4.5);
    }

    #[test]
    fn an_unreadable_event_hides_nothing_else() {
        let shown = text("totals", &aside(3..4), &[None]);
        assert!(
            shown.contains("cannot read the event") && shown.contains("KeyError") && !shown.contains("behind"),
            "{shown}"
        );
        let more = text("totals", &aside(3..90), &[event(3), event(4)]);
        assert!(more.contains("behind it: 86 events, only the first are shown; -o json lists all"), "{more}");
    }

    #[test]
    fn an_unknown_sequence_gets_a_hint_for_the_one_without_a_name() {
        let error = find(vec![aside(3..4)], "totals", "(no subject)", None).unwrap_err();
        assert!(error.is(&codes::UNKNOWN_SEQUENCE) && error.hint.contains("--sequence ''"), "{error:?}");
        assert!(find(vec![aside(3..4)], "totals", "", None).is_ok());
    }
}
