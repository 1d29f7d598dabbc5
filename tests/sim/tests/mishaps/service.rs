//! What the handlers call, and the ways in which it fails.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use evener::handler::Verdict;
use tokio::time::Instant;

/// The key that needs no service.
pub(super) const SPARED: &str = "key-0";
const BLIP: Duration = Duration::from_millis(300);
const REFUSAL_WAIT: Duration = Duration::from_secs(1);

/// By default it works.
#[derive(Debug, Default)]
pub(super) struct Service {
    pub outage: Option<Outage>,
    /// The nodes or workers that cannot reach it.
    pub broken: BTreeSet<u64>,
    /// The calls that it takes in a second, and what the handler makes of a refusal.
    pub limit: Option<(u32, Refusal)>,
    /// When its token bucket, which holds the calls of one second, is full again.
    pub full: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Outage {
    pub during: Range<Instant>,
    /// When it works for a moment.
    pub blips: Vec<Instant>,
    pub spares_a_key: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Refusal {
    Error,
    RetryAfter,
    Unavailable,
}

impl Service {
    pub(super) fn call(&mut self, place: u64, key: &str) -> Verdict {
        let now = Instant::now();
        if self.broken.contains(&place) {
            return Verdict::retry("the secret is missing");
        }
        if let Some(outage) = self.outage.as_ref().filter(|outage| outage.during.contains(&now)) {
            let is_blip = outage.blips.iter().any(|blip| (*blip..*blip + BLIP).contains(&now));
            if !is_blip && !(outage.spares_a_key && key == SPARED) {
                return Verdict::retry("the database is down");
            }
        }
        let Some((rate, refusal)) = self.limit else { return Verdict::Handled };
        let full = self.full.map_or(now, |full| full.max(now)) + Duration::from_secs(1) / rate;
        if full - now <= Duration::from_secs(1) {
            self.full = Some(full);
            return Verdict::Handled;
        }
        let (cause, after) = ("429 Too Many Requests".into(), Some(REFUSAL_WAIT));
        match refusal {
            Refusal::Error => Verdict::Retry { cause, after: None },
            Refusal::RetryAfter => Verdict::Retry { cause, after },
            Refusal::Unavailable => Verdict::Unable { cause, after },
        }
    }
}
