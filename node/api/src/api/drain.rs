//! Requests to drain a node of its segments, and to undo that.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

macro_rules! request {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        #[non_exhaustive]
        #[must_use]
        pub struct $name {
            /// The name of the member.
            pub node: String,
            /// The operation id. A change that is repeated with the same id is made only once.
            pub operation: Option<Uuid>,
            /// The reason, which is stored with the operation.
            pub reason: Option<String>,
            /// Whether to report what would change, without changing it.
            #[serde(default)]
            pub dry_run: bool,
            /// The name of the caller's token. The server determines it.
            #[serde(skip)]
            #[doc(hidden)]
            pub principal: Option<String>,
        }

        impl $name {
            /// Creates the request for the member of this name, with a new operation id.
            pub fn new(node: impl Into<String>) -> Self {
                Self { node: node.into(), operation: Some(Uuid::new_v4()), ..Self::default() }
            }

            /// Sets the reason.
            pub fn because(self, reason: impl Into<String>) -> Self {
                Self { reason: Some(reason.into()), ..self }
            }
        }
    };
}

request! {
    /// A request to move all segments off a member, and to give it no others. It still votes and serves clients.
    DrainNode
}

request! {
    /// A request to let a drained member have segments again.
    UndrainNode
}
