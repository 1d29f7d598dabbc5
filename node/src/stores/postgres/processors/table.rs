//! The tables of a processor as a log: each transaction applies commands to the state that the tables have, by the
//! rules of [`evener_core::state`], and writes what has changed. The lock on the row of the processor puts all
//! transactions in one order, so a command of a former owner is always refused. All versions of a processor are one
//! state, since they follow and replace each other.

use std::{mem, sync::Arc};

use evener_core::{
    command::{Change as OperatorsChange, Command, Entry, Operate, Outcome},
    id::{ClusterId, Epoch, FeatureLevel, LogIndex, NodeId, Position, ProcessorId, SessionId},
    limits::Limits,
    processor::Definition,
    state::{Context, IssuedIds, State},
    tail::Tail,
    time::Timestamp,
    version::{Role, split},
};
use prometheus_client::metrics::counter::Counter;
use sqlx::{Postgres, Transaction};
use tokio::sync::watch;
use uuid::Uuid;

use super::{rows, versions};
use crate::{
    codes,
    error::ApiError,
    model::promotion::Promotion,
    stores::postgres::{
        connection::{column, number, unavailable},
        page,
        pool::Pool,
        schema,
    },
};

/// A head beyond all positions: a program only reports events that it has read.
pub(super) const BEYOND: Position = Position(u64::MAX >> 1);

/// The limits on what is set aside, at which segments stall. All events of a sequence are in one row, which is written
/// with each of them.
pub(super) const LIMITS: Limits = Limits { letters_max: 4_096, all_letters_max: 65_536, ..Limits::DEFAULT };

/// The columns that are about all versions, and the time of the database.
type Columns = (i64, i64, i64, i64, i64);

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
    pool: Pool,
    cluster: ClusterId,
    definition: Definition,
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
    pub transaction: Transaction<'static, Postgres>,
    /// The state that the tables have.
    before: Arc<State>,
    /// The number of this transaction.
    pub index: LogIndex,
    pub state: State,
}

impl Table {
    /// Opens the tables of a processor, and creates the processor if it does not exist. If `promotes` is set and it is
    /// the next version, it replaces the present one once it has caught up.
    pub(super) async fn open(pool: Pool, definition: Definition, promotes: bool) -> Result<Self, ApiError> {
        let failed = |error: sqlx::Error| unavailable(&error);
        let cluster = ClusterId(schema::store_id(&pool).await.map_err(failed)?);
        let known = Known { index: LogIndex(0), stamp: 0, state: Arc::default() };
        let id = versions::id_of(&definition.name);
        let table =
            Self { pool, cluster, definition, id, emits_dropped: Counter::default(), known: watch::Sender::new(known) };
        let insert = sqlx::query("INSERT INTO evener_processors (name, family) VALUES ($1, $1) ON CONFLICT DO NOTHING");
        table.pool.execute(insert.bind(table.family())).await.map_err(failed)?;
        let head = page::head(&table.pool, table.definition.context).await.map_err(failed)?;
        let mut change = table.begin().await.map_err(failed)?;
        change.create(head).await?;
        if promotes {
            change.promote_once();
        }
        change.commit().await.map_err(failed)?;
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

    /// Returns the definition with which this program runs the processor.
    pub(super) const fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Begins a transaction. It waits for those that others have begun.
    pub(super) async fn begin(&self) -> Result<Change<'_>, sqlx::Error> {
        let mut transaction = self.pool.begin().await?;
        let row = sqlx::query_as::<_, Columns>(
            "SELECT changes, stamp, last_epoch, last_program, (extract(epoch FROM clock_timestamp()) * 1000)::bigint
            FROM evener_processors WHERE name = $1 FOR UPDATE",
        );
        let row = row.bind(self.family()).fetch_one(&mut *transaction).await?;
        let (changes, stamp, epoch, program, now) = row;
        let (index, now) = (LogIndex(number(changes)), Timestamp(number(now)));
        let known = self.known.borrow().clone();
        let before = if (known.index, known.stamp) == (index, stamp) && !known.state.processors.is_empty() {
            known.state
        } else {
            let read = Arc::new(self.read(&mut transaction, Epoch(number(epoch)), number(program)).await?);
            // The row is locked, so this is the present state. A failover may have lost changes that were known.
            self.known.send_replace(Known { index, stamp, state: read.clone() });
            read
        };
        let mut state = (*before).clone();
        state.recorded = state.recorded.max(now);
        state.drains_early = state.sessions.values().all(|session| session.capabilities.contains_key(rows::DRAINS));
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
    async fn read(
        &self,
        transaction: &mut Transaction<'_, Postgres>,
        epoch: Epoch,
        program: u64,
    ) -> Result<State, sqlx::Error> {
        let context = Context { tail: Tail::of(BEYOND, []), ..Context::default() };
        let mut state = State {
            cluster: self.cluster,
            // A program of an earlier version would lose events that are not listed.
            level: FeatureLevel::ABILITIES,
            limits: LIMITS,
            contexts: [(self.definition.context, context)].into(),
            sessions: rows::sessions(&mut *transaction, self.family()).await?,
            issued: IssuedIds { node: NodeId(program), session: SessionId(program), epoch, ..IssuedIds::default() },
            ..State::default()
        };
        versions::read(transaction, &self.definition, &mut state).await?;
        Ok(state)
    }
}

impl Change<'_> {
    /// Creates the processor, unless it exists.
    async fn create(&mut self, head: Position) -> Result<(), ApiError> {
        let (id, definition) = (self.table.id, &self.table.definition);
        let identity = (i64::from(definition.context.0), column(definition.fingerprint()));
        let found = sqlx::query_as::<_, (i64, i64)>(
            "INSERT INTO evener_processors AS known (name, family, context, fingerprint) VALUES ($1, $2, $3, $4)
                ON CONFLICT (name) DO UPDATE SET
                    context = coalesce(known.context, excluded.context),
                    fingerprint = coalesce(known.fingerprint, excluded.fingerprint)
                RETURNING context, fingerprint",
        );
        let found = found.bind(&definition.name).bind(self.table.family()).bind(identity.0).bind(identity.1);
        if found.fetch_one(&mut *self.transaction).await.map_err(|error| unavailable(&error))? != identity {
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
    pub(super) async fn commit(mut self) -> Result<(), sqlx::Error> {
        let before = &self.before;
        let mut has_changed = false;
        for id in self.state.processors.keys() {
            has_changed |= versions::save(&mut self.transaction, before, &self.state, *id).await?;
        }
        let gone = before.sessions.keys().filter(|node| !self.state.sessions.contains_key(node));
        let gone: Vec<i64> = gone.map(|node| column(node.0)).collect();
        let family = self.table.family();
        if !gone.is_empty() {
            let deleted = sqlx::query(
                "WITH gone AS (
                    DELETE FROM evener_programs WHERE program = ANY($2)
                        AND processor IN (SELECT name FROM evener_processors WHERE family = $1)
                        RETURNING processor, criteria
                ), forgotten AS (
                    DELETE FROM evener_ended_programs WHERE ended < clock_timestamp() - interval '1 minute'
                )
                INSERT INTO evener_ended_programs (processor, criteria, ended)
                    SELECT processor, criteria, clock_timestamp() FROM gone WHERE criteria IS NOT NULL",
            );
            deleted.bind(family).bind(&gone).execute(&mut *self.transaction).await?;
        }
        let is_public = self.state.processors.values().any(|processor| processor.changed == self.index)
            || before.sessions != self.state.sessions;
        has_changed |= is_public || before.issued != self.state.issued;
        if !has_changed {
            return self.transaction.rollback().await;
        }
        let stamp = rand::random();
        let saved = sqlx::query(
            "UPDATE evener_processors SET changes = $2, stamp = $3, last_epoch = $4, last_program = $5 WHERE name = $1",
        );
        let saved = saved.bind(family).bind(column(self.index.0)).bind(stamp);
        let saved = saved.bind(column(self.state.issued.epoch.0)).bind(column(self.state.issued.node.0));
        saved.execute(&mut *self.transaction).await?;
        if is_public {
            sqlx::query("SELECT pg_notify('evener_processors', '')").execute(&mut *self.transaction).await?;
        }
        let state = Arc::new(mem::take(&mut self.state));
        self.transaction.commit().await?;
        self.table.learn(Known { index: self.index, stamp, state });
        Ok(())
    }
}
