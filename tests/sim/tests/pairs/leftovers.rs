//! The search for payloads on the disk and in the bucket. Each payload has a canary, a text that says what it is.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener::{Criteria, Erased};
use evener_core::effects::process::END_TYPE;
use tokio::time::sleep;

use super::{
    Fallible,
    disturbance::{Disturbance, GUEST},
    run::Run,
    script::PERIOD,
    shop::tab_of,
    site::Site,
};

const MARK: &str = "canary:";
/// The retention periods within which an idle cluster must have removed what nothing needs.
const PERIODS_MAX: u32 = 6;

pub(super) fn canary(what: &str) -> String {
    format!("{MARK}{what};")
}

/// Checks that erased payloads are gone. With retention, exactly those of live processes and pending timers remain.
pub(super) async fn check(run: &Run<'_>) -> Fallible {
    if !run.has_retention() && !run.has(Disturbance::Erasure) {
        return Ok(());
    }
    let (needed, mut found) = (needed(run).await?, BTreeMap::new());
    for _ in 0..PERIODS_MAX {
        sleep(Duration::from_secs(PERIOD + 1)).await;
        found = places(&run.site.stored());
        if let Some(lost) = needed.iter().find(|canary| !found.contains_key(*canary)) {
            return Err(format!("{lost} is still needed, but stored nowhere").into());
        }
        found.retain(|canary, _| !needed.contains(canary) && (run.has_retention() || canary.contains(GUEST)));
        if found.is_empty() {
            return Ok(());
        }
    }
    let some = Vec::from_iter(found.iter().take(5));
    Err(format!("{} payloads that nothing needs are still stored, such as {some:?}", found.len()).into())
}

pub(super) fn has_payload_only_in_bucket(site: &Site) -> bool {
    site.bucket.as_ref().is_some_and(|bucket| !bucket.objects.lock().is_empty())
        && places(&site.stored()).len() > places(&site.disk.image().files()).len()
}

async fn needed(run: &Run<'_>) -> Fallible<BTreeSet<String>> {
    let mut needed = BTreeSet::new();
    for event in run.pending().await?.into_iter().filter_map(|timer| timer.event) {
        needed.extend(canaries(event.get().as_bytes()));
    }
    for customer in &run.script.customers {
        let records = run.site.node.read(Criteria::ANY).stream(tab_of(customer)).erased(Erased::Skip).await?.events;
        let live = records.iter().rev().take_while(|it| it.event.kind != END_TYPE);
        needed.extend(live.flat_map(|it| canaries(&it.event.data)));
    }
    Ok(needed)
}

/// Returns each canary with a file that has it.
fn places(files: &[(String, Vec<u8>)]) -> BTreeMap<String, String> {
    files.iter().flat_map(|(name, bytes)| canaries(bytes).into_iter().map(|canary| (canary, name.clone()))).collect()
}

fn canaries(bytes: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    text.split(MARK).skip(1).filter_map(|rest| Some(canary(rest.split_once(';')?.0))).collect()
}
