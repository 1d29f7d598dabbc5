//! Replies in JSON, except for pages of events, which are streamed line by line.

use evener_core::{common::Position, events::append::Appended};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::backup;
use crate::{
    api::{self, AnyReply, Verb, verbs},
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
}

macro_rules! replies {
    ($($verb:ident: $effect:ident($role:ident) $method:ident $path:literal, $words:literal, $about:literal
        $(, $request:ty => $reply:ty)?;)*) => {
        /// Encodes a reply; `None` for a page of events.
        #[must_use]
        pub fn encode_reply(reply: &AnyReply) -> Option<Vec<u8>> {
            Some(match reply {
                $($(AnyReply::$verb(reply) => text::<$reply>(reply),)?)*
                AnyReply::Append(appended) => text(&AppendedBody::from(*appended)),
                AnyReply::AppendMany(all) => all.iter().flat_map(|answer| appended_line(answer).into_bytes()).collect(),
                AnyReply::Read(_) => return None,
                AnyReply::Backup(part) => backup::encode(part),
                AnyReply::Change(operation) => text(operation),
            })
        }

        /// Parses the reply to `verb`.
        pub fn decode_reply(verb: Verb, body: &[u8]) -> Result<AnyReply, ApiError> {
            match verb {
                $($(Verb::$verb => read::<$reply>(body).map(AnyReply::$verb),)?)*
                Verb::Append => read::<AppendedBody>(body).map(|body| AnyReply::Append(body.into())),
                Verb::AppendMany => {
                    super::append::lines(body).map(appended_answer).collect::<Result<_, _>>().map(AnyReply::AppendMany)
                }
                Verb::Read | Verb::ReadBy | Verb::Tail => Err(not_evener("a page of events is sent line by line")),
                Verb::Backup => backup::decode(body).map(AnyReply::Backup).map_err(|error| not_evener(&error)),
                _ => read(body).map(AnyReply::Change),
            }
        }
    };
}

verbs!(replies);

/// Encodes the result of one append of a batch as a line.
#[must_use]
pub fn appended_line(answer: &Result<Appended, ApiError>) -> String {
    let json = match answer {
        Ok(appended) => serde_json::to_string(&AppendedBody::from(*appended)),
        Err(error) => serde_json::to_string(error),
    };
    json.expect("answers are plain values") + "\n"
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

fn text<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("answers are plain values")
}

fn not_evener(why: &str) -> ApiError {
    ApiError::new(&codes::NOT_EVENER, format!("failed to read the server's answer: {why}"))
}

impl From<Appended> for AppendedBody {
    fn from(appended: Appended) -> Self {
        Self { first: appended.first.0, next: appended.next.0, repeated: appended.repeated }
    }
}

impl From<AppendedBody> for Appended {
    fn from(body: AppendedBody) -> Self {
        Self { first: Position(body.first), next: Position(body.next), repeated: body.repeated }
    }
}
