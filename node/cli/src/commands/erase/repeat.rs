//! `evener erase --repeat`

use std::path::Path;

use evener::{
    client::Client,
    codes,
    engine::{Erase, Erasure, Erasures},
    error::ApiError,
    internal::printable::printable,
    wire::without_bom,
};
use evener_core::erasure::COMPLETED_KEPT;
use futures::{StreamExt, stream};
use serde_json::Value;

use super::{PATIENCE, completed, outcome, send};
use crate::commands::{
    args::{ChangeArgs, DestructiveArgs, confirm},
    block_on,
    output::some,
};

/// The erasures that are requested at a time, so that they share rounds.
const IN_FLIGHT: usize = 32;

/// Repeats the erasures in a file. Those of contexts and events that the cluster does not have are left out.
pub(super) fn run(file: &Path, wait: bool, args: &DestructiveArgs) -> Result<(), ApiError> {
    let ChangeArgs { dry_run, ref server, .. } = args.changing;
    let (requests, client) = (requests_in(file)?, server.client_with(PATIENCE)?);
    let (erasures, refused) = block_on(async {
        if !args.yes && !dry_run {
            let (trials, _) = send_all(&client, &requests, true).await?;
            let new: Vec<_> = trials.iter().map(|(trial, _)| trial).filter(|it| it.stage == "dry-run").collect();
            new.iter().for_each(|trial| outcome(trial).lines().for_each(|line| eprintln!("{}", printable(line))));
            confirm("erase", &format!("this repeats {} permanently", some(new.len() as u64, "erasure")))?;
        }
        let (mut done, refused) = send_all(&client, &requests, dry_run).await?;
        for (erasure, request) in done.iter_mut().filter(|_| wait) {
            *erasure = completed(&client, request, server.timeout).await?;
        }
        Ok((done.into_iter().map(|(erasure, _)| erasure).collect::<Vec<_>>(), refused))
    })?;
    let line =
        |it: &Erasure| if dry_run && it.stage != "dry-run" { format!("already {}", outcome(it)) } else { outcome(it) };
    server.format().show_done(&erasures, || erasures.iter().map(line).collect())?;
    refused.map_or(Ok(()), Err)
}

/// Returns the erasures with their requests, and the first refusal.
async fn send_all(
    client: &Client,
    requests: &[Erase],
    dry_run: bool,
) -> Result<(Vec<(Erasure, Erase)>, Option<ApiError>), ApiError> {
    let (mut done, mut refused) = (Vec::new(), None);
    // The others have the same effect in any order.
    let commutes = |request: &Erase| !request.delete_context && request.keep_snapshot.is_none();
    for run in requests.chunk_by(|one, next| commutes(one) && commutes(next)) {
        let sent = stream::iter(run.iter().cloned()).map(|mut request| async move {
            request.dry_run = dry_run;
            send(client, &request).await.map(|erasure| (erasure, request))
        });
        let mut answers = sent.buffered(IN_FLIGHT);
        while let Some(answer) = answers.next().await {
            match answer {
                Err(error) if error.is(&codes::UNKNOWN_CONTEXT) || error.is(&codes::HISTORY_CHANGED) => {
                    eprintln!("left out: {}", printable(&error.message));
                }
                Err(error) if !error.may_repeat() => {
                    eprintln!("refused: {}", printable(&error.message));
                    refused.get_or_insert(error);
                }
                answer => done.push(answer?),
            }
        }
    }
    Ok((done, refused))
}

/// Returns the requests of the erasures in a file, except those of retention periods.
fn requests_in(file: &Path) -> Result<Vec<Erase>, ApiError> {
    let wrong = |why: &dyn std::fmt::Display| {
        ApiError::new(&codes::FILE, format!("failed to read erasures from {}: {why}", file.display()))
            .hint("give the output of `evener erasures -o json`")
    };
    let text = std::fs::File::open(file).map(encoding_rs_io::DecodeReaderBytes::new).and_then(std::io::read_to_string);
    let (text, mut erasures) = (text.map_err(|error| wrong(&error))?, Vec::new());
    if without_bom(text.as_bytes()).trim_ascii().is_empty() {
        return Err(wrong(&"it is empty"));
    }
    for value in serde_json::Deserializer::from_slice(without_bom(text.as_bytes())).into_iter::<Value>() {
        erasures.extend(value.and_then(listed).map_err(|error| wrong(&error))?);
    }
    for expiry in erasures.iter().filter(|erasure| erasure.target == "retention") {
        let context = printable(&expiry.context);
        eprintln!("left out: the expiry of events in {context}; check its period with `evener erasures`");
    }
    let requested = erasures.iter().filter(|erasure| erasure.target != "retention");
    let invalid = |it: &Erasure| wrong(&format!("the erasure {} has no valid target or time", it.operation));
    requested.map(|it| it.request().ok_or_else(|| invalid(it))).collect()
}

/// Returns the erasures of an audit event, of an array of those, or of a list.
fn listed(mut value: Value) -> serde_json::Result<Vec<Erasure>> {
    if let Value::Array(events) = value {
        return Ok(events.into_iter().map(listed).collect::<Result<Vec<_>, _>>()?.concat());
    }
    if !value["data"].is_object() && !value["erasures"].is_array() && value["data_erased"] != true {
        return Err(serde::de::Error::custom("it has neither a list of erasures nor their audit events"));
    }
    if value["data_erased"] == true {
        eprintln!("left out: an erasure whose audit event is erased");
        return Ok(Vec::new());
    }
    if let Some(data) = value.get_mut("data") {
        let mut erasure: Erasure = serde_json::from_value(data.take())?;
        erasure.recorded = erasure.recorded.or_else(|| value["time"].as_str().map(str::to_owned));
        return Ok(vec![erasure]);
    }
    let Erasures { erasures, .. } = serde_json::from_value(value)?;
    if erasures.len() >= COMPLETED_KEPT {
        eprintln!("warning: the list is full, so older erasures may be missing; repeat their audit events too");
    }
    Ok(erasures)
}
