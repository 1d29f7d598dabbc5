//! The tables of a processor as a log: each transaction applies commands to the state that the tables have, by the
//! rules of [`evener_core::state`], and writes what has changed. The lock on the row of the processor puts all
//! transactions in one order, so a command of a former owner is always refused. All versions of a processor are one
//! state, since they follow and replace each other.

use std::sync::Arc;

use evener_core::{
    command::{Change as OperatorsChange, Command, Entry, Operate, Outcome},
    common::{ClusterId, FeatureLevel, Limits, LogIndex, Position, ProcessorId, SessionId},
    events::tail::Tail,
    processor::{
        Definition,
        version::{Role, split},
    },
    state::{Context, IssuedIds, State},
};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    codes,
    error::ApiError,
    model::promotion::Promotion,
    stores::database::{
        backend::{Access, Changes, Database, Header, Transaction},
        page, rows,
        versions::{self, VersionChanges},
    },
};

/// A head beyond all positions: a program only reports events that it has read.
pub(super) const BEYOND: Position = Position(u64::MAX >> 1);

/// The limits on what is set aside, at which segments stall. All events of a sequence are in one row, which is written
/// with each of them.
pub(super) const LIMITS: Limits = Limits { letters_max: 4_096, all_letters_max: 65_536, ..Limits::SMALL };

/// The state after a number of transactions.
#[derive(Clone, Debug)]
pub(super) struct Known {
    pub index: LogIndex,
    /// Drawn for the last of them.
    pub stamp: i64,
    pub state: Arc<State>,
}

/// The tables of one processor.
pub(super) struct Table {
    pub database: Arc<dyn Database>,
    cluster: ClusterId,
    /// The definition with which this program runs the processor.
    pub definition: Definition,
    /// The number of the processor in the state.
    pub id: ProcessorId,
    /// The events that handlers of this program emitted in a replay and that were dropped.
    pub emits_dropped: Counter,
    /// The latest state that this program has seen.
    known: watch::Sender<Known>,
}

/// A transaction that has locked the processor.
pub(super) struct Change<'t> {
    pub table: &'t Table,
    pub transaction: Box<dyn Transaction>,
    /// The state that the tables have.
    before: Arc<State>,
    /// The number of this transaction.
    pub index: LogIndex,
    pub state: State,
}

impl Table {
    /// Opens the tables of a processor, and creates the processor if it does not exist. If `promotes` is set and it is
    /// the next version, it replaces the present one once it has caught up.
    pub(super) async fn open(
        database: Arc<dyn Database>,
        definition: Definition,
        promotes: bool,
    ) -> Result<Self, ApiError> {
        let cluster = ClusterId(database.open(split(&definition.name).0).await?);
        let known = Known { index: LogIndex(0), stamp: 0, state: Arc::default() };
        let id = versions::id_of(&definition.name);
        let table = Self {
            database,
            cluster,
            definition,
            id,
            emits_dropped: Counter::default(),
            known: watch::Sender::new(known),
        };
        let head = page::head(&*table.database, table.definition.context).await?;
        let mut change = table.begin().await?;
        change.create(head).await?;
        if promotes {
            change.promote_once();
        }
        change.commit().await?;
        Ok(table)
    }

    /// Returns the name without the version.
    pub(super) fn family(&self) -> &str {
        split(&self.definition.name).0
    }

    /// Watches the state as this program knows it.
    pub(super) fn known(&self) -> watch::Receiver<Known> {
        self.known.subscribe()
    }

    /// Begins a transaction. It waits for those that others have begun.
    pub(super) async fn begin(&self) -> Result<Change<'_>, ApiError> {
        self.begin_with(Access::Read).await
    }

    /// Begins a transaction that may also append events.
    pub(super) async fn begin_with(&self, access: Access) -> Result<Change<'_>, ApiError> {
        let (mut transaction, header) = self.database.lock(self.family(), access).await?;
        let Header { changes: index, stamp, now, .. } = header;
        let known = self.known.borrow().clone();
        let before = if (known.index, known.stamp) == (index, stamp) && !known.state.processors.is_empty() {
            known.state
        } else {
            let read = Arc::new(self.read(&mut *transaction, &header).await?);
            // The row is locked, so this is the present state. A failover may have lost changes that were known.
            self.known.send_replace(Known { index, stamp, state: read.clone() });
            read
        };
        let mut state = (*before).clone();
        state.recorded = state.recorded.max(now);
        Ok(Change { table: self, transaction, before, index: index.next(), state })
    }

    /// Remembers the state after a change, unless a later one is known.
    fn learn(&self, newer: Known) {
        self.known.send_if_modified(|known| {
            let is_newer = known.index < newer.index;
            if is_newer {
                *known = newer;
            }
            is_newer
        });
    }

    /// Reads the whole state.
    async fn read(&self, transaction: &mut dyn Transaction, header: &Header) -> Result<State, ApiError> {
        let (programs, stored) = transaction.load(self.family(), header).await?;
        let sessions = programs.iter().map(|row| (row.program, rows::session(&row.processor, row.program)));
        let (node, epoch) = (header.last_program, header.last_epoch);
        let context = Context { tail: Tail::of(BEYOND, []), ..Context::default() };
        let mut state = State {
            cluster: self.cluster,
            // The rows have no place for the state of later levels, such as events that are not listed.
            level: FeatureLevel::ABILITIES,
            drains_early: true,
            limits: LIMITS,
            contexts: [(self.definition.context, context)].into(),
            sessions: sessions.collect(),
            issued: IssuedIds { node, session: SessionId(node.0), epoch, ..IssuedIds::default() },
            ..State::default()
        };
        for version in stored {
            versions::restore(version, &self.definition, &mut state);
        }
        Ok(state)
    }
}

impl Change<'_> {
    /// Creates the processor, unless it exists.
    async fn create(&mut self, head: Position) -> Result<(), ApiError> {
        let (id, definition) = (self.table.id, &self.table.definition);
        if !self.transaction.define(self.table.family(), definition).await? {
            let message = format!(
                "the processor {} exists with a different context, or a different sequencing policy, which decides \
                 which segment handles an event",
                definition.name
            );
            return Err(ApiError::new(&codes::EXISTS, message).hint("give the processor another name or version"));
        }
        if !self.state.processors.contains_key(&id) {
            self.state.issued.processor = ProcessorId(id.0 - 1);
            self.set_head(head);
            self.operate(OperatorsChange::Create(Box::new(definition.clone())))?;
            self.state.set_default_deadline(id);
            self.set_head(BEYOND);
        }
        Ok(())
    }

    /// Promotes the processor if it is the next version, as its program wants it. If an operator has brought the
    /// previous version back, that remains.
    fn promote_once(&mut self) {
        let (id, name) = (self.table.id, &self.table.definition.name);
        let is_next = self.state.processors.get(&id).is_some_and(|processor| processor.role == Role::Next);
        if is_next && !self.state.promotions.contains_key(&id) {
            let promote = OperatorsChange::Promote(name.clone(), Promotion::default().into());
            if let Err(error) = self.operate(promote) {
                tracing::warn!(processor = name, %error, "a version was created, but not promoted");
            }
        }
    }

    /// Applies a command.
    pub(super) fn apply(&mut self, command: Command) -> Outcome {
        let context = self.table.definition.context;
        let entry = Entry { proposed: self.state.recorded, context, commands: vec![command] };
        let outcome = self.state.apply(self.index, &entry).pop();
        // These are for the applications and operators of a cluster.
        (self.state.incidents, self.state.operations) = Default::default();
        outcome.expect("a command has an outcome")
    }

    /// Applies an operator's change; returns how much it changed.
    pub(super) fn operate(&mut self, change: OperatorsChange) -> Result<u64, ApiError> {
        let (operation, principal, reason) = (Uuid::new_v4(), None, None);
        match self.apply(Command::Operate(Operate { operation, principal, reason, change })) {
            Outcome::Changed(count) => Ok(count),
            Outcome::Refused(reason) => Err(reason.into()),
            _ => Ok(0),
        }
    }

    /// Sets the head to which starts and resets refer. It is not beyond all positions then, so it must be set back.
    pub(super) fn set_head(&mut self, head: Position) {
        self.state.contexts.values_mut().for_each(|context| context.tail = Tail::of(head, []));
    }

    /// Writes what has changed and commits. Other programs are notified, unless only tokens have moved.
    pub(super) async fn commit(self) -> Result<(), ApiError> {
        let Self { table, mut transaction, before, index, state } = self;
        let versions: Vec<_> =
            state.processors.values().map(|processor| VersionChanges::between(&before, &state, processor)).collect();
        let is_public =
            state.processors.values().any(|processor| processor.changed == index) || before.sessions != state.sessions;
        if !is_public && before.issued == state.issued && versions.iter().all(VersionChanges::is_empty) {
            return transaction.release().await;
        }
        let ended = before.sessions.keys().filter(|node| !state.sessions.contains_key(node)).copied().collect();
        let (stamp, last_epoch, last_program) = (rand::random(), state.issued.epoch, state.issued.node);
        let header = Header { changes: index, stamp, last_epoch, last_program, now: state.recorded };
        transaction.save(table.family(), &Changes { header, versions, ended, is_public }).await?;
        transaction.commit().await?;
        table.learn(Known { index, stamp, state: Arc::new(state) });
        Ok(())
    }
}
