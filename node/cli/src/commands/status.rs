//! `evener status`

use super::{
    Server,
    output::{count, maybe, span, table},
};
use evener::{
    engine::{Security, Status, ask},
    error::ApiError,
    internal::{clock_words, security_risks},
    status::ActorStatus,
};

/// Shows the status.
pub(super) fn show(server: &Server) -> Result<(), ApiError> {
    let status = server.get("failed to read the status of the node", ask::Status)?;
    server.format().show(&status, || text(&status))
}

fn security_text(security: &Security) -> String {
    let expires = security.certificate_expires.iter().map(|time| format!("; the certificate expires at {time}"));
    let expires = expires.chain(security.ca_expires.iter().map(|time| format!("\nits CA expires at {time}")));
    let risks = security_risks(security).into_iter().filter(|(_, applies, _)| *applies);
    let notes: String =
        expires.chain(risks.map(|(name, _, warning)| format!("\nwarning ({name}): {warning}"))).collect();
    format!("security: {}{notes}\n", security.mode)
}

fn text(status: &Status) -> String {
    let security = status.security.as_ref().map(security_text).unwrap_or_default();
    let trouble = status.trouble.as_ref().map(|why| format!("NOTHING CAN BE WRITTEN: {why}\n\n")).unwrap_or_default();
    let clock = clock_words(status.clock_ahead_ms, status.log_ahead_ms).map(|note| format!("{note}\n"));
    let clock = clock.unwrap_or_default();
    let room = match &status.disk.appends_refused {
        Some(why) => format!("disk: appends are refused: {why}"),
        None => format!(
            "disk: {} MiB free, appends are refused below {} MiB; the log takes {} MiB",
            count(status.disk.free_bytes >> 20),
            count(status.disk.reserve_bytes >> 20),
            count(status.disk.log_bytes >> 20)
        ),
    };
    let segments: String = status.segments_wanted.iter().map(|wanted| wanted.text() + "\n").collect();
    format!(
        "{trouble}{} {}, {} in term {}, leader {}, up {}\n\
         the next event gets position {}\n\
         log index: applied {}, on disk {}, state {} at {}\n{room}\n{security}{clock}{segments}\n{}",
        status.node,
        status.version,
        status.role,
        status.term,
        maybe(status.leader.as_ref()),
        span(status.uptime_s),
        count(status.head),
        status.applied,
        status.durable,
        status.state_hash.hash,
        status.state_hash.index,
        actors_table(&status.actors)
    )
}

/// Formats the actors of a node.
pub(super) fn actors_table(actors: &[ActorStatus]) -> String {
    let rows = actors.iter().map(|actor| {
        [
            actor.name.clone(),
            actor.kind.clone(),
            actor.phase.clone(),
            actor.queue.to_string(),
            actor.restarts.to_string(),
            maybe(actor.last_error.as_ref()),
        ]
    });
    table(["actor", "kind", "phase", "queue", "restarts", "last error"], rows)
}
