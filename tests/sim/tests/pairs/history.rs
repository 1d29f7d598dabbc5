//! Histories: up to four operations in a row, drawn from every verb that changes a processor, a context or stored data.

use evener::internal::{TABLE, Verb};
use evener_sim::sim_rng::SimRng;

use super::{
    disturbance::{Disturbance, Operation},
    script::{LONG_LIVED_FROM, Script},
    steps::{Remedy, Step},
};

const LENGTH_MAX: u64 = 4;

/// What a history draws from: operations in consecutive seconds, with the verbs that they use.
const DRAWN: &[(&[Operation], &[Verb])] = {
    use Operation::{Copy, Deploy, EraseGuest, Other, Promote, Replay, ResetAsNew, Restore, Split};
    &[
        (&[Restore], &[Verb::Backup, Verb::AppendMany, Verb::ConfirmExpiry]),
        (&[Copy], &[Verb::AppendMany, Verb::ImportTimers]),
        (&[Replay], &[Verb::Reset]),
        (&[ResetAsNew], &[Verb::Reset]),
        (&[EraseGuest], &[Verb::Erase]),
        (&[Split], &[Verb::Split]),
        (&[Deploy, Promote], &[Verb::Create, Verb::Promote]),
        (&[Deploy, Promote, Other(Step::RollBack)], &[Verb::Promote]),
        (&[Other(Step::RollBack)], &[Verb::Promote]),
        (&[Other(Step::DeleteReplaced)], &[Verb::Delete]),
        (&[Other(Step::Recreate)], &[Verb::Delete, Verb::Create]),
        (&[Other(Step::Restart)], &[]),
        (&[Other(Step::Blink)], &[Verb::Pause, Verb::Resume, Verb::PauseTimers, Verb::ResumeTimers]),
        (&[Other(Step::Edit)], &[Verb::EditProcessor]),
        (&[Other(Step::Throttle)], &[Verb::Throttle]),
        (&[Other(Step::Scale)], &[Verb::Scale]),
        (&[Other(Step::Merge)], &[Verb::Merge]),
        (&[Other(Step::Pin)], &[Verb::Move, Verb::Claim, Verb::Unpin]),
        (&[Other(Step::Release)], &[Verb::Release]),
        (&[Other(Step::DeadLetter(Remedy::Retry))], &[Verb::Retry]),
        (&[Other(Step::DeadLetter(Remedy::Edit))], &[Verb::Edit]),
        (&[Other(Step::DeadLetter(Remedy::Skip))], &[Verb::Skip]),
        (&[Other(Step::DeadLetter(Remedy::Drop))], &[Verb::Drop]),
        (&[Other(Step::EvictTenant), Other(Step::AdmitTenant)], &[Verb::Erase, Verb::CreateContext]),
        (&[Other(Step::SpareContexts)], &[Verb::CreateContext, Verb::MergeContexts, Verb::DeleteContext]),
    ]
};

/// The other verbs that change anything, with the reasons why no history draws them.
const NOT_DRAWN: &[(&[Verb], &str)] = &[
    (
        &[Verb::Append, Verb::SaveSnapshot, Verb::ChangeTimers, Verb::CancelTimer],
        "the application does this throughout",
    ),
    (&[Verb::Retain], "it is drawn as a setting for the whole run"),
    (&[Verb::SkipEvent], "it needs `on_error: stop`, and moves a token as the skip of a dead letter does"),
    (&[Verb::AdoptArchive, Verb::RepairArchive, Verb::AbandonObject], "it needs a damaged or disputed archive"),
    (&[Verb::ResetTime, Verb::AdvanceTime], "it changes the times that the runs compare"),
    (&[Verb::Join, Verb::Leave, Verb::Transfer, Verb::DrainNode, Verb::UndrainNode], "it needs a second node"),
    (&[Verb::SetLimit], "the application is far below every limit"),
    (&[Verb::CreateToken, Verb::RevokeToken, Verb::Invite, Verb::RotateCa], "it changes only who has access"),
    (&[Verb::ReportBridge, Verb::ForgetBridge], "it changes only the status of a bridge"),
];

/// The settings of a run, and what its operator does.
#[derive(Debug)]
pub(super) struct History {
    pub(super) case: Vec<Disturbance>,
    pub(super) operations: Vec<(u64, Operation)>,
}

impl History {
    pub(super) fn new(script: &Script) -> Self {
        let rng = &mut SimRng::new(script.seed).derive("history");
        let expiry = rng.pick(&[None, None, Some(Disturbance::Retention), Some(Disturbance::Stubs)]);
        let others = [Disturbance::Archive, Disturbance::Merged].into_iter().filter(|_| rng.once_in(3));
        let (mut case, mut all) = (Vec::from_iter(expiry.into_iter().chain(others)), Vec::new());
        for _ in 0..rng.between(1, LENGTH_MAX).max(rng.between(1, LENGTH_MAX)) {
            // The script has one time for a restore, and one guest.
            let is_possible = |it: &&[Operation]| {
                !it.iter().any(|it| matches!(it, Operation::Restore | Operation::EraseGuest) && all.contains(it))
            };
            let drawn = rng.pick(&Vec::from_iter(DRAWN.iter().map(|(operations, _)| *operations).filter(is_possible)));
            all.extend(drawn);
        }
        let (backup, restore) = (*script.imported.start(), *script.imported.end());
        let mut operations = match all.iter().position(|it| *it == Operation::Restore) {
            Some(nth) => {
                let before = (0..backup).rev().zip(all[..nth].iter().copied().rev());
                before.chain([(backup, Operation::BackUp)]).chain((restore..).zip(all[nth..].to_vec())).collect()
            }
            None => Vec::from_iter((rng.between(12, 30)..).zip(all.clone())),
        };
        if all.contains(&Operation::EraseGuest) {
            let first = operations.iter().map(|(at, _)| *at).min().unwrap();
            operations.push(((LONG_LIVED_FROM - 2).min(first - 1), Operation::AdmitGuest));
            case.push(Disturbance::Erasure);
        }
        operations.sort_by_key(|(at, _)| *at);
        Self { case, operations }
    }
}

#[test]
fn each_verb_that_changes_anything_is_drawn_or_has_a_reason_not_to_be() {
    for entry in TABLE.iter().filter(|entry| entry.effect != Verb::Read.entry().effect) {
        let is_drawn = DRAWN.iter().any(|(_, verbs)| verbs.contains(&entry.verb));
        let has_reason = NOT_DRAWN.iter().any(|(verbs, _)| verbs.contains(&entry.verb));
        assert!(is_drawn != has_reason, "list `{}` either in DRAWN or in NOT_DRAWN", entry.words);
    }
}
