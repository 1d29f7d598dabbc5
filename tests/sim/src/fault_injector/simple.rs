//! The faults that can strike at any moment: they lose no synced data.

use std::{sync::Arc, time::Duration};

use evener_cluster::sim_wire::Settings;
use tokio::time::{sleep, timeout};

use super::FaultInjector;
use crate::{fault_kind::FaultKind, machine::Machine};

/// The factor by which a slow wire or disk takes longer.
const SLOW_FACTOR: u32 = 50;

impl FaultInjector {
    /// Injects a fault for some time; returns whether it took effect.
    pub(super) async fn inject_simple(&mut self, kind: FaultKind, duration: Duration) -> bool {
        let target = self.rng.pick(&self.cluster.machines);
        self.cluster.trace.record(format_args!("{kind:?} of {} for {duration:?}", target.name));
        match kind {
            FaultKind::PowerCut => self.take_down(&[target], duration, Machine::cut_power).await,
            FaultKind::Kill | FaultKind::ErasureBurst => self.take_down(&[target], duration, Machine::kill).await,
            FaultKind::Blackout => self.take_down(&self.cluster.machines, duration, Machine::cut_power).await,
            FaultKind::Isolate => self.isolate(&target, &[true, false], duration).await,
            FaultKind::OneWay => {
                let sending = self.rng.once_in(2);
                self.isolate(&target, &[sending], duration).await
            }
            FaultKind::SlowWire => {
                self.slow_wire(SLOW_FACTOR, duration).await;
                true
            }
            FaultKind::BrokenDisk => break_disk(&target, duration, self.rng.between(0, 50)).await,
            FaultKind::ClockJump => {
                let minutes = i64::try_from(self.rng.between(1, 20)).expect("a small number");
                target.jump_clock(if self.rng.once_in(2) { minutes } else { -minutes } * 60_000);
                sleep(duration).await;
                target.jump_clock(0);
                target.process().is_some()
            }
            FaultKind::ShortFreeze => self.freeze(&target, duration).await,
            FaultKind::LongFreeze => self.freeze(&target, self.cluster.config.lease + duration / 2).await,
            FaultKind::Upgrade => self.upgrade(duration / 4).await,
            FaultKind::WrongYear => self.wrong_year(duration).await,
            FaultKind::SlowDisk => {
                target.disk_speed.slow_down(u64::from(SLOW_FACTOR));
                sleep(duration).await;
                target.disk_speed.reset();
                target.process().is_some()
            }
            _ => unreachable!("{kind:?} is staged"),
        }
    }

    /// Freezes a process; returns whether it was up, and has applied nothing meanwhile.
    async fn freeze(&self, target: &Machine, duration: Duration) -> bool {
        let Some(process) = target.process() else { return false };
        self.cluster.handler_context.interrupt(process.cluster.me());
        let applied = process.cluster.status().applied;
        tokio::join!(target.freezer.freeze(duration), self.cluster.load.surge_after(duration * 9 / 10));
        process.cluster.status().applied == applied
    }

    /// Makes all messages take longer by this factor, for some time.
    pub(super) async fn slow_wire(&self, factor: u32, duration: Duration) {
        let Settings { latency_min, latency_max, .. } = Settings::seeded(0);
        self.cluster.net.set_latency(latency_min * factor, latency_max * factor);
        sleep(duration).await;
        self.cluster.net.set_latency(latency_min, latency_max);
    }

    /// Drops the messages between a machine and all others: those that it sends (`true`), those that it receives
    /// (`false`). Returns whether the machine and another one were up, and thus affected.
    async fn isolate(&self, target: &Arc<Machine>, sending: &[bool], duration: Duration) -> bool {
        let others = self.cluster.except(std::slice::from_ref(target));
        let pairs = || {
            let both = others.iter().flat_map(|other| sending.iter().map(move |sending| (*sending, other)));
            both.map(|(sending, other)| if sending { (&target.name, &other.name) } else { (&other.name, &target.name) })
        };
        let took_effect = target.process().is_some() && others.iter().any(|other| other.process().is_some());
        pairs().for_each(|(from, to)| self.cluster.net.block(from, to));
        self.cluster.load.surge_after(duration).await;
        pairs().for_each(|(from, to)| self.cluster.net.unblock(from, to));
        took_effect
    }

    async fn take_down(&self, targets: &[Arc<Machine>], duration: Duration, how: fn(&Machine) -> bool) -> bool {
        let mut took_effect = false;
        for target in targets {
            took_effect |= how(target);
        }
        self.cluster.load.surge_after(duration).await;
        for target in targets {
            self.cluster.start(target);
        }
        took_effect
    }
}

/// Makes a write or sync fail. After that the node does not know what is stored, so it must stop by itself.
async fn break_disk(target: &Machine, duration: Duration, after: u64) -> bool {
    let Some(process) = target.process() else { return false };
    let (disk, mut stopped) = (target.disk(), process.cluster.stopped());
    disk.fail_after(after);
    let took_effect = timeout(duration, stopped.wait_for(Option::is_some)).await.is_ok();
    disk.fail_after(u64::from(u32::MAX));
    took_effect
}
