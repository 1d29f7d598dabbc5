//! Proposals that are made together enter the queue of the proposer together, and so the same entry of the log. One by
//! one, the first would be written alone, while the others are still being checked.

use std::{cell::RefCell, future::poll_fn, pin::pin, task::Poll};

use evener_core::common::ContextId;

use super::proposal::Proposal;

/// Proposals in the order in which they were made.
pub(crate) type Gathered = Vec<(ContextId, Proposal)>;

thread_local! {
    /// What the future that is being polled on this thread has proposed; `None` if its proposals are queued at once.
    static GATHERED: RefCell<Option<Gathered>> = const { RefCell::new(None) };
}

/// Returns the proposal, if it is not gathered.
pub(crate) fn gather(context: ContextId, proposal: Proposal) -> Option<Proposal> {
    GATHERED.with_borrow_mut(|gathered| match gathered {
        Some(gathered) => {
            gathered.push((context, proposal));
            None
        }
        None => Some(proposal),
    })
}

/// Passes on what was gathered since its creation when it is dropped, also if the future panics.
struct Scope<Q: Fn(Gathered)> {
    queue: Q,
    /// What an outer scope has gathered.
    outer: Option<Gathered>,
}

impl<Q: Fn(Gathered)> Drop for Scope<Q> {
    fn drop(&mut self) {
        let gathered = GATHERED.replace(self.outer.take());
        (self.queue)(gathered.unwrap_or_default());
    }
}

/// Runs `make`, and then queues all that it has proposed.
pub(crate) fn together<T>(queue: impl Fn(Gathered), make: impl FnOnce() -> T) -> T {
    let _scope = Scope { queue, outer: GATHERED.replace(Some(Vec::new())) };
    make()
}

/// Awaits a future, and queues together all that it proposes when it is first polled.
pub(crate) async fn first_together<T>(queue: impl Fn(Gathered), all: impl Future<Output = T>) -> T {
    let mut all = pin!(all);
    match poll_fn(|context| Poll::Ready(together(&queue, || all.as_mut().poll(context)))).await {
        Poll::Ready(done) => done,
        Poll::Pending => all.await,
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use evener_core::{
        command::Command,
        common::{NodeId, SessionId},
    };

    use super::*;
    use crate::propose::proposal::Group;

    /// Makes a proposal for this context, and returns whether it was gathered.
    fn propose(context: u32) -> bool {
        let context = ContextId(context);
        let group = Group::new(context, &[Command::Drain(NodeId(1), SessionId::default())]);
        gather(context, Proposal::new(group, false, Default::default()).0).is_none()
    }

    #[tokio::test]
    async fn proposals_are_queued_together_and_none_is_lost_by_a_panic_or_an_inner_scope() {
        let queued = RefCell::new(Vec::new());
        let queue = |all: Gathered| {
            queued.borrow_mut().push(all.into_iter().map(|(context, _)| context.0).collect::<Vec<_>>());
        };
        assert!(!propose(0), "outside a scope, a proposal is queued at once");
        together(queue, || {
            assert!(propose(1));
            together(queue, || assert!(propose(2)));
            assert!(propose(3));
        });
        let panicking = || {
            together(queue, || {
                assert!(propose(4));
                panic!("a bug");
            })
        };
        assert!(catch_unwind(AssertUnwindSafe(panicking)).is_err());
        assert!(!propose(5));
        assert_eq!(*queued.borrow(), [vec![2], vec![1, 3], vec![4]]);
    }
}
