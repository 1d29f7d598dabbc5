//! Compares the loads of processors every second, and carries out what [`LoadControl`] decides.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    balance::{CHECK_EVERY, Check, LoadControl, LoadReport},
    command::{Command, WorkerChange},
    common::{NodeId, ProcessorId},
    processor::Handler,
    state::State,
};
use futures::future::{join, join_all};
use tokio::time::sleep;

use crate::{
    delivery::{NodeServices, loads::LoadQuestion},
    runners::remote::RemoteWorkers,
};

/// The longest wait for the answer of another node.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// The reports on each processor, by its number.
type Reports = BTreeMap<u32, BTreeMap<NodeId, LoadReport>>;

struct Loads {
    services: Arc<NodeServices>,
    remote: RemoteWorkers,
    controls: BTreeMap<ProcessorId, LoadControl>,
}

/// What is left to do after a check.
#[derive(Default)]
struct Decided {
    commands: Vec<Command>,
    shifts: BTreeMap<NodeId, LoadQuestion>,
    is_busy: bool,
}

/// Compares the loads until the node stops.
pub(crate) async fn run(services: Arc<NodeServices>, remote: RemoteWorkers) {
    let mut applied = services.applied();
    let mut loads = Loads { services, remote, controls: BTreeMap::new() };
    loop {
        let is_busy = loads.check().await;
        // An idle node runs no timer.
        if !is_busy && applied.changed().await.is_err() {
            return;
        }
        sleep(CHECK_EVERY).await;
    }
}

impl Loads {
    /// Returns whether another check is needed even if the log does not change.
    async fn check(&mut self) -> bool {
        let (services, leads) = (self.services.clone(), self.services.leads());
        let (loads_of, nodes) = services.look(|state, _| {
            self.controls.retain(|id, _| state.processors.contains_key(id));
            let lagging =
                state.processors.values().filter(|it| self.controls.entry(it.id).or_default().lags(state, it));
            let others = state.sessions.keys().copied().filter(|node| leads && *node != services.me());
            (Vec::from_iter(lagging.map(|it| it.id)), Vec::from_iter(others.chain([services.me()])))
        });
        let lags = !loads_of.is_empty();
        let question = LoadQuestion { loads_of, ..LoadQuestion::default() };
        let reports = self.ask(nodes.into_iter().filter(|_| lags).map(|node| (node, question.clone()))).await;
        let Decided { commands, shifts, is_busy } = self.decide(reports, leads);
        let placed = self.controls.iter().map(|(id, it)| (*id, it.placed().clone())).filter(|(_, it)| !it.is_empty());
        if services.cluster().place_by_load(placed.collect()) {
            services.replan.notify_one();
        }
        // Whatever fails is decided again.
        join(self.ask(shifts), join_all(commands.into_iter().map(|command| services.propose(command)))).await;
        lags || is_busy
    }

    /// Returns the reports of the nodes that answer.
    async fn ask(&self, questions: impl IntoIterator<Item = (NodeId, LoadQuestion)>) -> Reports {
        let cluster = self.services.cluster();
        let ask = |(node, question): (NodeId, LoadQuestion)| async move {
            if node == self.services.me() {
                return Some((node, question.answer(cluster, &self.services.metrics.activity, &self.remote)));
            }
            let question = serde_json::to_vec(&question).expect("a question is plain values");
            let answer = cluster.ask_member(node, question.into(), ANSWER_WAIT).await.ok()?;
            Some((node, serde_json::from_slice(&answer).ok()?))
        };
        let (answers, mut reports) = (join_all(questions.into_iter().map(ask)), Reports::new());
        for (node, answer) in answers.await.into_iter().flatten() {
            answer.into_iter().for_each(|(id, report)| drop(reports.entry(id).or_default().insert(node, report)));
        }
        reports
    }

    fn decide(&mut self, mut reports: Reports, leads: bool) -> Decided {
        let (now, log_time, mut decided) = (self.services.now(), self.services.log_time(), Decided::default());
        self.services.look(|state: &State, _| {
            for (id, control) in &mut self.controls {
                let Some(processor) = state.processors.get(id) else { continue };
                let (reports, name) = (&reports.remove(&id.0).unwrap_or_default(), &processor.definition.name);
                let check = Check { now, log_time, state, processor, reports };
                if processor.definition.handler == Handler::Remote {
                    let (places, holders) = self.remote.movable(name);
                    self.remote.place_by_load(name, control.place_on_workers(check, places, holders));
                }
                if leads {
                    if let Some((reshape, parts)) = control.lead(check) {
                        tracing::info!(processor = name, ?reshape, toward = parts, "scaling a processor");
                        decided.commands.push(Command::Workers(WorkerChange::Reshape(*id, reshape, parts)));
                    }
                    for (node, shifts) in control.shift_slots(reports) {
                        decided.shifts.entry(node).or_default().shifts.push((*id, shifts));
                    }
                } else {
                    control.follow();
                }
                decided.is_busy |= !control.is_at_rest(state, processor, leads);
            }
        });
        decided
    }
}
