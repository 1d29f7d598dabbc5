//! The errors of the cluster, as callers get them.

use evener_core::events::append::Refusal;

use super::ApiError;
use crate::codes;

impl From<evener_cluster::Error> for ApiError {
    fn from(error: evener_cluster::Error) -> Self {
        use evener_cluster::{Class as Theirs, ErrorReason};
        let evener_cluster::Error { class, reason, message, retry_after, refusal, why, .. } = error;
        let refused = refusal.map(|refusal| match *refusal {
            Refusal::Duplicate { stored, .. } if reason == Some(ErrorReason::OnlyStubs) => Self::only_stubs(stored),
            refusal => refusal.into(),
        });
        let refused = refused.or_else(|| why.map(|why| Self::from(*why)));
        let error = match (refused, class) {
            (Some(refused), _) => refused,
            (None, _) if reason == Some(ErrorReason::Outdated) => Self::new(&codes::OUTDATED_READ_VERSION, message),
            (None, _) if reason == Some(ErrorReason::Archive) => Self::new(&codes::BUCKET, message),
            (None, _) if reason == Some(ErrorReason::ConditionBudget) => {
                Self::new(&codes::LIMIT, message).hint("a condition searches only the events from its marker on")
            }
            (None, _) if reason == Some(ErrorReason::Damaged) => {
                Self::new(&codes::UNREADABLE, message).hint("see \"Data may be damaged\" in the runbook")
            }
            (None, Theirs::Invalid) => Self::new(&codes::INVALID_CHANGE, message),
            (None, Theirs::Conflict) => Self::new(&codes::EXISTS, message),
            // The level rises a moment after the last member is upgraded, so a client may still repeat the request.
            (None, _) if reason == Some(ErrorReason::OlderMember) => {
                Self::new(&codes::STOPPING, message).hint("`evener cluster status` shows the version of each member")
            }
            // Another node may accept what this one refuses because it is not the leader or has stopped.
            (None, Theirs::Refused) => Self::new(&codes::STOPPING, message),
            (None, Theirs::Unknown) => Self::new(&codes::OUTCOME_UNKNOWN, message),
            (None, Theirs::Overloaded) => {
                let code = match reason {
                    Some(ErrorReason::DiskReserve) => &codes::DISK_RESERVE,
                    Some(ErrorReason::NoLeader) => &codes::NO_LEADER,
                    _ => &codes::OVERLOADED,
                };
                Self::new(code, message)
            }
        };
        match retry_after {
            Some(wait) => error.retry_after(wait),
            None => error,
        }
    }
}
