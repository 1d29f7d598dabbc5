//! The databases of both versions of the processor `ledger`, and the checks of their entries.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use sqlx::SqlitePool;

use super::assert_once_in_order;

/// The databases, with the observations that their entries must agree with.
pub(super) struct Ledger {
    /// The URL of each version's database.
    pub urls: [String; 2],
    /// The progress before each change.
    pub progress: Vec<Progress>,
    /// The resets that took effect.
    pub resets: Vec<Reset>,
}

/// The progress that the log had recorded at one moment.
pub(super) struct Progress {
    /// The position before which all events of an account were handled.
    pub handled: BTreeMap<String, u64>,
    /// The number of entries of each version a moment later.
    pub entries: [usize; 2],
}

/// A reset of one version.
pub(super) struct Reset {
    pub version: u32,
    pub from: u64,
    /// The number of entries of each version a moment earlier.
    pub entries: [usize; 2],
}

/// The effect of one delivery.
#[derive(Debug)]
struct Entry {
    account: String,
    position: u64,
    amount: u64,
    epoch: u64,
    /// The node, unless the sequence was lent to it.
    owner: Option<u32>,
    attempt: Option<u32>,
    replaying: bool,
    cleared: bool,
}

impl Ledger {
    pub(super) fn new(folder: &Path) -> Self {
        let urls = ["ledger.db", "ledger-2.db"].map(|name| format!("sqlite:{}?mode=rwc", folder.join(name).display()));
        Self { urls, progress: Vec::new(), resets: Vec::new() }
    }

    /// Returns the number of entries of each version. None is ever deleted.
    pub(super) async fn entries(&self) -> [usize; 2] {
        let mut counts = [0; 2];
        for (count, url) in counts.iter_mut().zip(&self.urls) {
            let pool = SqlitePool::connect(url).await.unwrap();
            let last = sqlx::query_scalar::<_, u32>("SELECT COALESCE(MAX(rowid), 0) FROM entries");
            *count = last.fetch_one(&pool).await.unwrap() as usize;
        }
        counts
    }

    /// Checks both databases, after both versions have handled this many events.
    pub(super) async fn assert_exact(&self, events: u64, in_batches: bool) {
        let mut new = BTreeSet::new();
        for (index, url) in self.urls.iter().enumerate() {
            let pool = SqlitePool::connect(url).await.unwrap();
            let entries = read_entries(&pool).await;
            describe(index, &entries);
            assert_fenced(&entries);
            assert_accounts(&pool, &entries, events).await;
            assert_new_once(&pool, &entries, in_batches).await;
            self.assert_replayed(index, &entries);
            self.assert_marked(index, &entries);
            new.extend(entries.iter().filter(|entry| !entry.replaying).map(|entry| entry.amount));
        }
        assert_eq!((0..events).find(|number| !new.contains(number)), None, "an event was only handled as a replay");
    }

    /// Checks that each reset cleared the entries from its position on: exact accounts then need a complete replay.
    fn assert_replayed(&self, index: usize, entries: &[Entry]) {
        for reset in self.resets.iter().filter(|reset| reset.version as usize == index + 1) {
            let kept = entries[..reset.entries[index]].iter().find(|it| it.position >= reset.from && !it.cleared);
            assert!(kept.is_none(), "the reset to {} did not replay {kept:?}", reset.from);
        }
    }

    /// Checks that an event is a replay once the log has recorded it as handled.
    fn assert_marked(&self, index: usize, entries: &[Entry]) {
        for progress in &self.progress {
            let mut new = entries[progress.entries[index]..].iter().filter(|entry| !entry.replaying);
            let again = new.find(|entry| entry.position < progress.handled[&entry.account]);
            assert!(again.is_none(), "a replay is not marked: {again:?}");
        }
    }
}

/// Returns all entries in the order in which they were written.
async fn read_entries(pool: &SqlitePool) -> Vec<Entry> {
    let all = "SELECT account, position, amount, epoch, IIF(lent, NULL, node), attempt, replaying, cleared
        FROM entries ORDER BY rowid";
    let entry = |(account, position, amount, epoch, owner, attempt, replaying, cleared)| Entry {
        account,
        position,
        amount,
        epoch,
        owner,
        attempt,
        replaying,
        cleared,
    };
    sqlx::query_as(all).fetch_all(pool).await.unwrap().into_iter().map(entry).collect()
}

fn describe(index: usize, entries: &[Entry]) {
    let count = |is: fn(&Entry) -> bool| entries.iter().filter(|entry| is(entry)).count();
    let (replays, cleared) = (count(|entry| entry.replaying), count(|entry| entry.cleared));
    let (version, all, retried) = (index + 1, entries.len(), count(|entry| entry.attempt > Some(1)));
    eprintln!("version {version}: {all} entries, {replays} replays, {cleared} cleared, {retried} retried");
}

/// Checks that the epochs of an account never decrease, and that each has one owner.
fn assert_fenced(entries: &[Entry]) {
    let (mut epochs, mut owners) = (BTreeMap::new(), BTreeMap::new());
    for entry in entries {
        let before = epochs.insert(&entry.account, entry.epoch).unwrap_or_default();
        assert!(before <= entry.epoch, "{entry:?} was written after epoch {before}");
        if let Some(owner) = entry.owner {
            assert_eq!(*owners.entry(entry.epoch).or_insert(owner), owner, "the epoch has two owners: {entry:?}");
        }
    }
}

/// Checks that no event took effect as new twice, and that the handler without replays received exactly the new ones.
async fn assert_new_once(pool: &SqlitePool, entries: &[Entry], in_batches: bool) {
    let mut new = BTreeSet::new();
    for entry in entries.iter().filter(|entry| !entry.replaying) {
        assert!(new.insert(entry.amount), "an event took effect as new again: {entry:?}");
    }
    let notices = sqlx::query_scalar::<_, u64>("SELECT amount FROM notices ORDER BY amount");
    assert!(in_batches || new.into_iter().eq(notices.fetch_all(pool).await.unwrap()), "the notices differ");
}

async fn assert_accounts(pool: &SqlitePool, entries: &[Entry], events: u64) {
    let mut accounts = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|entry| !entry.cleared) {
        accounts.entry(entry.account.clone()).or_default().push(entry.amount);
    }
    assert_once_in_order(&accounts, "s", events);
    let totals = sqlx::query_as::<_, (String, u64)>("SELECT name, total FROM accounts ORDER BY name");
    let sums = accounts.into_iter().map(|(name, amounts)| (name, amounts.iter().sum::<u64>()));
    assert_eq!(totals.fetch_all(pool).await.unwrap(), sums.collect::<Vec<_>>());
}
