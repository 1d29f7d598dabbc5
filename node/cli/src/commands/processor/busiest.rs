//! `evener processor busiest`

use evener::{
    engine::{BusySequence, ask},
    error::ApiError,
};

use crate::commands::{
    Server,
    output::{count, maybe, table},
};

/// Lists the sequences that have the most of a processor's latest events.
pub(super) fn busiest(name: &str, server: &Server) -> Result<(), ApiError> {
    let sequences = server.get("count the events", ask::Busiest(name.to_owned()))?;
    server.format().show(&sequences, || text(name, &sequences))
}

fn text(name: &str, sequences: &[BusySequence]) -> String {
    if sequences.is_empty() {
        return format!("{name} has no events\n");
    }
    let rows = sequences.iter().map(|busy| {
        let called = busy.unnamed.as_ref().unwrap_or(&busy.sequence);
        [
            busy.component.as_ref().map_or_else(|| called.clone(), |component| format!("{called} of {component}")),
            maybe(busy.segment),
            count(busy.events),
            format!("{:.1} %", busy.share * 100.0),
        ]
    });
    table(["sequence", "segment", "latest events", "share"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_listed_with_their_share() {
        let busy = |name: &str, events, share| BusySequence {
            sequence: name.into(),
            unnamed: name.is_empty().then(|| "(no subject)".into()),
            component: None,
            segment: Some(3),
            events,
            share,
        };
        let shown = text("p", &[busy("a", 1_500, 0.75), busy("", 500, 0.25)]);
        assert!(shown.contains("a             3        1,500          75.0 %"), "{shown}");
        assert!(shown.contains("(no subject)") && text("p", &[]).contains("no events"));
    }
}
