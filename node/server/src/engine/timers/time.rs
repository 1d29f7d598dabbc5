//! What operators decide about time: that events have expired, and that the log's time is set back.

use std::time::Duration;

use evener_api::internal::Answer;
use evener_cluster::SearchPhase;
use evener_core::{
    common::{LogIndex, Timestamp},
    erasure::{
        StorageChange,
        retention::{Confirmation, RetentionChange},
    },
    membership::clocks::LOG_AHEAD_MAX,
};
use serde_json::json;

use crate::{
    api::{ConfirmExpiry, ConfirmedExpiry, ResetTime, TimeReset},
    codes,
    engine::{events::read::first_at, local::Engine, status::sampler::own_contexts},
    error::ApiError,
    model::reset::time,
    text::describe::time_text,
};

impl Answer<ConfirmExpiry> for Engine {
    async fn answer(&self, request: &ConfirmExpiry) -> Result<ConfirmedExpiry, ApiError> {
        let limit = request.time.as_deref().map(time).transpose()?;
        let (last, now) = self.agreed_moment().await?;
        let mut periods = self.cluster().state().storage.retention.clone();
        if let Some(name) = &request.context {
            let only = self.check_context(name)?;
            periods.retain(|context, _| *context == only);
            if periods.is_empty() {
                let error = ApiError::new(&codes::INVALID_CHANGE, format!("context {name} has no retention period"));
                return Err(error.hint("set one with `evener context retain`"));
            }
        }
        let confirmation = Confirmation { before: last.next(), time: limit.map_or(now, |limit| limit.min(now)) };
        let mut reply = ConfirmedExpiry { time: time_text(confirmation.time), retention: Vec::new() };
        for (context, ms) in &periods {
            reply.retention.push(self.retention(*context, Some(Duration::from_millis(*ms))).await?);
        }
        if !request.dry_run && !periods.is_empty() {
            let change =
                StorageChange::Retention(RetentionChange::Confirm(periods.into_keys().collect(), confirmation));
            self.cluster().change_storage(change).await.map_err(|error| self.api_error(error))?;
            let events: u64 = reply.retention.iter().map(|it| it.expired).sum();
            let data =
                json!({"context": request.context, "time": reply.time, "events": events, "reason": request.reason});
            self.audit("expiry-confirmed", data).await;
        }
        Ok(reply)
    }
}

impl Answer<ResetTime> for Engine {
    async fn answer(&self, request: &ResetTime) -> Result<TimeReset, ApiError> {
        let ((_, to), cluster) = (self.agreed_moment().await?, self.cluster());
        let (from, resets) = (cluster.log_time(), cluster.time_resets());
        let contexts: Vec<_> = own_contexts(&cluster.state()).collect();
        let later = self.search_events(SearchPhase::Start, move |events| {
            let later = |context| first_at(events, &resets, context, to).map(|first| events.head(context).0 - first.0);
            contexts.into_iter().map(later).sum::<Result<u64, _>>()
        });
        let events = later.await?;
        let ahead = from.since(to) > LOG_AHEAD_MAX;
        let reply = TimeReset { ahead, from: time_text(from), to: time_text(to), events };
        if ahead && !request.dry_run {
            cluster.reset_time(to).await.map_err(|error| self.api_error(error))?;
            self.audit("time-reset", json!({"from": reply.from, "to": reply.to, "reason": request.reason})).await;
        }
        Ok(reply)
    }
}

impl Engine {
    /// Returns the last committed entry, and the time on which a majority agrees.
    async fn agreed_moment(&self) -> Result<(LogIndex, Timestamp), ApiError> {
        let last = self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let disagree = || {
            ApiError::new(&codes::REFUSED_BY_CLUSTER, "no majority of the voters agrees on the time")
                .hint("synchronize their clocks first")
        };
        Ok((last, self.cluster().agreed_time().ok_or_else(disagree)?))
    }
}
