//! Sets the retention periods of contexts, and lists them with the erasures.

use std::{ops::RangeInclusive, time::Duration};

use evener_cluster::Selector;
use evener_core::{erasure::StorageChange, id::ContextId};
use serde_json::json;
use tokio::time::timeout;

use super::{
    erasures,
    local::{ANSWER_WAIT, Engine},
};
use crate::{
    api::{Answer, Erasures, ListErasures, Retain, Retention},
    codes,
    error::ApiError,
    settings::Value,
};

/// The valid retention periods.
const PERIODS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);

impl Answer<Retain> for Engine {
    async fn answer(&self, request: &Retain) -> Result<Retention, ApiError> {
        let period = period(&request.period)?;
        self.check_can_erase().await?;
        let context = self.check_context(&request.name)?;
        // A dry run is refused for the same contexts.
        let erasable = self.cluster().prepare_erasure(&request.name, Selector::SupersededSnapshots).await;
        erasable.map_err(|error| self.api_error(error))?;
        let retention = Retention { drop_stubs: request.drop_stubs, ..self.retention(context, period).await? };
        self.set_drop_stubs(context, request).await?;
        if !request.dry_run {
            let change = StorageChange::Retain(context, period.map(|period| period.as_millis() as u64));
            self.cluster().change_storage(change).await.map_err(|error| self.api_error(error))?;
            let mut data = json!({"context": retention.context, "period": retention.period, "reason": request.reason});
            data["drop_stubs"] = request.drop_stubs.into();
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
        Ok(Erasures { erasures, retention })
    }
}

impl Engine {
    /// Returns the contexts that have a retention period.
    pub(super) async fn retentions(&self) -> Result<Vec<Retention>, ApiError> {
        let (periods, mut all) = (self.cluster().state().storage.retention.clone(), Vec::new());
        for (context, ms) in periods {
            all.push(self.retention(context, Some(Duration::from_millis(ms))).await?);
        }
        Ok(all)
    }

    async fn retention(&self, context: ContextId, period: Option<Duration>) -> Result<Retention, ApiError> {
        let expiry = self.cluster().expiry(context, period.unwrap_or(Duration::MAX)).await;
        let expiry = expiry.map_err(|error| ApiError::new(&codes::UNREADABLE, error.to_string()))?;
        let (drop_stubs, first) = (self.drops_stubs(context), self.cluster().events().first(context).0);
        let Retain { name: context, period, .. } = Retain::new(self.cluster().state().context_name(context), period);
        let (erased_before, expired) = (expiry.erased.0, expiry.expired.0.saturating_sub(expiry.erased.0));
        Ok(Retention { drop_stubs, first, context, period, erased_before, expired, waits_for: expiry.waits_for })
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
