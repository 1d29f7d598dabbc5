//! Requests that know the type of their reply, one for each verb: `node.get(ask::Contexts)` returns the contexts.

use evener_core::{
    append::{self, Appended},
    id::ContextId,
};
use serde_json::Value;
use uuid::Uuid;

use super::{Answers, Change, Reply, Request, Verb, verbs};
use crate::{api, codes, error::ApiError};

/// A request with a typed reply.
pub trait Ask: Send {
    /// The reply.
    type Reply;

    /// Sends the request.
    #[doc(hidden)]
    fn send(self, to: &(impl Answers + ?Sized)) -> impl Future<Output = Result<Self::Reply, ApiError>> + Send;
}

impl Ask for Change {
    type Reply = api::Operation;

    async fn send(self, to: &(impl Answers + ?Sized)) -> Result<Self::Reply, ApiError> {
        let Reply::Operation(operation) = to.call(Request::Change(self)).await? else { return Err(mismatch()) };
        Ok(operation)
    }
}

/// Names a verb within the repetition of its reply.
macro_rules! verb_of {
    ($verb:ident, $reply:ident) => {
        Verb::$verb
    };
}

macro_rules! requests {
    ($($section:ident {$(
        $verb:ident: $effect:ident($role:ident) $method:ident $path:literal, $words:literal, $about:literal
        $(asks $(($($field:ident: $type:ty),*))? -> $variant:ident($reply:ty))?
        $(json $request:ident -> $answer:ty)? $({ $($change:tt)* })?;
    )*})*) => {
        $($($(
            #[doc = concat!("A request to ", $about, ".")]
            #[derive(Clone, Debug)]
            pub struct $verb $(($(pub $type),*))?;

            impl Ask for $verb {
                type Reply = $reply;

                async fn send(self, to: &(impl Answers + ?Sized)) -> Result<$reply, ApiError> {
                    let Self $(($($field),*))? = self;
                    let reply = to.call(Request::$verb $(($($field),*))?).await?;
                    if let Reply::$variant(reply) = reply { Ok(reply) } else { Err(mismatch()) }
                }
            }
        )?$(
            impl Ask for api::$request {
                type Reply = $answer;

                async fn send(self, to: &(impl Answers + ?Sized)) -> Result<$answer, ApiError> {
                    let reply = to.call_json(&JsonRequest::$verb(self)).await?;
                    serde_json::from_value(reply).map_err(|error| {
                        ApiError::new(&codes::NOT_EVENER, format!("failed to read the server's answer: {error}"))
                    })
                }
            }
        )?)*)*

        impl Request {
            /// Returns its verb.
            #[doc(hidden)]
            pub fn verb(&self) -> Verb {
                match self {
                    $($($(Self::$verb { .. } => verb_of!($verb, $variant),)?)*)*
                    Self::Change(change) => change.what.verb(),
                }
            }
        }

        /// The request of a `json` verb.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum JsonRequest {
            $($($(#[doc = concat!("A request to ", $about, ".")] $verb(api::$request),)?)*)*
        }

        impl JsonRequest {
            /// Returns the function that parses the fields of a verb's request, if it is a `json` verb.
            pub(crate) fn parser(verb: Verb) -> Option<fn(Value) -> serde_json::Result<Self>> {
                match verb {
                    $($($(Verb::$verb => {
                        Some(|fields| serde_json::from_value::<api::$request>(fields).map(Self::$verb))
                    })?)*)*
                    _ => None,
                }
            }

            /// Returns its verb and its fields.
            #[doc(hidden)]
            pub fn parts(&self) -> (Verb, Value) {
                let (verb, fields) = match self {
                    $($($(Self::$verb(request) => (Verb::$verb, serde_json::to_value::<&api::$request>(request)),)?)*)*
                };
                (verb, fields.expect("fields are plain values"))
            }

            /// Passes the request to the function that answers its verb.
            #[doc(hidden)]
            pub async fn answer<A>(&self, by: &A) -> Result<Value, ApiError>
            where
                $($($(A: Answer<api::$request>,)?)*)*
            {
                let reply = match self {
                    $($($(Self::$verb(request) => serde_json::to_value::<$answer>(by.answer(request).await?),)?)*)*
                };
                Ok(reply.expect("replies are plain values"))
            }
        }
    };
}

verbs!(requests);

/// Answers the request of one `json` verb. The engine implements it for each.
#[doc(hidden)]
pub trait Answer<R: Ask> {
    fn answer(&self, request: &R) -> impl Future<Output = Result<R::Reply, ApiError>> + Send;
}

/// Returns the error for a reply of another kind than was asked for.
#[doc(hidden)]
pub fn mismatch() -> ApiError {
    ApiError::new(&codes::BUG, "the answer does not match the request")
}
