//! The state against naive models, and the promises at the lowest level that can break them.

mod access;
mod appends;
mod automatic;
mod blame;
mod bounds;
mod claims;
mod contexts;
mod databases;
mod dead_letters;
mod drain;
mod drained_nodes;
mod edit;
mod erasure;
mod evidence;
mod full_nodes;
mod load_control;
mod loans;
mod marks;
mod members;
mod naive;
mod operations;
mod parked;
mod programs;
mod requests;
mod reset;
mod reshape;
mod restore;
mod timeline;
mod timer_owners;
mod timers;
mod versions;
mod workers;

use std::{string::String, vec, vec::Vec};

use uuid::Uuid;

use super::State;
use crate::{
    backoff::Backoff,
    command::{
        Admit, Begin, Bootstrap, Change, Command, DeadLetterMove, Entry, HandOver, Operate, Outcome, SequenceLease,
    },
    common::{ClusterId, ContextId, FeatureLevel, Incarnation, Limits, LogIndex, NodeId, SessionId, Timestamp},
    events::Criteria,
    membership::session::RUNS_PROGRAMS,
    processor::{
        Definition, Handler, OnError, Processor, Sequencing, Start,
        replay::{ResetTo, Surveyed},
    },
};

/// A state with its log: applies a command at the next index, a millisecond later.
struct Log {
    state: State,
    index: u64,
}

impl Log {
    /// Returns a cluster with this many members, all active.
    fn of(members: u64) -> Self {
        let mut log = Self { state: State::default(), index: 0 };
        let cluster = ClusterId(Uuid::from_u128(1));
        log.apply(Command::Bootstrap(Bootstrap { cluster, limits: Limits::DEFAULT, first: admit(1) }));
        (2..=members).for_each(|node| {
            log.apply(Command::Admit(admit(node)));
        });
        (1..=members).for_each(|node| {
            log.begin(node);
        });
        log
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let entry = Entry { proposed: Timestamp(self.index), context: ContextId::DEFAULT, commands: vec![command] };
        self.state.apply(LogIndex(self.index), &entry).remove(0)
    }

    /// Begins a new session of a member's process.
    fn begin(&mut self, node: u64) -> SessionId {
        let begin = begin(node, u128::from(self.index) << 64);
        match self.apply(Command::Begin(begin)) {
            Outcome::Begun(session) => session,
            other => panic!("a member's process begins: {other:?}"),
        }
    }

    fn change(&mut self, change: Change) -> Outcome {
        let operation = Uuid::from_u128(u128::from(self.index) << 64 | 1);
        self.apply(Command::Operate(Operate { operation, principal: None, reason: None, change }))
    }

    /// Resets the processor, and acts for its nodes until that has taken effect.
    fn reset(&mut self, to: ResetTo, context: Option<&str>) -> Outcome {
        let outcome = self.change(Change::Reset("p".into(), to, context.map(String::from)));
        let processor = self.processor().id;
        if self.state.resets.contains_key(&processor) {
            self.drain();
            let epoch = self.state.issued.epoch.next();
            self.apply(Command::Surveyed(Surveyed { processor, epoch, spans: vec![], is_last: true }));
        }
        outcome
    }

    /// Returns all loans, and hands each claim over to its owner.
    fn drain(&mut self) {
        let Processor { id: processor, segments, set_aside, .. } = self.processor().clone();
        for (sequence, loan) in set_aside.iter().filter_map(|(sequence, it)| Some((sequence.clone(), it.loan?))) {
            let (segment, claim) = dead_letters::place(self, &sequence.name);
            let lease = SequenceLease::Loan { epoch: loan.epoch, segment, claim };
            dead_letters::send(self, loan.node.0, vec![DeadLetterMove::Return { lease, sequence }], vec![]);
        }
        for (segment, record) in segments {
            let (to, epoch, next, dead_letters) = (record.claim.owner, record.claim.epoch, record.token.low(), vec![]);
            let Some((node, session)) = to.and_then(|node| Some((node, self.session(node.0)?))) else { continue };
            self.apply(Command::HandOver(HandOver {
                node,
                session,
                processor,
                segment,
                epoch,
                next,
                to,
                dead_letters,
            }));
        }
    }

    fn create(&mut self, on_error: OnError) {
        let outcome = self.change(Change::Create(definition(on_error).into()));
        assert_eq!(outcome, Outcome::Changed(1));
    }

    fn processor(&self) -> &Processor {
        self.state.processor("p").expect("it was created")
    }

    fn session(&self, node: u64) -> Option<SessionId> {
        self.state.sessions.get(&NodeId(node)).map(|session| session.session)
    }
}

fn admit(node: u64) -> Admit {
    Admit {
        name: std::format!("n{node}"),
        incarnation: Incarnation(Uuid::from_u128(u128::from(node))),
        peer: std::format!("n{node}:4751"),
        http: std::format!("http://n{node}:4750"),
        level: FeatureLevel::CURRENT,
    }
}

fn begin(node: u64, nonce: u128) -> Begin {
    let Admit { incarnation, peer, http, level, .. } = admit(node);
    Begin {
        node: NodeId(node),
        incarnation,
        peer,
        http,
        level,
        capabilities: [(String::from("p"), vec![1]), (String::from(RUNS_PROGRAMS), vec![1])].into(),
        weight: 1,
        nonce: Uuid::from_u128(nonce),
    }
}

fn definition(on_error: OnError) -> Definition {
    Definition {
        name: "p".into(),
        context: ContextId::DEFAULT,
        handler: Handler::Embedded,
        concurrency: 1,
        segments: 4,
        start: Start::Beginning,
        criteria: Criteria::ANY,
        sequencing: Sequencing::KeyElseStream,
        on_error,
        backoff: Backoff::default(),
    }
}

fn names(n: usize) -> Vec<String> {
    (0..n).map(|n| std::format!("s{n}")).collect()
}
