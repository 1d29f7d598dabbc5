//! Replies in JSON, except for pages of events, which are streamed line by line.

use evener_core::{append::Appended, id::Position};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::backup;
use crate::{
    api::{Reply, Verb},
    codes,
    error::ApiError,
};

#[derive(Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(rename = "Appended")]
pub(super) struct AppendedBody {
    first: u64,
    next: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    repeated: bool,
    /// Attributes that are probably mistakes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Encodes a reply; `None` for a page of events.
#[must_use]
pub fn encode(reply: &Reply) -> Option<Vec<u8>> {
    match reply {
        Reply::Appended(appended) => Some(text(&AppendedBody::from(*appended))),
        Reply::Many(answers) => Some(answers.iter().flat_map(|answer| appended_line(answer).into_bytes()).collect()),
        Reply::Page(_) => None,
        Reply::SavedSnapshot(saved) => Some(text(saved)),
        Reply::Tracked(tracked) => Some(text(tracked)),
        Reply::Processors(processors) => Some(text(processors)),
        Reply::Processor(processor) => Some(text(processor)),
        Reply::DeadLetters(letters) => Some(text(letters)),
        Reply::Busiest(sequences) => Some(text(sequences)),
        Reply::Contexts(contexts) => Some(text(contexts)),
        Reply::Status(status) => Some(text(status)),
        Reply::Cluster(cluster) => Some(text(cluster)),
        Reply::Operations(operations) => Some(text(operations)),
        Reply::Operation(operation) => Some(text(operation)),
        Reply::Backup(part) => Some(backup::encode(part)),
    }
}

/// Encodes the result of one append of a batch as a line.
#[must_use]
pub fn appended_line(answer: &Result<Appended, ApiError>) -> String {
    let json = match answer {
        Ok(appended) => serde_json::to_string(&AppendedBody::from(*appended)),
        Err(error) => serde_json::to_string(error),
    };
    json.expect("answers are plain values") + "\n"
}

/// Parses the reply to `verb`.
pub fn decode(verb: Verb, body: &[u8]) -> Result<Reply, ApiError> {
    match verb {
        Verb::Append => read::<AppendedBody>(body).map(|body| Reply::Appended(body.into())),
        Verb::AppendMany => {
            let lines = super::append::lines(body).map(appended_answer);
            lines.collect::<Result<Vec<_>, _>>().map(Reply::Many)
        }
        Verb::SaveSnapshot => read(body).map(Reply::SavedSnapshot),
        Verb::Tracked => read(body).map(Reply::Tracked),
        Verb::Processors => read(body).map(Reply::Processors),
        Verb::Processor => read(body).map(Reply::Processor),
        Verb::DeadLetters => read(body).map(Reply::DeadLetters),
        Verb::Busiest => read(body).map(Reply::Busiest),
        Verb::Contexts => read(body).map(Reply::Contexts),
        Verb::Status => read(body).map(Reply::Status),
        Verb::ClusterStatus => read(body).map(Reply::Cluster),
        Verb::Operations => read(body).map(Reply::Operations),
        Verb::Backup => backup::decode(body).map(Reply::Backup).map_err(|error| not_evener(&error)),
        Verb::Read | Verb::ReadBy | Verb::Tail => Err(not_evener("a page of events is sent line by line")),
        _ => read(body).map(Reply::Operation),
    }
}

fn appended_answer(line: &[u8]) -> Result<Result<Appended, ApiError>, ApiError> {
    match serde_json::from_slice::<AppendedBody>(line) {
        Ok(body) => Ok(Ok(body.into())),
        Err(_) => read::<ApiError>(line).map(Err),
    }
}

/// Parses an answer in JSON.
pub fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|error| not_evener(&error.to_string()))
}

fn text(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("answers are plain values")
}

fn not_evener(why: &str) -> ApiError {
    ApiError::new(&codes::NOT_EVENER, format!("failed to read the server's answer: {why}"))
}

impl From<Appended> for AppendedBody {
    fn from(appended: Appended) -> Self {
        Self { first: appended.first.0, next: appended.next.0, repeated: appended.repeated, warnings: Vec::new() }
    }
}

impl From<AppendedBody> for Appended {
    fn from(body: AppendedBody) -> Self {
        Self { first: Position(body.first), next: Position(body.next), repeated: body.repeated }
    }
}
