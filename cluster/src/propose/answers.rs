//! Passes the results of an entry to the callers that wait for them.
//!
//! Waking a task of another runtime wakes one of its threads, which on a busy machine preempts this one, runs
//! that single task, and sleeps again. So many callers are woken by one task of their own runtime.

use tokio::runtime::{Handle, RuntimeFlavor};

use super::proposal::{Proposal, ProposalResult};

/// The least number of callers for which a task is spawned.
const CALLERS_MIN: usize = 3;

/// Proposals with their results, which are reported when this is dropped: also if its task never runs.
struct Answers(Vec<(Proposal, ProposalResult)>);

impl Drop for Answers {
    fn drop(&mut self) {
        self.0.drain(..).for_each(|(proposal, result)| proposal.complete(result));
    }
}

/// Reports results to their callers, in order among those of one runtime.
pub(crate) fn complete_all(mut all: Vec<(Proposal, ProposalResult)>) {
    while let Some(runtime) = all.first().map(|(proposal, _)| proposal.runtime.clone()) {
        let others = all.extract_if(.., |(proposal, _)| proposal.runtime.id() != runtime.id()).collect();
        let answers = Answers(std::mem::replace(&mut all, others));
        drop_on(&runtime, answers.0.len(), answers);
    }
}

/// Drops a value that thereby answers this many callers on a runtime.
pub(crate) fn drop_on(runtime: &Handle, callers: usize, answers: impl Send + 'static) {
    // A runtime without threads of its own may not be running.
    let is_other = runtime.id() != Handle::current().id() && runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if is_other && callers >= CALLERS_MIN {
        runtime.spawn(async move { drop(answers) });
    }
}

#[cfg(test)]
mod tests {
    use evener_core::common::{ContextId, LogIndex};
    use tokio::runtime::Builder;

    use super::*;
    use crate::propose::proposal::Group;

    #[test]
    fn every_caller_gets_its_result_whatever_has_become_of_its_runtime() {
        let threads = || Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (here, running, ended) = (threads(), threads(), threads());
        let idle = Builder::new_current_thread().build().unwrap();
        let runtimes = [&here, &running, &ended, &idle].map(|runtime| runtime.handle().clone());
        drop(ended);
        let result = |nth| ProposalResult::Decided((LogIndex(nth), Vec::new()));
        let propose = |(nth, runtime): (u64, &Handle)| {
            let _entered = runtime.enter();
            let (proposal, waiting) = Proposal::new(Group::new(ContextId::DEFAULT, &[]), false, Default::default());
            ((proposal, result(nth)), waiting)
        };
        let (all, waiting): (_, Vec<_>) = (0..20).zip(runtimes.iter().cycle()).map(propose).unzip();
        here.block_on(async {
            complete_all(all);
            for (nth, waiting) in (0..).zip(waiting) {
                assert_eq!(waiting.result().await, result(nth));
            }
        });
    }
}
