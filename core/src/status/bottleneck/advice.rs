//! Puts a limit into words, with the command that helps.

use alloc::{format, string::String};

use super::{Bottleneck, Cause, Facts, Growth, Kind, Usage};
use crate::{
    common::{plural::some, shell::quoted},
    processor::capacity::EXACT_SEGMENTS_MAX,
};

/// What segments wait for if their transactions conflict.
pub(in crate::status) const LOCKS: &str = "locks in the handler's database, where transactions keep conflicting. More \
     segments make that worse: sequence the events by the rows that they change, lock rows in one order, or merge \
     segments";
const COMMITS: &str = "commits in the handler's database, one for each event. Let waiting events share a transaction: \
     set share_transactions (shareTransactions in TypeScript) in the program. That is safe unless the handler relies \
     on the end of its transaction, reads its rows through another connection, or has effects outside the database";
const SERVICE: &str = "the handler's service, which is overloaded and limits the processor. The calls are paced to \
     what it takes, so further nodes or workers do not help";
const NO_SUCCESS: &str = "No call has succeeded lately, so the handler is slow or hangs";
const NO_HELP: &str = "Further nodes or workers do not help";
/// The most segments that the advice for fixed segments names.
const SCALED_MAX: u32 = 256;

impl Facts {
    pub(super) fn advise(&self, cause: Cause<'_>) -> Bottleneck {
        let (name, growth) = (quoted(&self.name), self.growth(cause));
        let run = |words: &str, flags: &str| format!("evener {words} {name}{flags}");
        let (wait, more) = (run("wait caught-up", ""), growth.map_or_else(|| NO_SUCCESS.into(), advice));
        let (mut place, mut key) = (None, None);
        let (kind, text, remedy) = match cause {
            Cause::Throttle => {
                let text = format!("the rate limit that an operator has set. {NO_HELP}");
                (Kind::Throttle, text, run("processor throttle", " --unlimited"))
            }
            Cause::RateLimit => (Kind::Throttle, format!("the rate limit that its program declares. {NO_HELP}"), wait),
            Cause::Service => (Kind::Service, SERVICE.into(), wait),
            Cause::Commits => (Kind::Database, COMMITS.into(), wait),
            Cause::Locks => (Kind::Database, LOCKS.into(), run("processor merge", " --dry-run")),
            Cause::Transactions => {
                let text = format!(
                    "a free transaction. An exact projection is limited to {EXACT_SEGMENTS_MAX} transactions at once, \
                     on all nodes and workers together. If its database can take more, raise `slots` in the program"
                );
                (Kind::Database, text, wait)
            }
            Cause::Key(busiest) => {
                key.clone_from(&busiest.key);
                let text = format!(
                    "one busy key in segment {}, whose events are handled one after the other. {NO_HELP}; a faster \
                     handler or finer sequences do",
                    busiest.segment
                );
                (Kind::Key, text, run("processor busiest", ""))
            }
            Cause::FewKeys => {
                let keys = some(self.places.iter().map(|it| u64::from(it.sequences)).sum(), "busy key");
                let text = format!(
                    "{keys}, whose events are handled one after the other. {NO_HELP}; a faster handler or finer \
                     sequences do"
                );
                (Kind::Key, text, run("processor busiest", ""))
            }
            Cause::Slow(slow, own, least) => {
                place = Some(slow.name.clone());
                self.slow(slow, own, least, wait)
            }
            Cause::Segment(busiest) => {
                let id = busiest.segment;
                let text = format!("segment {id}, which has most of the waiting events, in many keys. {NO_HELP}");
                match self.is_automatic {
                    true => (Kind::Segment, format!("{text} until it is split"), wait),
                    false => (Kind::Segment, text + "; split it", run("processor split", &format!(" --segment {id}"))),
                }
            }
            Cause::Segments => {
                let text =
                    format!("its {}, which make all the calls that they may", some(self.segments.into(), "segment"));
                let (min, max) = (self.segments, (self.segments * 4).min(SCALED_MAX).max(self.segments));
                match self.is_automatic {
                    true => (Kind::Segments, format!("{text}. They are split for further processes. {more}"), wait),
                    false => {
                        let remedy = run("processor scale", &format!(" --min {min} --max {max}"));
                        (Kind::Segments, format!("{text}. Add segments before you add nodes or workers"), remedy)
                    }
                }
            }
            Cause::Slots => (Kind::Slots, self.slots(&more), wait),
            Cause::Cpu => {
                (Kind::Cpu, format!("the CPUs of the nodes, so a new node needs its own machine. {more}"), wait)
            }
        };
        Bottleneck { kind, place, key, growth, text, remedy }
    }

    fn slots(&self, more: &str) -> String {
        let slots = some(self.places.iter().filter_map(|it| it.slots).map(u64::from).sum(), "slot");
        if self.sum(|it| it.handled) == 0.0 {
            return format!("one of its {slots}, which are all busy. {more}");
        }
        let option = if self.has_no_program { "--concurrency" } else { "`slots` in the program" };
        format!(
            "one of its {slots}, which are all busy. {more}. If the handler mostly waits, raising {option} helps too"
        )
    }

    fn slow(&self, Usage { name, .. }: &Usage, own: f64, least: f64, wait: String) -> (Kind, String, String) {
        let times = format!("whose calls take {own:.0} ms, against {least:.0} ms elsewhere");
        match self.is_remote {
            true => {
                (Kind::SlowWorker, format!("worker {name}, {times}. Repair or stop it before you add workers"), wait)
            }
            false => {
                let text = format!("node {name}, {times}. Repair or drain it before you add nodes");
                (Kind::SlowNode, text, format!("evener cluster drain {}", quoted(name)))
            }
        }
    }
}

fn advice(Growth { of_workers, present, wanted }: Growth) -> String {
    let noun = if of_workers { "worker" } else { "node" };
    match wanted - present {
        0 => format!("It catches up with {}, and sooner with more", some(present.into(), noun)),
        more => format!("Add {}: it has {present}, and needs {wanted} to catch up", some(more.into(), noun)),
    }
}
