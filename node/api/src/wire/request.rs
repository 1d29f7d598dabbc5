//! The requests of all verbs over HTTP.

use evener_core::{
    common::{ContextId, FeatureLevel},
    events::context,
};
use serde_json::Value;

use super::{
    Call, append, backup, change,
    encoding::Encoding,
    operations,
    query::{self, Query},
    read, snapshot,
};
use crate::{
    api::{self, AnyRequest, Verb, ask, verbs},
    error::ApiError,
};

/// Implements other encodings, each from a function that parses and one that writes.
macro_rules! encodings {
    ($($type:ty: $parse:expr, $write:expr;)*) => {$(
        impl Encoding for $type {
            fn parse(_: Verb, call: &Call) -> Result<Self, ApiError> {
                let parse: fn(&Call, &mut Query) -> Result<Self, ApiError> = $parse;
                let mut query = Query::parse(&call.query)?;
                let request = parse(call, &mut query)?;
                query.finish().map(|()| request)
            }

            fn write(&self, _: Verb) -> Call {
                let write: fn(&Self) -> Call = $write;
                write(self)
            }
        }
    )*};
}

encodings! {
    ask::SaveSnapshot: |call, _| snapshot::parse(&call.body).map(Self), |it| Call::of_body(snapshot::write(&it.0));
    ask::Tracked:
        |call, query| Ok(Self(query.text("context")?.as_deref().map_or(ContextId::DEFAULT, context::of), call.name()?)),
        |Self(id, source)| Call::of_name(source).with("context", (*id != ContextId::DEFAULT).then(|| id.to_string()));
    ask::Processors: |_, _| Ok(Self), |_| Call::default();
    ask::Processor: |call, _| call.name().map(Self), |it| Call::of_name(&it.0);
    ask::DeadLetters:
        |call, query| Ok(Self(call.name()?, query.any_text("sequence")?)),
        |Self(name, sequence)| Call::of_name(name).with("sequence", sequence.clone());
    ask::Busiest: |call, _| call.name().map(Self), |it| Call::of_name(&it.0);
    ask::Contexts: |_, _| Ok(Self), |_| Call::default();
    ask::Status: |_, _| Ok(Self), |_| Call::default();
    ask::ClusterStatus: |_, _| Ok(Self), |_| Call::default();
    ask::Operation: |call, _| change::operation_id(&call.name()?).map(Self), |it| Call::of_name(&it.0.to_string());
}

impl Encoding for ask::Operations {
    fn parse(_: Verb, call: &Call) -> Result<Self, ApiError> {
        operations::parse(&call.query).map(Self)
    }

    fn write(&self, _: Verb) -> Call {
        Call { query: operations::write(&self.0), ..Call::default() }
    }
}

macro_rules! requests {
    ($($verb:ident: $effect:ident($role:ident) $method:ident $path:literal, $words:literal, $about:literal
        $(, $request:ty => $reply:ty)?;)*) => {
        impl Call {
            /// Parses a request that was sent to the route of `verb`.
            pub fn to_request(&self, verb: Verb) -> Result<AnyRequest, ApiError> {
                let (context, body) = (|| append::context_of(&self.query), &self.body);
                Ok(match verb {
                    $($(Verb::$verb => AnyRequest::$verb(<$request as Encoding>::parse(verb, self)?),)?)*
                    Verb::Append => AnyRequest::Append(ask::Append(append::parse_in(context()?, body)?)),
                    Verb::AppendMany => {
                        let context = context()?;
                        let lines = append::lines(body).map(|line| append::parse_in(context, line));
                        AnyRequest::AppendMany(ask::AppendMany(lines.collect::<Result<_, _>>()?))
                    }
                    Verb::Read | Verb::Tail => AnyRequest::Read(read::parse_query(&self.query, verb == Verb::Tail)?),
                    Verb::ReadBy => AnyRequest::Read(read::parse_body(context()?, body)?),
                    Verb::Backup => {
                        let mut query = Query::parse(&self.query)?;
                        query.number("level")?;
                        query.finish()?;
                        AnyRequest::Backup(ask::Backup(super::json(body)?))
                    }
                    _ => AnyRequest::Change(change::parse(verb, self)?),
                })
            }

            /// Encodes a request for the route of its verb. The options of a read are sent only over gRPC.
            #[must_use]
            pub fn of_request(request: &AnyRequest) -> Self {
                match request {
                    $($(AnyRequest::$verb(request) => <$request as Encoding>::write(request, Verb::$verb),)?)*
                    AnyRequest::Append(it) => Self::of_body(append::write(&it.0).into_bytes()),
                    AnyRequest::AppendMany(all) => {
                        Self::of_body(all.0.iter().map(|it| append::write(it) + "\n").collect::<String>().into_bytes())
                    }
                    AnyRequest::Read(it) if it.is_tail => Self { query: read::to_query(&it.read), ..Self::default() },
                    AnyRequest::Read(it) => Self::of_body(read::to_body(&it.read)),
                    // Without the level, a node of the previous release takes the client for an older one.
                    AnyRequest::Backup(it) => {
                        Self::of_body(backup::write(&it.0)).with("level", Some(FeatureLevel::CURRENT.0.to_string()))
                    }
                    AnyRequest::Change(request) => change::write(request),
                }
            }
        }

        /// Returns the fields of a request that changes something, for the audit trail.
        #[must_use]
        pub fn fields_of(request: &AnyRequest) -> Value {
            match request {
                $($(AnyRequest::$verb(request) => <$request as Encoding>::fields(request),)?)*
                AnyRequest::Change(request) => change::all_fields(request),
                _ => Value::Null,
            }
        }
    };
}

verbs!(requests);

impl Call {
    fn of_body(body: Vec<u8>) -> Self {
        Self { body, ..Self::default() }
    }

    fn of_name(name: &str) -> Self {
        Self { path: vec![name.to_owned()], ..Self::default() }
    }

    fn with(mut self, parameter: &str, text: Option<String>) -> Self {
        query::push_some(&mut self.query, parameter, text);
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        ResetAt, ResetOptions, ResetRequest,
        api::{BackupRequest, Change, CreateToken, ListTokens, RevokeToken, Role, What},
    };

    fn reset(request: ResetRequest, reset: ResetOptions) -> AnyRequest {
        AnyRequest::Change(Change {
            as_of: evener_core::command::Mark::parse("2b-3-00c0ffee"),
            reset,
            ..Change::new(What::Reset("p".into(), request))
        })
    }

    #[test]
    fn a_request_arrives_as_it_was_sent() {
        let reason = Some("leaked & 100% gone".to_owned());
        let backup = |offset| AnyRequest::Backup(ask::Backup(BackupRequest { offset, ..BackupRequest::default() }));
        let (at, plain) = (ResetRequest::to(ResetAt::Time("2026-01-31T08:00:00Z".into())), ResetOptions::default());
        for request in [
            AnyRequest::Tokens(ListTokens {}),
            AnyRequest::RevokeToken(RevokeToken { name: "7".into(), reason, dry_run: true }),
            AnyRequest::CreateToken(CreateToken { roles: vec![Role::Read], rate: Some(5), ..CreateToken::default() }),
            backup(BackupRequest::REWRITES),
            backup(BackupRequest::COMPLETED),
            reset(at.clone(), plain.as_new().producer_time()),
            // The context is the user's, whatever it contains.
            reset(ResetRequest { context: Some(json!({"evener/as-new": 1})), ..at }, plain),
        ] {
            assert_eq!(Call::of_request(&request).to_request(request.verb()), Ok(request));
        }
    }
}
