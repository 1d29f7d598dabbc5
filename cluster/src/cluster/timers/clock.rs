//! The time of timers, which no single wrong clock can move, and [no implausible
//! step](evener_core::events::timer::clock).

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use evener_core::{
    command::Command,
    common::Timestamp,
    events::{
        append::Append,
        timer::{Due, Effect, TimerChange, clock},
    },
    membership::clocks::{self, Bounds},
};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, propose::RETRY_DELAY, time::OFFSET_HEARTBEATS},
    error::{Class, Error, ErrorReason},
};

impl Cluster {
    /// Returns what the clocks of a majority of the voters show, if they are known.
    fn clock_bounds(&self) -> Option<Bounds> {
        let voters: Vec<_> = self.consensus.status().voters.into_iter().collect();
        let age_max = self.config.raft.heartbeat * OFFSET_HEARTBEATS;
        // An answer from before this machine was suspended is older than its age shows.
        let woke = self.suspend_detector.lock().last_resumed(Instant::now(), self.wall.boot());
        let mut clocks = self.heartbeats.clocks(&voters, woke.map_or(age_max, |woke| woke.elapsed().min(age_max)));
        let own = self.wall.wall();
        clocks.extend(voters.contains(&self.me()).then_some((own, own)));
        let (least, most) = clocks.into_iter().unzip();
        let (least, most) = (clocks::bounds(least, voters.len())?, clocks::bounds(most, voters.len())?);
        Some(Bounds { reached: least.reached, unpassed: most.unpassed })
    }

    /// Returns the time from which the delays of these timers are counted. One clock that is behind cannot lower it.
    /// If one may be far ahead, this fails, because the timers would be late by as much.
    pub(super) async fn time_for_setting<'c>(
        &self,
        changes: impl IntoIterator<Item = &'c TimerChange>,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        if changes.into_iter().flat_map(|change| &change.set).all(|timer| matches!(timer.due, Due::At(_))) {
            return Ok(Timestamp(0));
        }
        loop {
            match self.clock_bounds() {
                Some(bounds) if bounds.agree() => return Ok(bounds.unpassed.after(self.advanced())),
                Some(_) => {
                    let why = "no majority of the voters agrees on the time, so a delay cannot be counted: \
                               synchronize their clocks";
                    let error = Error::new(Class::Overloaded, why).retry_after(Duration::from_secs(1));
                    return Err(Error { reason: Some(ErrorReason::Clocks), ..error });
                }
                None if Instant::now() + RETRY_DELAY < deadline => sleep(RETRY_DELAY).await,
                None => return Err(Error::no_leader(self.config.proposer.deadline)),
            }
        }
    }

    /// Returns the time up to which timers fire. One clock that is ahead cannot raise it.
    #[must_use]
    pub fn time_for_firing(&self) -> Option<Timestamp> {
        let (now, trusted) = self.reached_and_trusted()?;
        Some(clock::implausible_step(trusted, now).and(trusted).unwrap_or(now).after(self.advanced()))
    }

    fn reached_and_trusted(&self) -> Option<(Timestamp, Option<Timestamp>)> {
        let reached = self.clock_bounds()?.reached.min(self.log_time());
        Some((reached, self.with_state(|state, _| state.trusted_time.filter(|_| state.timers.count() > 0))))
    }

    /// Returns the step of the clocks that holds the timers.
    #[must_use]
    pub fn clock_step(&self) -> Option<Duration> {
        self.reached_and_trusted().and_then(|(now, trusted)| clock::implausible_step(trusted, now))
    }

    /// Records the present time as trusted, if that is due, or if an operator confirms a step.
    pub(crate) async fn trust_time(&self, is_confirmed: bool) -> Result<(), Error> {
        if let Some((now, trusted)) = self.reached_and_trusted()
            && (clock::should_record(trusted, now) || (is_confirmed && self.clock_step().is_some()))
        {
            self.propose(Command::Append(Append { timers: Some(Effect::Trust(now).into()), ..Append::default() }))
                .await?;
        }
        Ok(())
    }

    /// Returns the time by which a test has advanced the timers.
    #[must_use]
    pub fn advanced(&self) -> Duration {
        Duration::from_millis(self.timers.advanced_ms.load(Relaxed))
    }

    /// Advances the time of timers on this node alone, for tests with one node.
    pub fn advance_timers(&self, by: Duration) {
        self.timers.advanced_ms.fetch_add(Timestamp(0).after(by).0, Relaxed);
        self.applied_state.timers_changed.notify_one();
    }

    /// Also advances the time at which events are recorded.
    pub fn advance_time(&self, by: Duration) {
        self.clock.advance(by);
        self.advance_timers(by);
    }
}
