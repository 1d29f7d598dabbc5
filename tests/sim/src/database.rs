//! A model of a user's database with the tables of `Checkpoint`. Requests take time and may fail, their answers may be
//! lost, and a commit may arrive long after its sender has given up or was killed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener::internal::checkpoint::{AnyTransaction, Cause, ClaimRule, CommitError, Store, Tables};
use evener_core::{
    common::Position,
    effects::checkpoint::{Changes, Record, Row, Save},
    segment::Segment,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{sim_rng::SimRng, trace::Trace};
use crate::oracle::effects::Commit;

/// One in this many requests has a fault.
const FAULT_ONE_IN: u64 = 30;
/// The longest delay of a commit: longer than a session's lease.
const LATE_MAX: Duration = Duration::from_secs(8);

/// An open transaction: the effects of its handler.
pub type Transaction = Arc<Mutex<Vec<Commit>>>;

/// The database of one processor. Clones refer to the same database.
#[derive(Clone)]
pub struct Database {
    content: Arc<Mutex<Content>>,
    /// The source of faults; `None` once they have ended.
    faults: Arc<Mutex<Option<SimRng>>>,
    /// The time that a claim takes in addition.
    pub(super) claim_delay: Arc<Mutex<Duration>>,
    trace: Trace,
}

/// All that a database has at one moment.
#[derive(Clone, Default)]
pub struct Content {
    rows: BTreeMap<Segment, Row>,
    /// Whether each event that was passed over is handled, by its position and hash.
    records: BTreeMap<(Position, u32), bool>,
    commits: Vec<Commit>,
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// It does not arrive.
    Lost,
    /// It is rolled back because of another transaction.
    Conflict,
    /// It is carried out, and its answer is lost.
    AnswerLost,
    /// It arrives after this time, while its sender waits.
    Slow(Duration),
    /// It arrives after this time, and its sender gives up at once.
    Late(Duration),
}

impl Database {
    /// Creates an empty database.
    #[must_use]
    pub fn new(rng: SimRng, trace: &Trace) -> Self {
        Self {
            content: Arc::default(),
            faults: Arc::new(Mutex::new(Some(rng))),
            claim_delay: Arc::default(),
            trace: trace.clone(),
        }
    }

    /// Ends its faults.
    pub fn end_faults(&self) {
        *self.faults.lock() = None;
    }

    /// Returns everything that it has committed, in order.
    #[must_use]
    pub fn commits(&self) -> Vec<Commit> {
        self.content.lock().commits.clone()
    }

    /// Returns a copy, as a standby or a backup has it.
    #[must_use]
    pub fn copy(&self) -> Content {
        self.content.lock().clone()
    }

    /// Continues from a copy. Requests that are on their way arrive there.
    pub fn fail_over(&self, copy: Content) {
        let kept = copy.commits.len();
        let lost = std::mem::replace(&mut *self.content.lock(), copy).commits.len() - kept;
        self.trace.record(format_args!("the database fails over, and loses {lost} commits"));
    }

    fn next_fault(&self) -> Fault {
        let mut faults = self.faults.lock();
        let Some(rng) = faults.as_mut() else { return Fault::None };
        if !rng.once_in(FAULT_ONE_IN) {
            return Fault::None;
        }
        let most = rng.pick(&[Duration::from_millis(20), Duration::from_millis(500), LATE_MAX]);
        let delay = rng.time(Duration::ZERO, most);
        rng.pick(&[Fault::Lost, Fault::Conflict, Fault::AnswerLost, Fault::Slow(delay), Fault::Late(delay)])
    }
}

impl Tables for Database {
    fn claim<'a>(&'a self, _: &'a str, segment: Segment, rule: ClaimRule<'a>) -> BoxFuture<'a, Result<(), Cause>> {
        Box::pin(async move {
            let (fault, delay) = (self.next_fault(), *self.claim_delay.lock());
            match fault {
                Fault::Lost | Fault::Conflict | Fault::Late(_) => return Err("the connection is lost".into()),
                Fault::Slow(delay) => sleep(delay).await,
                Fault::None | Fault::AnswerLost => sleep(delay + Duration::from_millis(1)).await,
            }
            let mut content = self.content.lock();
            let (rows, records) = content.of_segment(segment);
            let changes = rule(&rows, &records)?;
            self.trace.record(format_args!("the database takes a claim of {segment:?}: {changes:?}, {fault:?}"));
            let latest = rows.iter().map(|row| row.epoch).max();
            let is_former = |row: &Row| segment.holds(u64::from(row.part.id)) && Some(row.epoch) < latest;
            assert!(!changes.inserted.iter().any(is_former), "P4: a former owner takes rows of epoch {latest:?}");
            content.change(changes);
            if fault == Fault::AnswerLost { Err("the answer is lost".into()) } else { Ok(()) }
        })
    }
}

impl Store for Database {
    fn begin(&self) -> BoxFuture<'_, Result<AnyTransaction, Cause>> {
        Box::pin(async { Ok(Box::new(Transaction::default()) as AnyTransaction) })
    }

    fn commit<'a>(
        &'a self,
        transaction: AnyTransaction,
        _: &'a str,
        save: &'a Save,
    ) -> BoxFuture<'a, Result<(), CommitError>> {
        let effects = transaction.downcast::<Transaction>().expect("this database began it").lock().clone();
        let (database, save, fault) = (self.clone(), save.clone(), self.next_fault());
        // In a task of its own: a request that was sent arrives even if its sender is killed.
        let committed = tokio::spawn(async move {
            match fault {
                Fault::Lost | Fault::Conflict => return false,
                Fault::Slow(delay) | Fault::Late(delay) => sleep(delay).await,
                Fault::None | Fault::AnswerLost => sleep(Duration::from_millis(1)).await,
            }
            let is_committed = database.content.lock().commit(&save, &effects);
            database
                .trace
                .record(format_args!("the database commits {effects:?}, {save:?}, {fault:?}: {is_committed}"));
            is_committed
        });
        Box::pin(async move {
            let unknown = || Err(CommitError::Unknown("the connection is lost".into()));
            if matches!(fault, Fault::Late(_)) {
                return unknown();
            }
            match (committed.await.expect("a commit does not panic"), fault) {
                (_, Fault::Lost | Fault::AnswerLost) => unknown(),
                (_, Fault::Conflict) => Err(CommitError::Failed("deadlock detected".into())),
                (true, _) => Ok(()),
                (false, _) => Err(CommitError::Fenced),
            }
        })
    }

    fn roll_back(&self, _: AnyTransaction) -> BoxFuture<'_, ()> {
        // Its effects exist in the transaction only.
        Box::pin(async {})
    }
}

impl Content {
    /// Returns the rows that share events with a segment, and the records of its events.
    pub(super) fn of_segment(&self, segment: Segment) -> (Vec<Row>, Vec<Record>) {
        let rows = self.rows.values().filter(|row| row.part.id & segment.mask == segment.id & row.part.mask);
        let records = self.records.iter().map(|(&(position, hash), &handled)| Record { position, hash, handled });
        (rows.copied().collect(), records.filter(|record| segment.holds(u64::from(record.hash))).collect())
    }

    fn change(&mut self, Changes { removed, inserted, settled, passed_over }: Changes) {
        self.rows.retain(|part, _| !removed.contains(part));
        for row in inserted {
            assert_eq!(self.rows.insert(row.part, row), None, "a part is the primary key of its row");
            self.commits.push(Commit::Claim(row.part, row.epoch));
        }
        for Record { position, hash, .. } in settled {
            self.records.remove(&(position, hash));
        }
        for Record { position, hash, .. } in passed_over {
            self.records.entry((position, hash)).or_insert(false);
        }
    }

    /// Writes progress and effects under the conditions of the SQL statements; returns whether these hold.
    fn commit(&mut self, save: &Save, effects: &[Commit]) -> bool {
        let (mut rows, mut records) = (self.rows.clone(), self.records.clone());
        for (part, change) in &save.parts {
            let own = rows.get_mut(part).filter(|row| (row.cluster, row.epoch) == (save.cluster, save.epoch));
            match (own, change) {
                (Some(row), Some(change)) if row.next == change.from => row.next = change.to,
                (Some(_), None) => {}
                _ => return false,
            }
        }
        records.retain(|(position, _), _| save.replayed_from.is_none_or(|from| *position < from));
        for Record { position, hash, handled } in &save.records {
            let is_handled = records.entry((*position, *hash)).or_insert(false);
            if *handled && std::mem::replace(is_handled, true) {
                return false;
            }
        }
        if save.parts.is_empty() {
            return false;
        }
        (self.rows, self.records) = (rows, records);
        // The hook of a replay would undo the effects in this transaction.
        self.commits.extend(save.replayed_from.map(Commit::Replay).iter().chain(effects));
        true
    }
}
