//! The checks that a dry run makes in place of the cluster: the context, the limits, and ids that are repeated.

use std::{collections::HashMap, time::Duration};

use evener_core::{
    common::{ContextId, Limits, name},
    events::{EventContent, context},
};
use uuid::Uuid;

use super::entry::{Entry, Fingerprint};
use crate::commands::output::{count, some};
use evener::{
    client::Client,
    codes,
    engine::{Ask, Context, ask},
    error::ApiError,
};

/// How long the cluster may take to answer, unless --timeout is given.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// The number of problems after which a dry run stops.
const PROBLEMS_MAX: usize = 100;
/// The most ids that are remembered, in about 350 MB.
const IDS_MAX: usize = 7_000_000;

/// A running dry run.
pub(super) struct DryRun {
    limits: Limits,
    /// The first line with each id, and its event.
    ids: HashMap<Uuid, (u64, Fingerprint)>,
    ids_max: usize,
    /// The first line whose id is not remembered.
    forgotten_from: Option<u64>,
    problems: Vec<ApiError>,
    /// Why the cluster's own limits are not known.
    unknown_limits: Option<String>,
    /// The name of the context, if it does not exist. It may be created before the import.
    missing_context: Option<String>,
}

impl DryRun {
    /// Asks the cluster for its limits and its contexts. It need not answer.
    pub(super) async fn start(client: &Client, context_name: Option<&str>, timeout: Option<Duration>) -> Self {
        let (mut dry_run, time) = (Self::new(IDS_MAX), timeout.unwrap_or(ANSWER_TIME));
        let status = ask_each(client, ask::ClusterStatus, time).await;
        if let Some(name) = context_name {
            let is_down = status.as_ref().is_err_and(ApiError::may_repeat);
            let contexts = if is_down { None } else { ask_each(client, ask::Contexts, time).await.ok() };
            let is_listed = |listed: &Context| context::of(&listed.name) == context::of(name);
            match check_context(name, contexts.as_deref().unwrap_or_default()) {
                Err(error) => dry_run.problems.push(error),
                Ok(()) if contexts.as_ref().is_none_or(|contexts| contexts.iter().any(is_listed)) => {}
                Ok(()) => dry_run.missing_context = Some(name.to_owned()),
            }
        }
        match status {
            Ok(cluster) => dry_run.limits = cluster.limits,
            Err(error) => dry_run.unknown_limits = Some(error.message),
        }
        dry_run
    }

    fn new(ids_max: usize) -> Self {
        let (limits, ids, problems) = (Limits::DEFAULT, HashMap::new(), Vec::new());
        Self { limits, ids, ids_max, forgotten_from: None, problems, unknown_limits: None, missing_context: None }
    }

    /// Checks an event against the limits and the events before it.
    pub(super) fn check(&mut self, entry: &Entry) -> Result<(), ApiError> {
        let Entry { line, event, is_row, .. } = entry;
        event.within(&self.limits, 0)?;
        let fingerprint = Fingerprint::of(event, *is_row);
        match self.ids.get(&event.id).copied() {
            Some((first, earlier)) if !earlier.matches(fingerprint) => {
                let id = event.given_id.as_deref().unwrap_or_default();
                let message = format!("line {first} has the same id {id:?} and source, but different content");
                let hint = "if both lines are the same event, remove the later one; otherwise give it its own id";
                return Err(ApiError::new(&codes::OTHER_CONTENT, message).hint(hint));
            }
            Some(_) => {}
            None if self.ids.len() < self.ids_max => {
                self.ids.insert(event.id, (*line, fingerprint));
            }
            None => self.forgotten_from = self.forgotten_from.or(Some(*line)),
        }
        Ok(())
    }

    /// Records a problem. Returns the last one that fits, which ends the dry run.
    pub(super) fn record(&mut self, problem: ApiError) -> Result<(), ApiError> {
        if self.problems.len() + 1 >= PROBLEMS_MAX {
            return Err(problem);
        }
        self.problems.push(problem);
        Ok(())
    }

    /// Returns what was not checked.
    pub(super) fn notes(&self) -> Vec<String> {
        let limits = self.unknown_limits.iter().map(|why| format!("checked against the default limits: {why}"));
        let ids = self.forgotten_from.iter().map(|line| {
            format!("from line {line} on, ids were compared only with the first {}", count(self.ids_max as u64))
        });
        let context = self.missing_context.iter().map(|name| {
            format!("there is no context {name:?} yet: run `evener context create {name}` before the import")
        });
        limits.chain(ids).chain(context).collect()
    }

    /// Returns the first problem, with the messages of the others.
    pub(super) fn finish(mut self, result: Result<(), ApiError>) -> Result<(), ApiError> {
        self.problems.extend(result.err());
        let found = self.problems.len();
        let mut lines: Vec<_> = self.problems.iter().map(|problem| problem.message.clone()).collect();
        if found > 1 {
            let rest = if found >= PROBLEMS_MAX { "; the rest of the file was not checked" } else { "" };
            lines.push(format!("{} found{rest}", some(found as u64, "problem")));
        }
        match self.problems.into_iter().next() {
            Some(first) => Err(ApiError { message: lines.join("\n"), ..first }),
            None => Ok(()),
        }
    }
}

/// Tries each server once, so that a dry run without a cluster does not wait for one.
async fn ask_each<A: Ask + Clone>(client: &Client, request: A, time: Duration) -> Result<A::Reply, ApiError> {
    let once = client.clone().with_retry_time(Duration::ZERO);
    let attempts = async {
        for _ in 1..once.servers().len() {
            if let Ok(reply) = once.get(request.clone()).await {
                return Ok(reply);
            }
        }
        once.get(request.clone()).await
    };
    let answer = tokio::time::timeout(time, attempts).await;
    answer.unwrap_or_else(|_| Err(ApiError::new(&codes::NO_SERVER, "no server has answered in time")))
}

/// Checks that events can be appended to a context, or could be once it is created.
fn check_context(given: &str, contexts: &[Context]) -> Result<(), ApiError> {
    let id = context::of(given);
    if id == ContextId::SYSTEM {
        return Err(ApiError::new(&codes::SYSTEM_CONTEXT, "only Evener appends to the context `system`"));
    }
    match contexts.iter().find(|listed| context::of(&listed.name) == id) {
        Some(listed) if listed.merges.is_empty() => Ok(()),
        Some(listed) => {
            let message = format!("the context {given:?} is merged from other contexts and has no events of its own");
            Err(ApiError::new(&codes::INVALID_CHANGE, message).hint(format!("name one of {:?}", listed.merges)))
        }
        None => name::check(given).map_err(|why| {
            ApiError::new(&codes::UNKNOWN_CONTEXT, format!("there is no context {given:?}: its name {why}"))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_a_dry_run_remembers_a_bounded_number_of_ids() {
        let mut dry_run = DryRun::new(1);
        let mut accepts = |line: u64, id: &str| {
            let json = format!(r#"{{"id":"{id}","source":"/s","type":"t","data":{line}}}"#);
            dry_run.check(&Entry::of_object(line, evener::cloudevent::from_json(&json).unwrap(), None)).is_ok()
        };
        assert_eq!([accepts(1, "a"), accepts(2, "b"), accepts(3, "b"), accepts(4, "a")], [true, true, true, false]);
        assert_eq!(dry_run.notes(), ["from line 2 on, ids were compared only with the first 1"]);
    }
}
