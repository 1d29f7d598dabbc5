//! Moves the applications to the next host without failing their calls.
//!
//! While the Java connector reconnects, it fails every call that another thread begins. So the host first holds new
//! commands and queries back, and lets the running ones finish: handlers are then idle, and callers wait. Once the
//! applications have reconnected, it delivers what it has held on their old streams. A client keeps those open until
//! its unsubscriptions are acknowledged, for at most five seconds.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use crate::{
    bus::Admission,
    hosting::{DRAIN_WAIT, Hosting},
};

/// How long running calls may take before the applications are asked to move.
pub(crate) const QUIET_WAIT: Duration = Duration::from_secs(2);
/// How long the held calls wait for all instances to arrive at the next host.
const RECONNECT_WAIT: Duration = Duration::from_millis(2_500);
/// How often that is checked. The calls wait as long again, because an instance subscribes as it arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Performs each handover of this node. `clients` has a task for each control stream.
pub(crate) async fn run(hosting: &Hosting, admission: &Admission, clients: &TaskTracker) {
    loop {
        hosting.resigned().await;
        let Some(node) = hosting.other().filter(|_| !clients.is_empty()) else {
            hosting.dismiss();
            continue;
        };
        admission.hold(true);
        let _ = timeout(QUIET_WAIT, admission.quiet()).await;
        let count = clients.len();
        hosting.is_moving.send_replace(true);
        hosting.dismiss();
        let arrival = async {
            while hosting.node.instances_of(&node).await < Some(count) {
                sleep(POLL_INTERVAL).await;
            }
            sleep(POLL_INTERVAL).await;
        };
        let _ = timeout(RECONNECT_WAIT, arrival).await;
        admission.hold(false);
        let _ = timeout(DRAIN_WAIT - RECONNECT_WAIT, admission.quiet()).await;
        hosting.is_moving.send_replace(false);
    }
}
