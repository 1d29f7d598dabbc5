//! `evener erase --repeat`. It succeeds only if no event that the saved erasures took can be read.

use std::path::Path;

use evener::{
    Erased, Position,
    client::{Client, Reading},
    codes,
    engine::{Erase, Erasure, ListErasures, Read, Retention},
    error::ApiError,
    internal::{ReadEvents, printable::printable},
};
use evener_core::events::context;
use futures::{StreamExt, stream};

use super::{PATIENCE, completed, outcome, saved::Saved, send};
use crate::commands::{
    args::{ChangeArgs, DestructiveArgs, confirm},
    block_on,
    output::some,
};

/// The erasures that are requested at a time, so that they share rounds.
const IN_FLIGHT: usize = 32;

/// The answers to some requests.
#[derive(Default)]
struct Answers {
    done: Vec<(Erasure, Erase)>,
    refused: Vec<(ApiError, Erase)>,
}

/// Repeats the erasures in a file. Those of contexts and events that the cluster does not have are left out.
pub(super) fn run(file: &Path, wait: bool, args: &DestructiveArgs) -> Result<(), ApiError> {
    let ChangeArgs { dry_run, ref server, .. } = args.changing;
    let (saved, client) = (Saved::read(file)?, server.client_with(PATIENCE)?);
    let requests = Vec::from_iter(saved.erasures.iter().filter_map(Erasure::request));
    let (erasures, mut failures) = block_on(async {
        if !args.yes && !dry_run {
            confirm_all(&client, &requests).await?;
        }
        let Answers { mut done, mut refused } = send_all(&client, &requests, dry_run).await?;
        if !dry_run {
            // Later erasures may have taken the events that these have left.
            let again = send_all(&client, &Vec::from_iter(refused.into_iter().map(|it| it.1)), false).await?;
            done.extend(again.done);
            refused = again.refused;
        }
        for (erasure, request) in done.iter_mut().filter(|_| wait) {
            request.operation = Some(erasure.operation);
            *erasure = completed(&client, request, server.timeout).await?;
        }
        let named = |(error, request): (ApiError, Erase)| {
            error.doing(format!("failed to repeat the erasure {}", request.operation.unwrap_or_default()))
        };
        let mut failures = Vec::from_iter(refused.into_iter().map(named));
        failures.extend(not_expired(&client, &saved.retention).await?);
        Ok((Vec::from_iter(done.into_iter().map(|(erasure, _)| erasure)), failures))
    })?;
    failures.extend(missing(&saved, &erasures));
    let line =
        |it: &Erasure| if dry_run && it.stage != "dry-run" { format!("already {}", outcome(it)) } else { outcome(it) };
    server.format().show_done(&erasures, || erasures.iter().map(line).collect())?;
    failures.iter().skip(1).for_each(|error| eprintln!("failed: {}", printable(&error.message)));
    failures.into_iter().next().map_or(Ok(()), Err)
}

async fn confirm_all(client: &Client, requests: &[Erase]) -> Result<(), ApiError> {
    let Answers { done, refused } = send_all(client, requests, true).await?;
    let new = Vec::from_iter(done.iter().map(|(trial, _)| trial).filter(|it| it.stage == "dry-run"));
    new.iter().for_each(|trial| outcome(trial).lines().for_each(|line| eprintln!("{}", printable(line))));
    refused.iter().for_each(|(error, _)| eprintln!("refused: {}", printable(&error.message)));
    confirm("erase", &format!("this repeats {} permanently", some(new.len() as u64, "erasure")))
}

async fn send_all(client: &Client, requests: &[Erase], dry_run: bool) -> Result<Answers, ApiError> {
    let mut all = Answers::default();
    // The others have the same effect in any order.
    let commutes = |request: &Erase| !request.delete_context && request.keep_snapshot.is_none();
    for run in requests.chunk_by(|one, next| commutes(one) && commutes(next)) {
        let sent = stream::iter(run.iter().cloned()).map(|mut request| async move {
            request.dry_run = dry_run;
            (send(client, &request).await, request)
        });
        let mut answers = sent.buffered(IN_FLIGHT);
        while let Some((answer, request)) = answers.next().await {
            match answer {
                Err(error) if error.is(&codes::UNKNOWN_CONTEXT) || error.is(&codes::HISTORY_CHANGED) => {
                    eprintln!("left out: {}", printable(&error.message));
                }
                Err(error) if !error.may_repeat() => all.refused.push((error, request)),
                answer => all.done.push((answer?, request)),
            }
        }
    }
    Ok(all)
}

/// Returns the error for a file that lacks erasures, unless the backup has them.
fn missing(saved: &Saved, answers: &[Erasure]) -> Option<ApiError> {
    // A repetition has a later time than its original, and a backup that has an erasure has all earlier ones.
    let key = |it: &Erasure| Some((it.operation, it.recorded.as_ref()?.parse::<jiff::Timestamp>().ok()?));
    let is_restored = |saved: &Erasure| answers.iter().filter_map(key).any(|it| Some(it) == key(saved));
    saved.gaps().any(|next| !next.is_some_and(is_restored)).then(|| {
        ApiError::new(&codes::NOT_ALL_ERASED, "the file may lack erasures, whose events are then readable again").hint(
            "repeat the output of `evener read --context system --type evener.events-erased.v1` from the old cluster \
             too, or restore a later backup",
        )
    })
}

/// Returns an error for each context in which events that had expired can be read again.
async fn not_expired(client: &Client, saved: &[Retention]) -> Result<Vec<ApiError>, ApiError> {
    let (now, mut errors) = (client.get(ListErasures::default()).await?.retention, Vec::new());
    for Retention { context: name, period, erased_before, .. } in saved {
        let expired = now.iter().find(|it| it.context == *name).map_or(0, |it| it.erased_before);
        if expired >= *erased_before {
            continue;
        }
        let (from, to) = (Position(expired), Some(Position(*erased_before)));
        let read = Read { context: context::of(name), from, to, limit: Some(1), ..Read::default() };
        match Reading::new(client.clone(), ReadEvents::read(read)).erased(Erased::Skip).all().await {
            Ok(page) if page.events.is_empty() => {}
            Ok(_) => {
                let why = format!("events of context {name} that had expired are readable again");
                let hint = format!(
                    "run `evener context retain {name} {period}` and `evener context confirm-expiry {name}`, and \
                     repeat this command once they have expired"
                );
                errors.push(ApiError::new(&codes::NOT_ALL_ERASED, why).hint(hint));
            }
            Err(error) if error.is(&codes::UNKNOWN_CONTEXT) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(errors)
}
