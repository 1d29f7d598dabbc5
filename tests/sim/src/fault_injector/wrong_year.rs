//! Wall clocks are wrong by years: the leader's, some or all, while their nodes run or from their start.

use std::time::Duration;

use tokio::time::sleep;

use super::FaultInjector;

const YEAR_MS: i64 = 365 * 86_400_000;

/// The time in which restarted nodes elect a leader, which then acts on its clock.
const START_TIME: Duration = Duration::from_secs(3);

impl FaultInjector {
    pub(super) async fn wrong_year(&mut self, duration: Duration) -> bool {
        let (cluster, rng) = (&self.cluster, &mut self.rng);
        let (years, one_in, at_boot) = (rng.pick(&[-30, -2, 1, 1, 30]), rng.pick(&[1, 1, 2, 100]), !rng.once_in(3));
        let up: Vec<_> = cluster.members();
        for (machine, _) in up.iter().filter(|(_, process)| rng.once_in(one_in) || process.cluster.leads()) {
            cluster.trace.record(format_args!("the clock of {} is off by {years} years", machine.name));
            machine.jump_clock(years * YEAR_MS);
        }
        if at_boot {
            up.iter().for_each(|(machine, _)| _ = machine.kill());
            up.iter().for_each(|(machine, _)| cluster.start(machine));
            sleep(START_TIME).await;
        }
        sleep(duration).await;
        up.iter().for_each(|(machine, _)| machine.jump_clock(0));
        !up.is_empty()
    }
}
