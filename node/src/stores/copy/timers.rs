//! Carries the timers of a context from one cluster to another, directly or through a file.

use evener_core::{
    common::Position,
    events::{conceal::is_concealed, timer::transfer::Status},
};

use crate::{
    api::{ExportTimers, ImportTimers, ListTimers, Read},
    codes,
    error::ApiError,
    stores::{ClusterContext, EventStore},
    wire::timer_line,
};

/// The most timers in a request, and the most bytes of them: well below the limit of a request.
const BATCH_TIMERS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The most keys that an error names.
const SHOWN_KEYS_MAX: usize = 5;

/// The pages of the timers that belong to the events of a read.
pub struct TimerPages {
    from: ClusterContext,
    request: Option<ExportTimers>,
}

impl TimerPages {
    /// Selects the timers for a read that has ended at `head`.
    #[must_use]
    pub fn new(from: ClusterContext, read: &Read, head: Position) -> Self {
        let (context, stream, criteria) = (from.name(), read.stream.clone(), Some(read.criteria.clone()));
        let request = ExportTimers { context, stream, criteria, head: Some(head.0), after: None };
        Self { from, request: Some(request) }
    }

    /// Returns the lines of the next page.
    ///
    /// # Errors
    /// If the cluster cannot answer, or has pending timers and is too old to export them.
    pub async fn next(&mut self) -> Result<Option<Vec<String>>, ApiError> {
        let Some(mut request) = self.request.take() else { return Ok(None) };
        let page = match self.from.node.get(request.clone()).await {
            Err(error) if error.is(&codes::NO_SUCH_ROUTE) => return self.check_none_pending().await.map(|()| None),
            page => page.map_err(|error| error.doing("failed to read the timers"))?,
        };
        request.after = page.next;
        self.request = request.after.is_some().then_some(request);
        Ok(Some(page.lines))
    }

    async fn check_none_pending(&self) -> Result<(), ApiError> {
        let why = "the source has pending timers, and its version cannot export them; upgrade it first";
        if count_pending(&self.from).await? > 0 { Err(ApiError::new(&codes::NOT_CARRIED, why)) } else { Ok(()) }
    }
}

/// Sends exported timers to a cluster, in batches.
pub struct TimerImporter {
    to: ClusterContext,
    lines: Vec<String>,
    bytes: usize,
    /// The number of timers that were set.
    pub set: u64,
    /// The number of timers that were cancelled.
    pub cancelled: u64,
    /// The number of timers whose keys were taken, and the first of these keys.
    conflicts: (usize, Vec<String>),
}

impl TimerImporter {
    /// Creates one for a context that has the exported events.
    #[must_use]
    pub fn new(to: ClusterContext) -> Self {
        Self { to, lines: Vec::new(), bytes: 0, set: 0, cancelled: 0, conflicts: (0, Vec::new()) }
    }

    /// Adds a line, after it has sent a full batch.
    ///
    /// # Errors
    /// If the cluster refuses that batch, or cannot answer.
    pub async fn push(&mut self, line: String) -> Result<(), ApiError> {
        if self.lines.len() >= BATCH_TIMERS_MAX || self.bytes + line.len() > BATCH_BYTES_MAX {
            self.flush().await?;
        }
        self.bytes += line.len();
        self.lines.push(line);
        Ok(())
    }

    /// Sends the lines that wait.
    ///
    /// # Errors
    /// If the cluster refuses them, or cannot answer.
    pub async fn flush(&mut self) -> Result<(), ApiError> {
        if self.lines.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let request = ImportTimers { context: self.to.name(), lines: std::mem::take(&mut self.lines) };
        let imported = self.to.node.get(request).await.map_err(|error| match error {
            error if error.is(&codes::NO_SUCH_ROUTE) => {
                ApiError::new(&codes::NOT_CARRIED, "the destination's version cannot import timers; upgrade it first")
            }
            error => error.doing("failed to store the timers"),
        })?;
        (self.set, self.cancelled) = (self.set + imported.set, self.cancelled + imported.cancelled);
        self.conflicts.0 += imported.conflicts.len();
        self.conflicts.1.extend(imported.conflicts);
        self.conflicts.1.truncate(SHOWN_KEYS_MAX);
        Ok(())
    }

    /// Sends the last lines.
    ///
    /// # Errors
    /// Those of [`flush`](Self::flush), or if the destination has other timers with the same keys.
    pub async fn finish(&mut self) -> Result<(), ApiError> {
        self.flush().await?;
        let (count, keys) = &self.conflicts;
        if *count == 0 {
            return Ok(());
        }
        let why = format!("{count} of the timers were not set, because other timers have their keys, such as {keys:?}");
        Err(ApiError::new(&codes::NOT_CARRIED, why).hint(
            "everything else is stored; to replace such a timer, run `evener timer cancel KEY` in the destination, and \
             then this command again",
        ))
    }
}

/// Copies the timers for a read that has ended at `head`. Returns the numbers of those that it has set and cancelled.
pub(super) async fn copy(
    from: &dyn EventStore,
    (read, head): (&Read, Position),
    to: &dyn EventStore,
) -> Result<(u64, u64), ApiError> {
    let Some(from) = from.cluster(read.context) else { return Ok((0, 0)) };
    let (mut pages, mut importer) =
        (TimerPages::new(from, read, head), to.cluster(read.context).map(TimerImporter::new));
    while let Some(lines) = pages.next().await? {
        for line in lines {
            let timer = timer_line::parse(&line).map_err(|why| ApiError::new(&codes::NOT_EVENER, why))?;
            match (&timer.status, &mut importer) {
                (Status::Pending(pending, _), _) if !to.accepts(&pending.event) => {}
                (_, Some(importer)) => importer.push(line).await?,
                (Status::Ended(_), None) => {}
                (Status::Pending(..), None) => {
                    let why = format!("the events are copied, but a database cannot store the timer {:?}", timer.key);
                    return Err(ApiError::new(&codes::NOT_CARRIED, why));
                }
            }
        }
    }
    let Some(mut importer) = importer else { return Ok((0, 0)) };
    importer.finish().await.map(|()| (importer.set, importer.cancelled))
}

/// Cancels the timers that were copied earlier, and that the source has erased. They would append the erased data.
pub(in crate::stores) async fn cancel_erased(
    from: &dyn EventStore,
    read: &Read,
    to: &dyn EventStore,
) -> Result<(), ApiError> {
    let Some((from, to)) = from.cluster(read.context).zip(to.cluster(read.context)) else { return Ok(()) };
    if count_pending(&to).await? == 0 {
        return Ok(());
    }
    let (mut pages, mut importer) = (TimerPages::new(from, read, Position(u64::MAX)), TimerImporter::new(to));
    while let Some(lines) = pages.next().await? {
        for line in lines {
            if timer_line::parse(&line).is_ok_and(|it| matches!(it.status, Status::Ended(_)) && is_concealed(&it.key)) {
                importer.push(line).await?;
            }
        }
    }
    importer.finish().await
}

async fn count_pending(context: &ClusterContext) -> Result<u64, ApiError> {
    let mut request = ListTimers::default();
    (request.context, request.limit) = (context.name(), Some(0));
    match context.node.get(request).await {
        Err(error) if error.is(&codes::NO_SUCH_ROUTE) => Ok(0),
        page => page.map(|page| page.pending),
    }
}
