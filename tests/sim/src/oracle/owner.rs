//! P4: one owner per segment and epoch; a later owner has a higher epoch.

use std::collections::BTreeMap;

use evener_core::state::State;

use super::{History, Violation};

/// Returns every epoch under which two nodes handled events.
#[must_use]
pub fn check(history: &History) -> Vec<Violation> {
    let mut owners = BTreeMap::new();
    let mut found = Vec::new();
    for handling in history.handlings.iter().filter(|handling| !handling.lent) {
        let claim = (&handling.processor, handling.segment, handling.epoch);
        let owner = *owners.entry(claim).or_insert(handling.node);
        if owner != handling.node {
            let (processor, segment, epoch) = claim;
            let what = format!(
                "segment {segment} of processor {processor} was handled under epoch {epoch} by {owner} and by {}",
                handling.node
            );
            found.push(Violation { promise: "P4", what });
        }
    }
    found
}

/// Checks that each claim and each loan has an epoch of its own, which will not be assigned again.
#[must_use]
pub fn check_epochs(state: &State) -> Option<Violation> {
    let claims = state.processors.values().flat_map(|it| it.segments.values()).map(|record| &record.claim);
    let loans = state.processors.values().flat_map(|it| it.set_aside.values()).filter_map(|it| Some(it.loan?.epoch));
    let mut epochs = Vec::from_iter(claims.filter_map(|claim| claim.owner.and(Some(claim.epoch))).chain(loans));
    epochs.sort_unstable();
    epochs.push(state.issued.epoch.next());
    let twice = epochs.windows(2).find(|pair| pair[0] >= pair[1])?[0];
    Some(Violation { promise: "P4", what: format!("epoch {twice} is assigned twice, or is not recorded") })
}

#[cfg(test)]
mod tests {
    use evener_core::common::{Epoch, NodeId};

    use super::*;
    use crate::oracle::{Handling, samples};

    #[test]
    fn two_owners_under_one_epoch_are_found() {
        let handling = |node, epoch| Handling { node: NodeId(node), epoch: Epoch(epoch), ..samples::handling(0) };
        let mut history = History::default();
        history.handlings = vec![handling(1, 1), handling(2, 2)];
        assert_eq!(check(&history), []);
        history.handlings.push(handling(1, 2));
        assert_eq!(check(&history).len(), 1);
        history.handlings[2].lent = true;
        assert_eq!(check(&history), [], "a borrower of a sequence receives the owner's epoch");
    }
}
