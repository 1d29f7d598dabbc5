//! The story of the demo. Each step causes something, and waits until the cluster has dealt with it, however long this
//! machine takes.

use std::{path::Path, time::Duration};

use evener_core::processor::capacity::{Capacity, SLOTS};
use tokio::time::{Instant, sleep};

use super::{
    handler::{SLOW_CALL, broken_file, slow_file},
    load::Load,
    observer::{JoinRates, Observer, Snapshot},
    step::{Step, steps_within},
    view::Stage,
};
use crate::harness::Nodes;

/// How long a killed node stays down.
const DOWNTIME: Duration = Duration::from_millis(2_500);
/// How long the result of a step stays on the screen: in a run that is short of time, and otherwise.
const PAUSES: [Duration; 2] = [Duration::from_millis(2_500), Duration::from_secs(3)];
/// How long new segments get to start their programs, and how long a rate is measured after that.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURE_TIME: Duration = Duration::from_secs(2);
/// The longest wait for a result. The story then goes on, and the report leaves the step out.
const STEP_MAX: Duration = Duration::from_secs(90);
const TICK: Duration = Duration::from_millis(50);

/// Why a step has not come to its end.
enum Cut {
    /// The time is over, or the user has had enough.
    Ended,
    /// Its result has not come within [`STEP_MAX`].
    Late,
    Failed(String),
}

impl From<String> for Cut {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// A running story.
pub(super) struct Story<'a> {
    pub nodes: &'a mut Nodes,
    pub observer: &'a Observer,
    pub load: &'a Load,
    pub stage: &'a Stage,
    /// The folder of the handlers' records.
    pub handled: &'a Path,
    /// How long the load runs, if not until the end of the story.
    pub time: Option<Duration>,
    /// The node that is down, and when it restarts.
    pub down: Option<(String, Instant)>,
}

impl Story<'_> {
    /// Runs the steps that fit. Any time that is left goes to further kills.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let steps = steps_within(self.time);
        self.stage.announce(steps.len() + 1);
        let told = self.tell(&steps).await;
        for (name, _) in self.nodes.each_url() {
            drop(std::fs::remove_file(broken_file(self.handled, &name)));
        }
        if let Err(Cut::Failed(why)) = told { Err(why) } else { Ok(()) }
    }

    async fn tell(&mut self, steps: &[Step]) -> Result<(), Cut> {
        let pause = PAUSES[usize::from(steps.contains(&Step::Reassign))];
        for step in steps {
            self.stage.begin(*step);
            let result = match step {
                Step::Share | Step::Check => Ok(()),
                Step::BackOff => self.back_off().await,
                Step::Reassign => self.reassign(pause).await,
                Step::Kill => self.kill_one(pause, |seen| seen.leader.clone()).await,
                Step::Join => self.join().await,
            };
            match result {
                Ok(()) => self.observer.completed(step.name()),
                Err(Cut::Late) => self.stage.say("this machine is too busy for this step; the demo goes on"),
                Err(cut) => return Err(cut),
            }
            self.wait(pause).await?;
        }
        let victims: [fn(&Snapshot) -> Option<String>; 2] = [Snapshot::busiest, |seen| seen.leader.clone()];
        for victim in victims.into_iter().cycle() {
            let Some(time) = self.time else { break };
            if self.load.started().elapsed() + DOWNTIME < time {
                self.stage.encore();
                self.kill_one(DOWNTIME, victim)
                    .await
                    .or_else(|cut| if let Cut::Late = cut { Ok(()) } else { Err(cut) })?;
            }
            self.wait(PAUSES[0]).await?;
        }
        Ok(())
    }

    async fn back_off(&mut self) -> Result<(), Cut> {
        self.load.fail_next(3);
        self.until(|seen| seen.letters > 0).await?;
        self.stage.say("the later events of that key queue behind the failed one");
        self.until(|seen| seen.letters == 0).await?;
        self.stage.say("the fourth attempt has succeeded, and the key has caught up in order");
        Ok(())
    }

    async fn reassign(&mut self, pause: Duration) -> Result<(), Cut> {
        let seen = self.until(|seen| seen.leader.is_some() && seen.is_even()).await?;
        let victim = seen.members.iter().rfind(|name| Some(*name) != seen.leader.as_ref()).ok_or(Cut::Late)?;
        let file = broken_file(self.handled, victim);
        std::fs::write(&file, "").map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        self.stage.say(&format!("every call now fails on {victim}"));
        let ejected = self.until(|seen| seen.counts().get(victim.as_str()) == Some(&0)).await;
        if ejected.is_ok() {
            self.stage.say(&format!("the same events succeed elsewhere, so {victim} is at fault"));
            self.wait(pause + pause / 2).await?;
        }
        std::fs::remove_file(&file).map_err(|error| format!("cannot remove {}: {error}", file.display()))?;
        ejected?;
        self.stage.say(&format!("{victim} is repaired; a trial finds that out, 10 s after the ejection"));
        self.until(|seen| seen.is_even() && seen.letters == 0).await?;
        self.stage.say(&format!("{victim} has its share again"));
        Ok(())
    }

    async fn kill_one(&mut self, downtime: Duration, choose: fn(&Snapshot) -> Option<String>) -> Result<(), Cut> {
        let seen = self.until(|seen| seen.is_even() && choose(seen).is_some()).await?;
        self.observer.sample_spread();
        self.kill(&choose(&seen).ok_or(Cut::Late)?, downtime);
        self.until(Snapshot::is_even).await.map(drop)
    }

    /// Adds a node while the calls are slow, so that the nodes' slots limit the rate.
    async fn join(&mut self) -> Result<(), Cut> {
        let file = slow_file(self.handled);
        self.load.widen();
        std::fs::write(&file, "").map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        let joined = self.join_and_measure().await;
        std::fs::remove_file(&file).map_err(|error| format!("cannot remove {}: {error}", file.display()))?;
        joined
    }

    async fn join_and_measure(&mut self) -> Result<(), Cut> {
        self.stage.say(&format!("each call now waits {} ms, so the processor falls behind", SLOW_CALL.as_millis()));
        let wanted = |seen: &Snapshot| Capacity::SERIAL.segments_for(seen.members.len() as u32) as usize;
        let seen = self.until(|seen| seen.leader.is_some() && seen.segments.len() >= wanted(seen)).await?;
        self.stage
            .say(&format!("it has split into {} segments; each node uses its {SLOTS} slots", seen.segments.len()));
        let before = self.slow_rate().await?;
        let name = self.nodes.add()?;
        self.stage.say(&format!("three nodes handle {before} events/s; {name} starts with --join"));
        self.nodes.restart(&name).await?;
        self.until(|seen| seen.members.contains(&name) && seen.is_even()).await?;
        self.stage.say(&format!("{name} has its share, and no command was needed for that"));
        let after = self.slow_rate().await?;
        self.observer.joined(JoinRates { before, after });
        self.stage.say(&format!("four nodes handle {after} events/s, and three handled {before}"));
        Ok(())
    }

    /// Measures the slow calls per second.
    async fn slow_rate(&mut self) -> Result<u64, Cut> {
        let file = slow_file(self.handled);
        let calls = || match file.metadata() {
            Ok(metadata) => Ok(metadata.len()),
            Err(error) => Err(format!("cannot read {}: {error}", file.display())),
        };
        self.wait(WARM_UP).await?;
        let (earlier, start) = (calls()?, Instant::now());
        self.wait(MEASURE_TIME).await?;
        Ok((calls()?.saturating_sub(earlier) as f64 / start.elapsed().as_secs_f64()).round() as u64)
    }

    fn kill(&mut self, victim: &str, downtime: Duration) {
        let leads = self.observer.now().leader.as_deref() == Some(victim);
        self.observer.killed(victim);
        self.nodes.kill(victim);
        self.stage.say(&format!("{victim}{} is killed with SIGKILL", if leads { ", the leader," } else { "" }));
        self.stage.show_page(self.nodes);
        self.down = Some((victim.to_owned(), Instant::now() + downtime));
    }

    async fn wait(&mut self, time: Duration) -> Result<(), Cut> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.tick().await?;
        }
        Ok(())
    }

    /// Waits until all nodes run and the cluster is in this state.
    async fn until(&mut self, is_reached: impl Fn(&Snapshot) -> bool) -> Result<Snapshot, Cut> {
        let end = Instant::now() + STEP_MAX;
        while Instant::now() < end {
            self.tick().await?;
            let seen = self.observer.now();
            if self.down.is_none() && is_reached(&seen) {
                return Ok(seen);
            }
        }
        Err(Cut::Late)
    }

    /// Lets a moment pass, follows the user's keys, and restarts a node that has been down for long enough.
    async fn tick(&mut self) -> Result<(), Cut> {
        sleep(TICK).await;
        self.nodes.check()?;
        if self.stage.has_ended() || self.time.is_some_and(|time| self.load.started().elapsed() >= time) {
            return Err(Cut::Ended);
        }
        if let Some(name) = self.stage.take_toggled().map(|nth| self.nodes.name(nth)) {
            match &mut self.down {
                _ if name.is_empty() => self.stage.say("that node has not joined yet"),
                Some((down, restarts)) if *down == name => *restarts = Instant::now(),
                Some(_) => self.stage.say("one node is already down: killing a second could leave no majority"),
                None => self.kill(&name, DOWNTIME),
            }
        }
        if let Some((name, _)) = self.down.take_if(|(_, restarts)| *restarts <= Instant::now()) {
            self.stage.say(&format!("{name} restarts with the same command"));
            self.nodes.restart(&name).await?;
        }
        Ok(())
    }
}
