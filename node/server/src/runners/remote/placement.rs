//! Which program gets a segment. A node announces how many programs it has, the balancer gives it segments in
//! proportion, and the node deals them out to its programs in turn.

use std::{sync::Arc, time::Duration};

use evener_core::id::SegmentId;
use tokio::{sync::watch, time::sleep};

use super::{CONNECT_WAIT, Needed, NoAnswer, Pool, Program, Remote, RemotePrograms};
use crate::{api::Worker, handler::Verdict, literal::Literal};

/// The back-off of a segment that is about to move to a node with a program.
const MOVE_WAIT: Duration = Duration::from_millis(100);

/// What the log says about a processor on this node.
#[derive(Default, PartialEq)]
pub(super) struct Placement {
    /// The segments that this node owns, in order.
    owned: Vec<SegmentId>,
    /// Whether only other nodes have programs.
    is_served_elsewhere: bool,
}

impl RemotePrograms {
    /// Watches programs connect and disconnect.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.connections.subscribe()
    }

    /// Takes the placement of a processor, and returns the number of its programs.
    pub(crate) fn place(&self, processor: &str, owned: Vec<SegmentId>, is_served_elsewhere: bool) -> u16 {
        let pool = self.pool(processor);
        let programs = pool.programs.borrow().len();
        let placement = Placement { owned, is_served_elsewhere: is_served_elsewhere && programs == 0 };
        pool.placement.send_if_modified(|known| std::mem::replace(known, placement) != *known);
        u16::try_from(programs).expect("there are at most PROGRAMS_MAX")
    }

    /// Lists the programs of this node.
    pub(crate) fn list(&self, node: &str) -> Vec<Worker> {
        let mut workers = Vec::new();
        for (processor, pool) in &*self.pools.lock() {
            let owned = pool.placement.borrow().owned.len();
            let programs = pool.programs.borrow();
            workers.extend(programs.iter().enumerate().map(|(nth, program)| {
                Literal::<Worker> {
                    processor: processor.clone(),
                    name: format!(
                        "{}#{}",
                        program.abilities.address.map(|it| it.to_string()).unwrap_or_default(),
                        program.number
                    ),
                    node: node.into(),
                    segments: owned.saturating_sub(nth).div_ceil(programs.len()) as u64,
                }
                .build()
            }));
        }
        workers
    }

    /// Connects a program that passes each event to `handle`, until this future is dropped.
    #[cfg(feature = "testing")]
    pub async fn work(&self, processor: &str, mut handle: impl FnMut(&crate::handler::Delivery)) {
        let at_once = |delivery| {
            handle(&delivery);
            std::future::ready(())
        };
        self.work_async(processor, at_once).await;
    }

    /// Does the same with a handler that takes time. It handles the events that it has received concurrently.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub async fn work_async<F: Future>(&self, processor: &str, mut handle: impl FnMut(crate::handler::Delivery) -> F) {
        use futures::{FutureExt, StreamExt, future::OptionFuture, stream::FuturesUnordered};
        let Some(mut connection) = self.connect(processor, 16, super::Abilities::default()) else { return };
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(number) = running.next() => {
                    connection.answer(number, super::Reply::Verdict(Verdict::Handled));
                }
                Some((number, task)) = connection.next() => {
                    running.push(OptionFuture::from(task.delivery().cloned().map(&mut handle)).map(move |_| number));
                }
                else => return,
            }
        }
    }
}

impl Pool {
    /// Returns the program that is needed. A segment keeps its program while this node keeps its programs and segments.
    fn find(&self, needed: Needed<'_>) -> Option<Arc<Program>> {
        let programs = self.programs.borrow();
        let of_segment = |segment: SegmentId| {
            let turn = self.placement.borrow().owned.binary_search(&segment).unwrap_or(segment.0 as usize);
            programs.get(turn % programs.len().max(1))
        };
        let found = match needed {
            Needed::OfSegment(segment) => of_segment(segment),
            Needed::WithHooks(segment) => programs.iter().find(|it| it.abilities.hooks).or_else(|| of_segment(segment)),
            Needed::WithFunction(component, function) => {
                programs.iter().find(|it| it.abilities.functions.get(component).is_some_and(|known| known == function))
            }
        };
        found.cloned()
    }
}

impl Remote {
    /// Waits until the program that is needed is connected, unless the segments are moving to other nodes.
    pub(super) async fn connected(&self, needed: Needed<'_>) -> Result<Arc<Program>, NoAnswer> {
        if let Some(program) = self.pool.find(needed) {
            return Ok(program);
        }
        let (mut programs, mut placement) = (self.pool.programs.subscribe(), self.pool.placement.subscribe());
        tokio::select! {
            biased;
            () = async { while self.pool.find(needed).is_none() && programs.changed().await.is_ok() {} } => {}
            _ = placement.wait_for(|placement| placement.is_served_elsewhere) => {}
            () = sleep(CONNECT_WAIT) => {}
        }
        self.pool.find(needed).ok_or_else(|| match needed {
            Needed::WithFunction(_, function) => self.lacks(&format!("no program that has the function {function}")),
            Needed::OfSegment(_) | Needed::WithHooks(_) => self.lacks("no program"),
        })
    }

    /// Shortens the back-off of a segment that lacks a program only on this node.
    pub(super) fn before_move(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Verdict::Unable { cause, after: None } if self.pool.placement.borrow().is_served_elsewhere => {
                Verdict::Unable { cause, after: Some(MOVE_WAIT) }
            }
            verdict => verdict,
        }
    }
}
