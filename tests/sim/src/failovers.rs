//! Failovers of the application's database to a copy that lacks its latest commits.

use std::time::Duration;

use evener::internal::checkpoint::LogView;
use evener_core::{
    command::Change,
    effects::checkpoint::{Receipts, Shortfall, compare},
    processor::replay::ResetTo,
    segment::Segment,
};
use tokio::time::sleep;

use super::{client::RunContext, database::Database, exactly_once::LEDGER, operators, sim_rng::SimRng};

/// How often the operator looks at the database once the faults have ended, and how often it must be complete.
const LOOK: (Duration, u32) = (Duration::from_secs(1), 3);

/// Fails over until the run stops, and waits for the last repair. If there is a doubt, it rebuilds the table.
pub(super) async fn run(run: &RunContext, database: &Database, mut rng: SimRng) {
    let rebuild = || Change::Reset(LEDGER.into(), ResetTo::Beginning, None);
    let mut complete = 0;
    while complete < LOOK.1 {
        sleep(LOOK.0).await;
        let Some(view) = latest_view(run) else { continue };
        let shortfall = shortfall(&view, database);
        if let Some(doubt) = shortfall.as_ref().and_then(|shortfall| shortfall.doubt) {
            run.trace.record(format_args!("an operator rebuilds the table: {doubt}"));
            operators::propose(run, &mut rng, rebuild(), u64::MAX).await;
        } else if run.stop.is_cancelled() {
            complete = if shortfall.is_none() { complete + 1 } else { 0 };
        } else if view.expected.is_some() && rng.once_in(2) {
            let (copy, lag_max) = (database.copy(), rng.pick(&[50, 500, 4_000]));
            if rng.once_in(20) {
                operators::propose(run, &mut rng, rebuild(), u64::MAX).await;
            }
            sleep(rng.time(Duration::ZERO, Duration::from_millis(lag_max))).await;
            database.fail_over(copy);
        }
    }
}

fn latest_view(run: &RunContext) -> Option<LogView> {
    let latest =
        run.machines.iter().filter_map(|machine| machine.process()).max_by_key(|it| it.cluster.status().applied)?;
    latest.cluster.with_state(|state, _| LogView::of(state, state.id_of(LEDGER)?, &Receipts::default()))
}

fn shortfall(view: &LogView, database: &Database) -> Option<Shortfall> {
    let (rows, records) = database.copy().of_segment(Segment::ROOT);
    let compared = compare(&view.processor, view.source_log(), Segment::ROOT, &rows, &records);
    compared.ok().flatten().filter(|_| !view.is_resetting)
}
