//! The default lease at its limit: which stalls and kills cost a node its session. The stalls are not recorded as
//! interruptions, so the oracle of repeats accepts a repeat only from a node that has lost its session.

use std::time::Duration;

use evener_cluster::Config;
use tokio::time::sleep;

use super::{FaultInjector, voters::Voters};
use crate::{machine::Machine, oracle::Violation, sim_cluster::poll};

/// With the heartbeat interval, this stays below the 1.25 s after which a node gives up its session.
const HARMLESS: Duration = Duration::from_millis(900);
const TOO_LONG: Duration = Duration::from_millis(1_300);

impl FaultInjector {
    pub(super) async fn stall(&mut self) -> Option<()> {
        assert_eq!(self.cluster.config.lease, Config::new("", "").lease);
        for leads in [false, true] {
            for stall in [Some(HARMLESS), Some(TOO_LONG), None] {
                let voters = poll(Duration::from_millis(50), || Voters::if_healthy(&self.cluster)).await;
                let target = if leads { voters.leader } else { self.rng.pick(&voters.followers) };
                self.pause(0, 250).await;
                self.check_sessions(&target, stall).await;
                self.cluster.start(&target);
            }
        }
        Some(())
    }

    /// Stalls a node for this time or, without one, kills it. No other node may lose its session.
    async fn check_sessions(&self, target: &Machine, stall: Option<Duration>) {
        let cluster = &self.cluster;
        let session = |machine: &Machine| machine.process()?.cluster.status().session;
        let before: Vec<_> = cluster.machines.iter().map(|machine| (machine, session(machine))).collect();
        let fault = stall.map_or_else(|| "a kill".into(), |stall| format!("a stall of {stall:?}"));
        cluster.load.surge_after(Duration::from_millis(300)).await;
        cluster.trace.record(format_args!("{fault} on {}", target.name));
        match stall {
            Some(stall) => target.freezer.freeze(stall).await,
            None => assert!(target.kill()),
        }
        sleep(cluster.config.lease).await;
        for (machine, before) in before {
            let must_end = machine.name == target.name && stall.is_none_or(|stall| stall >= TOO_LONG);
            if must_end == (session(machine) == before) {
                let verb = if must_end { "kept" } else { "lost" };
                let what = format!("{} {verb} its session after {fault} on {}", machine.name, target.name);
                cluster.monitor.report([Violation { promise: "P5", what }]);
            }
        }
    }
}
