//! Changes in JSON. Each may have an operation id, a reason, and a dry-run flag.

use evener_core::{
    common::{Position, SegmentId},
    processor::Kept,
};
use serde::Deserialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::{
    Call, as_of,
    dead_letter_edit::{self, take_data, with_data},
    definition, definition_edit,
    fields::{Common, plain, rest, take_flag, value, wrong},
    promotion,
    query::Query,
    reset, selection,
};
use crate::{
    api::{Change, Verb, What},
    codes,
    error::ApiError,
    model::{deadline, emit_to, reset::ResetOptions},
};

/// Generates the functions that read and write the body of each change.
macro_rules! bodies {
    ($($section:ident {$($verb:ident {
        $(#[$doc:meta])*
        takes: $([$path:ident: $path_type:ty])? $({ $($field:ident: $type:ty),* })? $(by $body:ident: $body_type:ty)?,
        kind: $kind:ident, counts: $counts:literal $(, method: $call:ident)?;
    })*})*) => {
        fn read(verb: Verb, call: &Call, fields: Map<String, Value>) -> Result<What, ApiError> {
            match verb {
                $($(Verb::$verb => {
                    $(let $path = call.name()?;)?
                    $(
                        #[derive(Deserialize)]
                        #[serde(deny_unknown_fields)]
                        struct Fields {
                            $($field: $type),*
                        }
                        let Fields { $($field),* } = rest(fields)?;
                    )?
                    $(let $body = $body::read(fields)?;)?
                    Ok(What::$verb($($path,)? $($($field),*)? $($body)?))
                })*)*
                _ => Err(ApiError::not_yet(verb.entry().words)),
            }
        }

        /// Returns the path parameter, if the change has one, and its fields.
        fn fields_of(what: &What) -> (Option<&String>, Map<String, Value>) {
            match what {
                $($(What::$verb($($path,)? $($($field),*)? $($body)?) => {
                    let fields: &[(&str, Value)] = &[$($((stringify!($field), plain($field))),*)?];
                    let fields = fields.iter().filter(|(_, value)| !value.is_null()).cloned();
                    let fields: Map<_, _> = fields.map(|(name, value)| ((*name).to_owned(), value)).collect();
                    $(let fields = Map::from_iter($body::write($body).into_iter().chain(fields));)?
                    (None$(.or(Some($path)))?, fields)
                })*)*
            }
        }
    };
}

crate::changes!(bodies);

pub(super) fn parse(verb: Verb, call: &Call) -> Result<Change, ApiError> {
    let mut fields: Map<String, Value> = super::json(&call.body)?;
    take_data(&call.body, &mut fields);
    let mut query = Query::parse(&call.query)?;
    let as_of = if as_of::is_taken_by(verb) { as_of::take(&mut fields, &mut query)? } else { None };
    let common = common(&mut fields, query)?;
    if as_of.is_some() && common.dry_run {
        return Err(wrong("`as_of` confirms a dry run, so it cannot be combined with `dry_run`"));
    }
    let reset = if verb == Verb::Reset { reset::take_options(&mut fields)? } else { ResetOptions::default() };
    let defines = matches!(verb, Verb::Create | Verb::EditProcessor);
    let deadline = if defines { deadline::take(&mut fields)? } else { None };
    let handle_added = verb == Verb::Promote && take_flag(&mut fields, promotion::HANDLE_ADDED)?;
    let emit_to = if verb == Verb::Create { emit_to::take(&mut fields)? } else { None };
    let kept = if verb == Verb::EditProcessor { definition_edit::kept(&fields)? } else { Kept::default() };
    let what = read(verb, call, fields)?;
    let operation = common.operation.unwrap_or_else(Uuid::new_v4);
    Ok(Change {
        operation,
        principal: None,
        reason: common.reason,
        dry_run: common.dry_run,
        what,
        reset,
        deadline,
        handle_added,
        emit_to,
        as_of,
        kept,
    })
}

pub(super) fn write(change: &Change) -> Call {
    let (name, body) = name_and_body(change);
    Call { path: name.into_iter().cloned().collect(), body: with_data(body), ..Call::default() }
}

/// Returns all fields of a change as an object, with its path parameter as `name`.
pub(super) fn all_fields(change: &Change) -> Value {
    let (name, mut fields) = name_and_body(change);
    fields.extend(name.map(|name| ("name".to_owned(), plain(name))));
    fields.into()
}

/// Returns the path parameter, if the change has one, and the fields of its body.
fn name_and_body(change: &Change) -> (Option<&String>, Map<String, Value>) {
    let (name, fields) = match &change.what {
        What::EditProcessor(name, edit) => (Some(name), definition_edit::write_keeping(edit, change.kept)),
        what => fields_of(what),
    };
    let common = Common { operation: Some(change.operation), reason: change.reason.clone(), dry_run: change.dry_run };
    let mut body = value(common);
    body.extend(fields.into_iter().chain(reset::options(change.reset)).chain(promotion::option(change.handle_added)));
    let options =
        [deadline::field(change.deadline), emit_to::field(change.emit_to.as_deref()), as_of::field(change.as_of)];
    body.extend(options.into_iter().flatten());
    (name, body)
}

/// Parses an operation id.
pub fn operation_id(text: &str) -> Result<Uuid, ApiError> {
    let wrong = |_| ApiError::new(&codes::BAD_QUERY, format!("'{text}' is not an operation id: it must be a UUID"));
    text.parse().map_err(wrong)
}

/// Removes the common fields from the body; for a `DELETE` they may be in the query.
fn common(fields: &mut Map<String, Value>, mut query: Query) -> Result<Common, ApiError> {
    let mut taken = Map::new();
    for name in ["operation", "reason", "dry_run"] {
        taken.extend(fields.remove_entry(name));
    }
    let mut common: Common = rest(taken)?;
    if let Some(id) = query.text("operation")? {
        common.operation = Some(operation_id(&id)?);
    }
    common.reason = query.text("reason")?.or(common.reason);
    common.dry_run |= query.flag("dry_run")?;
    query.finish()?;
    Ok(common)
}
