//! What clients and operators do in each second, drawn from a seed, and the results that must follow.

use std::{collections::BTreeSet, ops::RangeInclusive};

use evener_sim::sim_rng::SimRng;

use super::{
    disturbance::{Disturbance, Operation},
    shop::{Action, Bill, FORGIVEN, Fact, Guard, PAYER, STOCKTAKING_INTERVAL, WAITER},
};

/// The retention period, in seconds as all times here.
pub(super) const PERIOD: u64 = 8;
/// The last second of the script.
pub(super) const END: u64 = 58;
/// A term in which events expire and lose their stubs.
const LONG: u64 = 3 * PERIOD;
/// No long-lived process starts earlier, because it keeps the stubs of all later events.
pub(super) const LONG_LIVED_FROM: u64 = 8;

pub(super) struct Script {
    pub(super) seed: u64,
    pub(super) actions: Vec<(u64, Action)>,
    pub(super) customers: Vec<String>,
    pub(super) expected: BTreeSet<Fact>,
    operations: Vec<(u64, Operation)>,
    /// From the backup to the restore. Only events survive from this time, so clients change no timers in it, and
    /// operators nothing that the restore would undo.
    pub(super) imported: RangeInclusive<u64>,
}

impl Script {
    pub(super) fn new(seed: u64) -> Self {
        let rng = &mut SimRng::new(seed).derive("script");
        let (backup, lag) = (rng.between(12, 26), rng.between(10, 20));
        let (actions, customers, expected, operations) = Default::default();
        let mut script = Self { seed, actions, customers, expected, operations, imported: backup..=backup + 4 };
        script.add_operations(rng, lag);
        for guard in [Guard::Tag, Guard::Revision, Guard::NoStream, Guard::Cancellation] {
            script.add_orders(rng, guard);
        }
        script.add_customers(rng, lag);
        let (first, last) = (rng.between(1, 5), rng.between(36, 44));
        script.actions.extend([(first, Action::StartStocktaking), (last, Action::StopStocktaking)]);
        let occurrences = (first..last).filter(|at| (at - first).is_multiple_of(STOCKTAKING_INTERVAL));
        script.expected.extend(occurrences.map(Fact::Stocktaking));
        script
    }

    pub(super) fn operations_of(&self, case: &[Disturbance]) -> Vec<(u64, Operation)> {
        self.operations
            .iter()
            .filter(|(_, operation)| operation.disturbance().is_some_and(|it| case.contains(&it)))
            .copied()
            .collect()
    }

    /// Draws a time so that neither it nor the time `then` seconds later is imported.
    fn draw(&self, rng: &mut SimRng, first: u64, last: u64, then: u64) -> u64 {
        let is_free = |at: &u64| !self.imported.contains(at) && !self.imported.contains(&(at + then));
        rng.pick(&Vec::from_iter((first..=last).filter(is_free)))
    }

    fn add_operations(&mut self, rng: &mut SimRng, lag: u64) {
        let deployment = self.draw(rng, 12, 28, 3);
        // An erasure misses a timer that a handler is just setting, as the manager does after a copy or a reset.
        let (copy, reset) = (self.draw(rng, 18, 30, 0), self.draw(rng, 21, 34, 0));
        let erasure =
            std::iter::repeat_with(|| self.draw(rng, 12, 30, 0)).find(|at| ![copy, reset].contains(at)).unwrap();
        self.operations = vec![
            (LONG_LIVED_FROM - 2, Operation::AdmitGuest),
            (lag, Operation::Pause),
            (lag + PERIOD + 4, Operation::Resume),
            (*self.imported.start(), Operation::BackUp),
            (*self.imported.end(), Operation::Restore),
            (deployment, Operation::Deploy),
            (deployment + 3, Operation::Promote),
            (copy, Operation::Copy),
            (erasure, Operation::EraseGuest),
            (self.draw(rng, 10, 20, 0), Operation::Replay),
            (reset, Operation::ResetAsNew),
            (self.draw(rng, 10, 20, 0), Operation::Split),
            (self.draw(rng, 21, 34, 0), Operation::Split),
        ];
        self.operations.sort_by_key(|(at, _)| *at);
    }

    fn add_orders(&mut self, rng: &mut SimRng, guard: Guard) {
        for outcome in ["unpaid", "paid", "transferred", "extended", "open", "prompt", "late"] {
            let name = format!("{outcome}-{guard:?}").to_lowercase();
            let (order, long) = (|| name.clone(), LONG + rng.between(0, 9));
            let (at, term) = match outcome {
                "prompt" => (self.draw(rng, 1, 36, 1), 2),
                "late" => (self.draw(rng, 1, 36, 0), 2),
                "extended" => (rng.between(1, 3), 2),
                _ => (rng.between(1, 3), long),
            };
            let (pay, extend) =
                (Action::Pay { order: order(), guard }, |term| Action::Extend { order: order(), guard, term });
            let (next, facts) = match outcome {
                "unpaid" => (None, vec![Fact::Expired(order())]),
                "paid" | "prompt" => (Some((at + 1, pay)), vec![Fact::Paid(order())]),
                "transferred" => {
                    let transfer = Action::Transfer { order: order(), guard };
                    (Some((self.draw(rng, at + term - 6, at + term - 1, 0), transfer)), vec![Fact::Paid(order())])
                }
                "extended" => (Some((at + 1, extend(long))), vec![Fact::Expired(order())]),
                "open" => (Some((at + 1, extend(3_600))), vec![Fact::Pending(order())]),
                _ => (Some((at + 4, pay)), vec![Fact::Expired(order()), Fact::Refused(order())]),
            };
            // The request is repeated with its idempotency key.
            let repeated = (guard == Guard::Tag).then_some(at + 3);
            self.actions
                .extend([at].into_iter().chain(repeated).map(|at| (at, Action::Place { order: order(), guard, term })));
            self.expected.insert(Fact::Placed(order()));
            self.actions.extend(next);
            self.expected.extend(facts);
        }
    }

    fn add_customers(&mut self, rng: &mut SimRng, lag: u64) {
        let (from, backup) = (LONG_LIVED_FROM, *self.imported.start());
        // An ended process and a live one share a stream.
        self.add_customer("regular", &[(1, Some(1)), (from, Some(3)), (from + 2, None), (END - 2, None)], None);
        self.add_customer("sleeper", &[from, from + 1, from + 2].map(|at| (at, Some(LONG))), None);
        self.add_customer(WAITER, &Vec::from_iter((from..40).step_by(3).map(|at| (at, Some(4)))), None);
        // Their timers fire before a lagging manager replaces, cancels or ends them.
        self.add_customer("replacer", &[(lag - 1, Some(4)), (lag + 2, Some(2 * PERIOD))], None);
        self.add_customer("canceller", &[(lag - 1, Some(4)), (lag + 2, None)], Some(40));
        self.add_customer("leaver", &[(lag - 1, Some(4))], Some(lag + 2));
        // Its timer is in the backup, and the event of that timer is imported.
        self.add_customer("returner", &[(backup - 1, Some(2)), (backup + 3, Some(5))], None);
        // Its timer is in the backup, and its end is imported.
        self.add_customer(PAYER, &[(backup - 1, Some(LONG))], Some(backup + 2));
        self.add_customer(FORGIVEN, &[(from, Some(LONG + 12))], None);
        self.actions.push((from + 1, Action::Forgive { customer: FORGIVEN.into() }));
        self.expected.retain(|fact| !matches!(fact, Fact::Closed(bill) if bill.customer == FORGIVEN));
        // If these visits met the state that follows them, each would count as the third.
        self.add_customer("twice", &[backup + 1, backup + 2].map(|at| (at, Some(2 * PERIOD))), None);
        for nth in 0..3 {
            let times = BTreeSet::from_iter((0..5).map(|_| rng.between(from, 32)));
            let terms = [Some(1), Some(3), Some(PERIOD), Some(LONG), None];
            let visits = Vec::from_iter(times.into_iter().map(|at| (at, rng.pick(&terms))));
            let leaves = rng.once_in(2).then(|| visits.last().unwrap().0 + 1);
            self.add_customer(&format!("random{nth}"), &visits, leaves);
        }
    }

    /// Adds visits, each with its time and term. The customer may leave while the last tab is open.
    fn add_customer(&mut self, name: &str, all: &[(u64, Option<u64>)], leaves: Option<u64>) {
        let mut visits = 0;
        for (nth, &(at, term)) in all.iter().enumerate() {
            visits += 1;
            let bill = Bill { customer: name.into(), at, visits };
            self.actions.push((at, Action::Visit { customer: name.into(), term }));
            self.expected.extend([Fact::Served(bill.clone()), Fact::Published(name.into(), at)]);
            self.expected.extend((visits == 3).then(|| Fact::Rewarded(bill.clone())));
            let closes = match all.get(nth + 1) {
                Some((next, _)) => term.is_some_and(|term| *next > at + term),
                None => term.or(leaves).is_some(),
            };
            if closes {
                self.expected.insert(Fact::Closed(bill));
                visits = 0;
            }
        }
        self.actions.extend(leaves.map(|at| (at, Action::Leave { customer: name.into() })));
        self.customers.push(name.into());
    }
}
