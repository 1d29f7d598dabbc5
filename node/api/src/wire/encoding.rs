//! How a type of request is sent over HTTP.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::{
    Call,
    fields::{value, wrong},
    query::{self, Query},
};
use crate::{api::Verb, error::ApiError};

/// The encoding of one type of request.
pub(super) trait Encoding: Sized {
    fn parse(verb: Verb, call: &Call) -> Result<Self, ApiError>;

    fn write(&self, verb: Verb) -> Call;

    /// Returns its fields, for the audit trail.
    fn fields(&self) -> Value {
        Value::Null
    }

    fn schema(_: &mut SchemaGenerator) -> Schema {
        Schema::default()
    }
}

/// The usual encoding. A field is in the path if the route names it, else in the body of a POST, else in the query,
/// where it is a string unless it is `dry_run`.
impl<R: Serialize + DeserializeOwned + JsonSchema> Encoding for R {
    fn parse(verb: Verb, call: &Call) -> Result<Self, ApiError> {
        serde_json::from_value(call.fields(verb)?)
            .map_err(|error| wrong(&format!("failed to read the request: {error}")))
    }

    fn write(&self, verb: Verb) -> Call {
        Call::of_fields(verb, value(self))
    }

    fn fields(&self) -> Value {
        value(self).into()
    }

    fn schema(all: &mut SchemaGenerator) -> Schema {
        Self::json_schema(all)
    }
}

impl Call {
    fn fields(&self, verb: Verb) -> Result<Value, ApiError> {
        let mut fields: Map<String, Value> = super::json(&self.body)?;
        let mut query = Query::parse(&self.query)?;
        if query.flag("dry_run")? {
            fields.insert("dry_run".into(), true.into());
        }
        let path = verb.entry().parameters().map(str::to_owned).zip(self.path.iter().cloned());
        fields.extend(query.rest()?.into_iter().chain(path).map(|(name, text)| (name, text.into())));
        Ok(fields.into())
    }

    fn of_fields(verb: Verb, mut fields: Map<String, Value>) -> Self {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        fields.retain(|_, value| !value.is_null());
        let path = verb.entry().parameters().filter_map(|name| fields.remove(name)).map(text).collect();
        let mut call = Self { path, ..Self::default() };
        if verb.entry().method == "POST" {
            call.body = Value::from(fields).to_string().into_bytes();
        } else {
            fields.into_iter().for_each(|(name, value)| query::push(&mut call.query, &name, &text(value)));
        }
        call
    }
}
