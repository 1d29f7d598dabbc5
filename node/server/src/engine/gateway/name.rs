//! The names of applications' processors. A name includes its context, so any node can check access to it.

use std::borrow::Cow;

use evener_core::{
    access::{Grant, Role},
    state::{Scope, State},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const PREFIX: &str = "axon:";
/// Without these, a name is one word in a shell, a path and a list.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Returns the name under which an application's processor is listed: `axon:NAME` in the default context, and
/// `axon:CONTEXT:NAME` in others.
#[must_use]
pub fn processor_name(context: &str, processor: &str) -> String {
    let processor = utf8_percent_encode(processor, ESCAPED);
    match context {
        "default" => format!("{PREFIX}{processor}"),
        _ => format!("{PREFIX}{}:{processor}", utf8_percent_encode(context, ESCAPED)),
    }
}

/// Returns the context if this is the name of an application's processor. A processor in the log takes precedence.
pub(crate) fn context_of<'n>(state: &State, name: &'n str) -> Option<Cow<'n, str>> {
    let rest = name.strip_prefix(PREFIX).filter(|_| state.all_versions(name).next().is_none())?;
    Some(percent_decode_str(rest.split_once(':').map_or("default", |(context, _)| context)).decode_utf8_lossy())
}

/// Extends [`State::permits`] to applications' processors.
pub(crate) fn permits(state: &State, grant: &Grant, role: Role, scope: Scope<'_>) -> bool {
    let context = if let Scope::Processor(name) = scope { context_of(state, name) } else { None };
    state.permits(grant, role, scope) && context.is_none_or(|it| state.permits(grant, role, Scope::ContextName(&it)))
}
