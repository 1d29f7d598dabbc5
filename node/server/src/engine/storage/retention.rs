//! Sets the retention periods of contexts, and lists them with the erasures.

use std::{ops::RangeInclusive, time::Duration};

use evener_api::internal::Answer;
use evener_core::{command::Outcome, common::ContextId, erasure::StorageChange};
use serde_json::json;
use tokio::time::timeout;

use super::erasures;
use crate::{
    api::{Erasures, ListErasures, Retain, Retention},
    codes,
    engine::local::{ANSWER_WAIT, Engine},
    error::ApiError,
    settings::Value,
    text::describe::time_text,
};

/// The valid retention periods.
const PERIODS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);

impl Answer<Retain> for Engine {
    async fn answer(&self, request: &Retain) -> Result<Retention, ApiError> {
        let period = period(&request.period)?;
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let context = self.check_context(&request.name)?;
        // A dry run is refused for the same contexts.
        if let Some(Outcome::Refused(why)) = self.cluster().state().refusal_unless_own(context) {
            return Err(why.into());
        }
        let retention = self.retention(context, period).await?;
        let drop_stubs = self.set_drop_stubs(context, request).await?;
        let retention = Retention { drop_stubs, ..retention };
        if !request.dry_run {
            let change = StorageChange::Retain(context, period.map(|period| period.as_millis() as u64));
            self.cluster().change_storage(change).await.map_err(|error| self.api_error(error))?;
            let mut data = json!({"context": retention.context, "period": retention.period, "reason": request.reason});
            data["drop_stubs"] = drop_stubs.into();
            self.audit("retention-set", data).await;
        }
        Ok(retention)
    }
}

impl Answer<ListErasures> for Engine {
    async fn answer(&self, _: &ListErasures) -> Result<Erasures, ApiError> {
        // The list is needed before a restore, when there may be no majority.
        let _ = timeout(ANSWER_WAIT, self.cluster().barrier()).await;
        let (retention, state) = (self.retentions().await?, self.cluster().state());
        let erasures = state.storage.erasures.iter().map(|erasure| erasures::shown(&state, erasure)).collect();
        Ok(Erasures { erasures, retention, missing_before: state.erasures_missing_before() })
    }
}

impl Engine {
    /// Returns the contexts that have a retention period.
    async fn retentions(&self) -> Result<Vec<Retention>, ApiError> {
        let (periods, mut all) = (self.cluster().state().storage.retention.clone(), Vec::new());
        for (context, ms) in periods {
            all.push(self.retention(context, Some(Duration::from_millis(ms))).await?);
        }
        Ok(all)
    }

    /// Returns what has expired in a context, if it has this period.
    pub(in crate::engine) async fn retention(
        &self,
        id: ContextId,
        period: Option<Duration>,
    ) -> Result<Retention, ApiError> {
        let unreadable = |error: std::io::Error| ApiError::new(&codes::UNREADABLE, error.to_string());
        let expiry = self.cluster().expiry(id, period.unwrap_or(Duration::MAX)).await.map_err(unreadable)?;
        let expired_snapshots = self.cluster().expired_snapshots(id, &expiry).await.map_err(unreadable)?;
        let (drop_stubs, first) = (self.drops_stubs(id), self.cluster().events().first(id).0);
        let state = self.cluster().state();
        let Retain { name: context, period, .. } = Retain::new(state.context_name(id), period);
        let merged = state.contexts.iter().filter(|(other, _)| **other != id && state.has_events_of(**other, id));
        Ok(Retention {
            context,
            period,
            drop_stubs,
            first,
            erased_before: expiry.erased.0,
            expired: expiry.expired.0.saturating_sub(expiry.erased.0),
            waits_for: expiry.waits_for,
            live_processes: state.processes.get(&id).map_or(0, |live| live.spared.len() as u64),
            hold: expiry.hold.map(|hold| hold.name().into()),
            last_expired: expiry.last_recorded.map(time_text),
            expired_snapshots,
            merged_into: merged.map(|(_, known)| known.name.clone()).collect(),
        })
    }
}

fn period(text: &str) -> Result<Option<Duration>, ApiError> {
    match Duration::parse(text) {
        Ok(period) if PERIODS.contains(&period) => Ok(Some(period)),
        _ if text == Retain::FOREVER => Ok(None),
        _ => Err(ApiError::new(&codes::INVALID_CHANGE, format!("the retention period {text:?} is invalid"))
            .hint("give a time from 1s to 36500d, such as 12h or 90d, or `forever`")),
    }
}
