//! What a node keeps in memory about the bridges to brokers.

use std::collections::{BTreeMap, BTreeSet};

use evener_core::common::{ContextId, Position};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::api::{Bridge, ReportBridge};

/// The most inbound bridges of a cluster, and the most processes whose reports a node keeps.
pub(in crate::engine) const BRIDGES_MAX: usize = 1_024;

/// The context and the name of a bridge.
pub(in crate::engine) type Key = (ContextId, String);

/// What this node knows of the bridges.
#[derive(Default)]
pub(in crate::engine) struct Bridges {
    /// The last report of each process.
    pub reports: Mutex<BTreeMap<(Key, u32), (Instant, ReportBridge)>>,
    /// The inbound bridges, according to the events before this position.
    pub registered: Mutex<(Position, BTreeSet<Key>)>,
}

/// A report, as a node passes it on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Heard {
    pub(in crate::engine) context: ContextId,
    pub(in crate::engine) age_ms: u64,
    pub(in crate::engine) bridge: Bridge,
}

impl Bridges {
    pub(in crate::engine) fn heard(&self) -> Vec<Heard> {
        let heard = |(at, report): &(Instant, ReportBridge)| {
            let bridge = Bridge {
                name: report.name.clone(),
                context: report.context.clone().unwrap_or_default(),
                direction: if report.outbound { "out" } else { "in" }.into(),
                target: report.target.clone(),
                state: if report.waits_for.is_some() { "waiting" } else { "running" }.into(),
                state_seconds: report.waiting_ms as f64 / 1_000.0,
                waits_for: report.waits_for.clone(),
                lag_messages: report.lag_messages,
                lag_seconds: report.lag_ms as f64 / 1_000.0,
            };
            Heard { context: report.context_id(), age_ms: at.elapsed().as_millis() as u64, bridge }
        };
        self.reports.lock().values().map(heard).collect()
    }

    pub(in crate::engine) fn keep(&self, report: ReportBridge) {
        let mut reports = self.reports.lock();
        reports.insert(((report.context_id(), report.name.clone()), report.instance), (Instant::now(), report));
        if reports.len() > BRIDGES_MAX {
            let oldest = reports.iter().min_by_key(|(_, (at, _))| *at).map(|(key, _)| key.clone());
            reports.remove(&oldest.expect("there are reports"));
        }
    }
}
