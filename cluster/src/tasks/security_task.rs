//! Stops a node whose credentials do not fit its cluster, so that a secure cluster never falls back to plaintext.

use evener_core::{common::ClusterId, state::State};

use crate::{cluster::Cluster, config::Config};

const PLAINTEXT: &str = "this cluster is secure, and its nodes never run without TLS: start this node with --secure \
    or its --tls flags; if it has lost its folder `tls`, with --invite-file and a new invitation";

/// Checks a state in the log of this cluster.
pub(crate) fn check(config: &Config, cluster: ClusterId, state: &State) -> Result<(), String> {
    match &config.authenticator {
        None if state.access.is_secure => Err(PLAINTEXT.into()),
        // The log of a restored cluster begins with the authority of the old one.
        Some(authenticator) if state.cluster == cluster => authenticator.check_state(state),
        _ => Ok(()),
    }
}

/// Checks the state whenever it changes.
pub(crate) async fn run(node: Cluster) {
    let mut changes = node.changes();
    loop {
        let checked = check(&node.config, node.id(), &node.state());
        if let Err(why) = checked {
            return node.fail(why);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
