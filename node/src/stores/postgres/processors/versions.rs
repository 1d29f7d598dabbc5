//! The versions of a processor as rows: each is a processor of its own, as [`evener_core::version`] describes them.

use evener_core::{
    criteria::Criteria,
    id::{Epoch, Generation, LogIndex, ProcessorId},
    letter::{Loan, SequenceKey},
    processor::{Definition, Handler, OnError, Processor, Start},
    replay::PendingResets,
    sequence::Sequencing,
    state::State,
    time::Timestamp,
    version::{Promotion, Role, split},
};
use serde::{Deserialize, Serialize};
use sqlx::{Error, PgConnection};

use super::rows;
use crate::stores::postgres::connection::{column, number};

/// The columns of a version.
type Columns = (String, i64, i64, i64, bool, i64, bool, Option<String>, Option<String>, Option<String>, Option<String>);

/// What waits for running handlers, as JSON. While anything does, it is the `replay` of a row `NAME/draining`, which
/// earlier releases ignore. A new column would need privileges that existing roles lack.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Draining {
    resets: Option<PendingResets>,
    recalled: Vec<(SequenceKey, Loan)>,
    /// That of the processor. If a program of an earlier release has reset it since, these resets are outdated.
    generation: u64,
}

impl Draining {
    fn of(state: &State, id: ProcessorId) -> Option<Self> {
        let (processor, resets) = (state.processors.get(&id)?, state.resets.get(&id).cloned());
        let recalled: Vec<_> = processor.recalled.clone().into_iter().collect();
        (resets.is_some() || !recalled.is_empty()).then_some(Self {
            resets,
            recalled,
            generation: processor.generation.0,
        })
    }
}

/// Returns the number of a processor in the state: that of its version.
pub(super) fn id_of(name: &str) -> ProcessorId {
    ProcessorId(split(name).1)
}

/// Reads all versions of a processor that exist. `own` is the definition of this program's version; those of the others
/// are known to the programs that run them.
pub(super) async fn read(connection: &mut PgConnection, own: &Definition, state: &mut State) -> Result<(), Error> {
    let rows = sqlx::query_as::<_, Columns>(
        "SELECT name, fingerprint, changed, skipped, paused, resets, replaces_rows, replay::text, role::text,
            promotion::text, (SELECT replay::text FROM evener_processors WHERE name = own.name || '/draining')
            FROM evener_processors AS own WHERE family = $1 AND fingerprint IS NOT NULL",
    );
    for row in rows.bind(split(&own.name).0).fetch_all(&mut *connection).await? {
        let (name, fingerprint, changed, skipped, paused, resets, replaces_rows, replay, role, promotion, draining) =
            row;
        let segments = rows::segments(connection, &name).await?;
        if segments.is_empty() {
            continue;
        }
        let (id, set_aside) = (id_of(&name), rows::set_aside(connection, &name).await?);
        let Draining { resets: pending, mut recalled, generation } = rows::parse(draining)?.unwrap_or_default();
        // A program of an earlier release leaves them behind if it ends the borrower's session.
        recalled.retain(|(_, loan)| state.sessions.contains_key(&loan.node));
        state.resets.extend(pending.filter(|_| generation == number(resets)).map(|pending| (id, pending)));
        let processor = Processor {
            id,
            definition: if name == own.name { own.clone() } else { other(&name, own) },
            fingerprint: number(fingerprint),
            version: rows::VERSION,
            role: rows::parse::<Role>(role)?.unwrap_or_default(),
            generation: Generation(number(resets)),
            paused,
            rate: None,
            scale: None,
            replay: replay.as_deref().map(rows::replay).transpose()?,
            created: Timestamp(0),
            created_epoch: Epoch(0),
            replaces_rows,
            changed: LogIndex(number(changed)),
            letters: set_aside.values().map(|aside| aside.letters.len() as u64).sum(),
            unlisted: 0,
            segments,
            set_aside,
            recalled: recalled.into_iter().collect(),
            skipped: number(skipped),
        };
        state.promotions.extend(rows::parse::<Promotion>(promotion)?.map(|promotion| (id, promotion)));
        state.names.insert(name, id);
        state.processors.insert(id, processor);
    }
    Ok(())
}

/// Returns a definition of another version, as far as its programs do not need it.
fn other(name: &str, own: &Definition) -> Definition {
    Definition {
        name: name.into(),
        context: own.context,
        handler: Handler::Embedded,
        concurrency: 1,
        segments: 1,
        start: Start::Beginning,
        criteria: Criteria::ANY,
        sequencing: Sequencing::default(),
        on_error: OnError::default(),
        backoff: own.backoff,
    }
}

/// Writes what differs between two states of a version; returns whether anything does.
pub(super) async fn save(
    connection: &mut PgConnection,
    before: &State,
    after: &State,
    id: ProcessorId,
) -> Result<bool, Error> {
    let Some(processor) = after.processors.get(&id) else { return Ok(false) };
    let known = before.processors.get(&id);
    let has_changed = rows::save(connection, known, processor).await?;
    let (promotion, draining) = (after.promotions.get(&id), Draining::of(after, id));
    if known.is_some_and(|known| is_same(known, processor))
        && before.promotions.get(&id) == promotion
        && Draining::of(before, id) == draining
    {
        return Ok(has_changed);
    }
    // A deleted processor of this name may have left the row behind.
    if known.is_none() || Draining::of(before, id) != draining {
        let name = format!("{}/draining", processor.definition.name);
        sqlx::query("DELETE FROM evener_processors WHERE name = $1").bind(&name).execute(&mut *connection).await?;
        if let Some(draining) = &draining {
            let insert = sqlx::query("INSERT INTO evener_processors (name, family, replay) VALUES ($1, $1, $2::json)");
            insert.bind(&name).bind(rows::json(draining)?).execute(&mut *connection).await?;
        }
    }
    let saved = sqlx::query(
        "UPDATE evener_processors SET changed = $2, skipped = $3, paused = $4, resets = $5, replaces_rows = $6,
            replay = $7::json, role = $8::json, promotion = $9::json WHERE name = $1",
    );
    saved
        .bind(&processor.definition.name)
        .bind(column(processor.changed.0))
        .bind(column(processor.skipped))
        .bind(processor.paused)
        .bind(column(processor.generation.0))
        .bind(processor.replaces_rows)
        .bind(processor.replay.as_ref().map(rows::replay_json).transpose()?)
        .bind(rows::json(&processor.role)?)
        .bind(promotion.map(rows::json).transpose()?)
        .execute(connection)
        .await?;
    Ok(true)
}

/// Returns whether two states of a version have the same row.
fn is_same(one: &Processor, other: &Processor) -> bool {
    let of = |processor: &Processor| {
        let Processor { changed, skipped, paused, generation, replaces_rows, role, .. } = *processor;
        (changed, skipped, paused, generation, replaces_rows, role)
    };
    of(one) == of(other) && one.replay == other.replay
}
