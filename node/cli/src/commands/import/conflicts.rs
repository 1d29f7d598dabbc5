//! Finds the events of a refused append that the log has already.

use std::collections::BTreeMap;

use evener_core::events::Event;

use super::entry::{Entry, Fingerprint};
use evener::{
    ContextId, Erased, Position,
    client::Client,
    codes,
    engine::Read,
    error::{ApiError, StoredId},
};

/// The numbers of events that need not be sent again.
#[derive(Default)]
pub(super) struct LeftOut {
    pub already: u64,
    pub erased: u64,
}

/// Changes a batch that was refused with this error, so that sending it again gets further.
///
/// # Errors
///
/// The refusal, if no change helps.
pub(super) async fn resolve(
    client: &Client,
    context: ContextId,
    batch: &mut Vec<Entry>,
    error: ApiError,
) -> Result<LeftOut, ApiError> {
    if error.is(&codes::OTHER_CONTENT) {
        return compare(client, context, batch, error).await;
    }
    if !error.is(&codes::PARTLY_STORED) && !error.is(&codes::ONLY_STUBS) {
        return Err(error);
    }
    let conflict = error.conflict.clone().unwrap_or_default();
    let (ids, before) = (Ids::new(&conflict.stored), batch.len());
    batch.retain(|entry| ids.position(&entry.event).is_none());
    match (before - batch.len()) as u64 {
        0 => Err(error),
        erased if error.is(&codes::ONLY_STUBS) => Ok(LeftOut { already: 0, erased }),
        already => Ok(LeftOut { already, erased: 0 }),
    }
}

/// Leaves out the events that differ from the stored ones only in how they are written.
async fn compare(
    client: &Client,
    context: ContextId,
    batch: &mut Vec<Entry>,
    error: ApiError,
) -> Result<LeftOut, ApiError> {
    let conflict = error.conflict.clone().unwrap_or_default();
    let ids = Ids::new(&conflict.other);
    if use_plain_data(batch, &ids) {
        return Ok(LeftOut::default());
    }
    let is_row = batch.iter().any(|entry| entry.is_row);
    let positions = conflict.other.iter().map(|stored| stored.position).collect();
    let stored = match fingerprints(client, context, positions, is_row).await {
        Ok(stored) => stored,
        Err(failure) if failure.may_repeat() => return Err(failure),
        Err(failure) => {
            return Err(error.hint(format!(
                "keep the id: the stored event may differ only in white space, but it cannot be read ({failure}); \
                 import the file again with a token that has the roles append and read"
            )));
        }
    };
    let (mut left_out, before) = (LeftOut::default(), batch.len());
    batch.retain(|entry| {
        let stored = ids.position(&entry.event).and_then(|position| stored.get(&position));
        match stored.filter(|stored| stored.matches(Fingerprint::of(&entry.event, is_row))) {
            Some(stored) if stored.is_stub() && !entry.event.is_erased() => left_out.erased += 1,
            Some(_) => left_out.already += 1,
            None => return true,
        }
        false
    });
    if batch.len() < before {
        return Ok(left_out);
    }
    let position = conflict.position.unwrap_or_default();
    if batch.iter().all(|entry| entry.is_unescaped) {
        return Err(error.hint(format!(
            "compare the line with `evener read --from {position} --limit 1` in this context; if an earlier import \
             has stored its escapes as text, import into a new context, or add --escapes none to continue that way"
        )));
    }
    Err(error.hint(format!(
        "compare the line with `evener read --from {position} --limit 1` in this context; if it is the same event, \
         keep its id, or it would be stored twice: remove the line, or import into a new context; only a different \
         event needs another id"
    )))
}

/// Gives the rows with these ids the data of their plain form, and returns whether any has changed. The ids are taken,
/// so the log only compares that data, which needs no right to read.
fn use_plain_data(batch: &mut [Entry], ids: &Ids<'_>) -> bool {
    let mut has_changed = false;
    for entry in batch.iter_mut().filter(|entry| ids.position(&entry.event).is_some()) {
        if let Some(data) = entry.plain_data.take() {
            (entry.event.data, has_changed) = (data, true);
        }
    }
    has_changed
}

/// Reads the events at these positions, with one request for each run of consecutive positions.
async fn fingerprints(
    client: &Client,
    context: ContextId,
    mut positions: Vec<u64>,
    is_row: bool,
) -> Result<BTreeMap<u64, Fingerprint>, ApiError> {
    positions.sort_unstable();
    let mut found = BTreeMap::new();
    for run in positions.chunk_by(|one, next| *one + 1 == *next) {
        let (from, to) = (Position(run[0]), Position(run[0] + run.len() as u64));
        let mut reading = client.read(Read { context, from, to: Some(to), ..Read::default() }).erased(Erased::Stubs);
        while let Some(page) = reading.page().await? {
            for stored in page.unpack()?.events {
                found.insert(stored.position.0, Fingerprint::of(&stored.event, is_row));
            }
        }
    }
    Ok(found)
}

/// The ids that a refusal lists, by their text in the file.
struct Ids<'a>(BTreeMap<String, Vec<&'a StoredId>>);

impl<'a> Ids<'a> {
    fn new(listed: &'a [StoredId]) -> Self {
        let mut ids = BTreeMap::<String, Vec<&StoredId>>::new();
        for stored in listed {
            ids.entry(stored.given.clone().unwrap_or_else(|| stored.id.to_string())).or_default().push(stored);
        }
        Self(ids)
    }

    /// Returns the position at which the log has the id of an event.
    fn position(&self, event: &Event) -> Option<u64> {
        let same_id = self.0.get(event.given_id.as_ref()?)?;
        same_id.iter().find(|stored| stored.is(event)).map(|stored| stored.position)
    }
}
