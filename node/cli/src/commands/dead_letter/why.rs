//! `evener dead-letter why`: the causes of the failures of a processor, each once.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::Serialize;

use super::{all_sequences, called};
use crate::commands::{
    Server,
    output::{count, maybe, table, wrapped},
};
use evener::{engine::DeadLetter, error::ApiError};

/// The sequences whose causes differ at most in their numbers.
#[derive(Debug, Serialize)]
struct Cause {
    /// The cause of the first of them.
    cause: String,
    /// The beginning that the causes of all of them share, for `retry --cause`.
    common: String,
    /// The name of the first sequence.
    example: String,
    sequences: u64,
    /// How many of them wait for an operator.
    dead: u64,
    events: u64,
    last_failed_at: Option<String>,
}

/// Shows the causes.
pub(super) fn show(name: &str, server: &Server) -> Result<(), ApiError> {
    let causes = causes(&all_sequences(name, server)?);
    server.format().show(&causes, || text(name, &causes))
}

/// Groups sequences by their causes, the largest group first.
fn causes(set_aside: &[DeadLetter]) -> Vec<Cause> {
    let mut causes = BTreeMap::new();
    for aside in set_aside {
        let known = causes.entry(without_numbers(&aside.cause)).or_insert_with(|| {
            let (cause, example) = (aside.cause.clone(), called(aside));
            Cause { common: cause.clone(), cause, example, sequences: 0, dead: 0, events: 0, last_failed_at: None }
        });
        let same = known.common.chars().zip(aside.cause.chars()).take_while(|(a, b)| a == b);
        known.common = same.map(|(letter, _)| letter).collect();
        known.sequences += 1;
        known.dead += u64::from(aside.state == "dead");
        known.events += aside.count;
        let failed_at = aside.attempts.last().map(|attempt| attempt.failed_at.clone());
        known.last_failed_at = known.last_failed_at.take().max(failed_at);
    }
    let mut causes: Vec<Cause> = causes.into_values().collect();
    causes.sort_by_key(|cause| Reverse(cause.sequences));
    causes
}

/// Returns the words of a cause that have no digit: the others usually name an event or an entity.
fn without_numbers(cause: &str) -> Vec<&str> {
    cause.split_whitespace().filter(|word| !word.contains(|letter: char| letter.is_ascii_digit())).collect()
}

fn text(name: &str, causes: &[Cause]) -> String {
    if causes.is_empty() {
        return format!("{name} has set nothing aside\n");
    }
    let rows = causes.iter().map(|Cause { cause, common, example, sequences, dead, events, last_failed_at }| {
        let cause = if common == cause || common.is_empty() { cause.clone() } else { format!("{common}…") };
        let cause = cause.lines().next().unwrap_or_default().to_owned();
        [count(*sequences), count(*dead), count(*events), maybe(last_failed_at.as_deref()), example.clone(), cause]
    });
    let next = format!(
        "\nCauses that differ only in numbers count as one. After a fix, retry the sequences whose cause contains a \
         given text: evener dead-letter retry {name} --cause TEXT\n"
    );
    table(["sequences", "dead", "events", "last failure", "example", "cause"], rows) + &wrapped(&next)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn causes_that_differ_in_numbers_are_counted_together() {
        let all =
            [("a", "the database is down", "waiting"), ("b", "no account 17", "dead"), ("c", "no account 4f", "dead")];
        let all = all.map(|(sequence, cause, state)| {
            let aside = json!({"sequence": sequence, "state": state, "count": 3, "letters": [], "cause": cause});
            serde_json::from_value(aside).unwrap()
        });
        let found = causes(&all);
        let found: Vec<_> = found.iter().map(|it| (&it.common[..], it.sequences, it.dead, it.events)).collect();
        assert_eq!(found, [("no account ", 2, 2, 6), ("the database is down", 1, 0, 3)]);
    }
}
