//! The bridges to brokers. Each reports to any node, which keeps that in memory and tells the other members.
//!
//! That an inbound bridge exists must outlast the bridge and all nodes, or the verdict would miss that it has stopped.
//! So its first report appends an event to the context `system`, and so does forgetting it. An outbound bridge has its
//! processor instead.

use std::{collections::BTreeMap, sync::Arc};

use evener_api::internal::Answer;
use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, NodeId, Position},
    events::{Criteria, Event, append, context},
    processor::dead_letter::truncate,
    status::health::{BRIDGE_GRACE, BridgeFacts, BridgeState},
};
use serde_json::json;
use tokio::time::timeout;
use uuid::Uuid;

use super::facts::seconds;
use crate::{
    api::{Bridge, BridgeReported, ForgetBridge, ListBridges, Read, ReportBridge},
    codes,
    engine::{
        cluster::node_status::reports,
        events::{read::snapshot::first, system_events::event},
        local::{
            ANSWER_WAIT, Engine,
            bridge_reports::{BRIDGES_MAX, Heard, Key},
            peers::Report,
        },
    },
    error::ApiError,
};

/// The longest name of a bridge, and the most bytes that are kept of each other text in its report.
const TEXT_BYTES_MAX: u32 = 400;
const TAG: &str = "bridge";
const STARTED: &str = "evener.bridge-started.v1";
const FORGOTTEN: &str = "evener.bridge-forgotten.v1";

impl Answer<ReportBridge> for Engine {
    async fn answer(&self, report: &ReportBridge) -> Result<BridgeReported, ApiError> {
        let text = |text: &str| truncate(&text.replace(char::is_control, " "), TEXT_BYTES_MAX);
        if report.name.is_empty() || report.name != text(&report.name) {
            let message = format!("the name of a bridge must be one line of 1 to {TEXT_BYTES_MAX} bytes");
            return Err(ApiError::new(&codes::BAD_BODY, message));
        }
        let mut kept = report.clone();
        let words = |why: &str| text(&Vec::from_iter(why.split_whitespace()).join(" "));
        (kept.target, kept.waits_for) = (text(&report.target), report.waits_for.as_deref().map(words));
        let of_processor = || self.cluster().state().processor(&report.name).map(|it| it.definition.context);
        let context = if report.outbound { of_processor() } else { Some(report.context_id()) };
        // A context that does not exist is known only by the name in the report.
        let named = report.context.clone().filter(|name| !report.outbound && *name == text(name));
        kept.context = named.or(context.map(|context| context.0.to_string()));
        self.monitor().bridges.keep(kept);
        let key = (report.context_id(), report.name.clone());
        if !report.outbound && self.cluster().state().contexts.contains_key(&key.0) {
            register(self, &key).await?;
        }
        Ok(BridgeReported::default())
    }
}

impl Answer<ListBridges> for Engine {
    async fn answer(&self, _: &ListBridges) -> Result<Vec<Bridge>, ApiError> {
        Ok(list(self, &reports(self).await).await)
    }
}

impl Answer<ForgetBridge> for Engine {
    async fn answer(&self, ForgetBridge { name, context, dry_run, .. }: &ForgetBridge) -> Result<Bridge, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let context = context.as_deref().unwrap_or("default");
        let is_meant = |it: &Bridge| (&it.name, &*it.context, &*it.direction) == (name, context, "in");
        let Some(bridge) = list(self, &reports(self).await).await.into_iter().find(is_meant) else {
            let message = format!("context {context} has no inbound bridge {name}");
            let hint = "`evener bridge list` shows the bridges; remove an outbound one with `evener processor delete`";
            return Err(ApiError::new(&codes::INVALID_CHANGE, message).hint(hint));
        };
        if bridge.state != "stopped" {
            let hint = format!("stop it, and repeat the command after {} s", BRIDGE_GRACE.as_secs());
            return Err(ApiError::new(&codes::INVALID_CHANGE, format!("bridge {name} is {}", bridge.state)).hint(hint));
        }
        if !dry_run {
            record(self, FORGOTTEN, &(context::of(context), name.clone())).await?;
        }
        Ok(bridge)
    }
}

/// Returns the bridges that are registered or have reported recently.
pub(in crate::engine) async fn list(engine: &Engine, reports: &BTreeMap<NodeId, Arc<Report>>) -> Vec<Bridge> {
    let _ = timeout(ANSWER_WAIT / 4, read_registrations(engine)).await;
    let registered = engine.monitor().bridges.registered.lock().1.clone();
    // A node that has restarted may have had a report.
    let unheard_ms = reports.values().map(|report| report.status.uptime_s * 1_000).min().unwrap_or(0);
    let state = engine.cluster().state();
    let unheard = |(context, name): &Key| {
        let (name, direction) = (name.clone(), "in".into());
        let bridge = Bridge { name, direction, state: "stopped".into(), ..Bridge::default() };
        Heard { context: *context, age_ms: unheard_ms, bridge }
    };
    let mut heard: Vec<_> = reports.values().flat_map(|it| it.details.bridges.clone()).collect();
    let is_stale = |it: &Heard| u128::from(it.age_ms) > BRIDGE_GRACE.as_millis();
    // The process that works stands for its bridge, and not a standby. The first of each key is taken.
    heard.sort_by_key(|it| (is_stale(it), !is_stale(it) && it.bridge.waits_for.is_some(), it.age_ms));
    heard.extend(registered.iter().map(unheard));
    let mut all = BTreeMap::new();
    for mut it in heard {
        let key = (it.context, it.bridge.name.clone());
        if is_stale(&it) || it.bridge.state == "stopped" {
            if it.bridge.direction == "out" || !registered.contains(&key) || !state.contexts.contains_key(&key.0) {
                continue;
            }
            (it.bridge.state, it.bridge.state_seconds) = ("stopped".into(), it.age_ms as f64 / 1_000.0);
        }
        if state.contexts.contains_key(&key.0) || it.bridge.context.is_empty() {
            it.bridge.context = state.context_name(key.0);
        }
        all.entry((key.1, key.0, it.bridge.direction.clone())).or_insert(it.bridge);
    }
    all.into_values().collect()
}

pub(in crate::engine) fn facts(bridge: &Bridge) -> BridgeFacts {
    let state = match &bridge.waits_for {
        _ if bridge.state == "stopped" => BridgeState::Silent(seconds(bridge.state_seconds)),
        Some(why) => BridgeState::Waiting(seconds(bridge.state_seconds), why.clone()),
        None => BridgeState::Running,
    };
    let (name, context) = (bridge.name.clone(), bridge.context.clone());
    BridgeFacts { name, context, state, lag_messages: bridge.lag_messages, lag: seconds(bridge.lag_seconds) }
}

async fn register(engine: &Engine, key: &Key) -> Result<(), ApiError> {
    if read_registrations(engine).await.is_none() {
        return Ok(());
    }
    let others = {
        let (_, registered) = &*engine.monitor().bridges.registered.lock();
        (!registered.contains(key)).then_some(registered.len())
    };
    match others {
        None => Ok(()),
        Some(..BRIDGES_MAX) => record(engine, STARTED, key).await,
        Some(_) => {
            let message = format!("the cluster has {BRIDGES_MAX} inbound bridges (bridges_max)");
            Err(ApiError::new(&codes::LIMIT, message).hint("remove stopped ones with `evener bridge forget`"))
        }
    }
}

/// Appends an event about a bridge. Its key and its tags identify the bridge, since an erasure leaves those.
async fn record(engine: &Engine, kind: &str, (context, name): &Key) -> Result<(), ApiError> {
    let (cluster, id) = (engine.cluster(), Uuid::new_v4());
    let data = json!({"bridge": name, "context": cluster.state().context_name(*context)});
    let event = event(cluster.id(), id.to_string(), kind.into(), "", cluster.wall_time(), &data);
    let tags = vec![TAG.into(), format!("{TAG}={}", context.0)];
    let events = vec![Event { stream: None, key: Some(name.clone()), tags, ..event }];
    let request = append::Request { context: ContextId::SYSTEM, request: id, events, ..append::Request::default() };
    engine.append_own(&request).await.map(drop)
}

/// Applies the new events about bridges. Returns `None` if they cannot be read now.
async fn read_registrations(engine: &Engine) -> Option<()> {
    let registered = &engine.monitor().bridges.registered;
    loop {
        let (from, head) = (registered.lock().0, engine.cluster().events().head(ContextId::SYSTEM));
        if from >= head {
            return Some(());
        }
        let criteria = Criteria::tags([TAG]);
        let next = Read { context: ContextId::SYSTEM, from, to: Some(head), criteria, ..Read::default() };
        let search = engine.cluster().search(SearchPhase::Continue, move |events| first(events, &next));
        let found = search.await.ok()?.ok()?;
        let (position, keys) = &mut *registered.lock();
        // Another request may have read the same event meanwhile.
        if *position != from {
            continue;
        }
        *position = found.as_ref().map_or(head, |stored| Position(stored.position.0 + 1));
        match found.as_ref().and_then(|stored| Some((&*stored.event.kind, key_of(&stored.event)?))) {
            Some((STARTED, key)) => _ = keys.insert(key),
            Some((FORGOTTEN, key)) => _ = keys.remove(&key),
            _ => {}
        }
    }
}

fn key_of(event: &Event) -> Option<Key> {
    let context = event.tags.iter().find_map(|tag| tag.strip_prefix(TAG)?.strip_prefix('=')?.parse().ok())?;
    Some((ContextId(context), event.key.clone()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        api::Ask,
        engine::{local::bridge_reports::Bridges, tests::alone},
    };

    async fn report(engine: &Engine, name: &str, waits_for: Option<&str>) -> Result<BridgeReported, ApiError> {
        let mut report = ReportBridge::default();
        (report.name, report.instance) = (name.into(), waits_for.is_some().into());
        report.waits_for = waits_for.map(Into::into);
        report.send(engine).await
    }

    async fn states(engine: &Engine) -> Vec<String> {
        ListBridges::default().send(engine).await.unwrap().into_iter().map(|bridge| bridge.state).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_bridge_is_listed_until_it_has_stopped_and_is_forgotten() {
        let (engine, mut forget) = (alone().await, ForgetBridge::default());
        forget.name = "b".into();
        report(&engine, "b", Some("a standby")).await.unwrap();
        assert_eq!(states(&engine).await, ["waiting"]);
        report(&engine, "b", None).await.unwrap();
        assert_eq!(states(&engine).await, ["running"]);
        assert!(forget.clone().send(&engine).await.unwrap_err().message.contains("is running"));
        tokio::time::sleep(BRIDGE_GRACE * 2).await;
        assert_eq!(states(&engine).await, ["stopped"]);
        // As after a restart.
        let Bridges { reports, registered } = &engine.monitor().bridges;
        (*reports.lock(), *registered.lock()) = Default::default();
        assert_eq!(states(&engine).await, ["stopped"]);
        forget.send(&engine).await.unwrap();
        assert_eq!((states(&engine).await.len(), engine.cluster().state().head(ContextId::SYSTEM).0), (0, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn p10_bridges_and_their_texts_are_bounded() {
        let (engine, long) = (alone().await, "x".repeat(TEXT_BYTES_MAX as usize + 1));
        assert!(report(&engine, &long, None).await.unwrap_err().is(&codes::BAD_BODY));
        for nth in 0..BRIDGES_MAX {
            report(&engine, &nth.to_string(), Some(&long)).await.unwrap();
        }
        assert!(report(&engine, "more", Some(&long)).await.unwrap_err().is(&codes::LIMIT));
        let heard = engine.monitor().bridges.heard();
        assert_eq!((heard.len(), heard[0].bridge.waits_for.as_deref()), (BRIDGES_MAX, Some(&long[1..])));
    }
}
