//! The requests of `json` verbs. A field is in the path if the route names it, else in the body of a POST, else in the
//! query, where it is a string unless it is `dry_run`.

use serde_json::{Map, Value};

use super::{
    Call,
    fields::wrong,
    query::{self, Query},
};
use crate::{
    api::{JsonRequest, Verb},
    error::ApiError,
};

impl Call {
    /// Parses a request to the route of `verb`; `None` if that is not a `json` verb.
    pub fn parse_json(&self, verb: Verb) -> Result<Option<JsonRequest>, ApiError> {
        let Some(parse) = JsonRequest::parser(verb) else { return Ok(None) };
        let mut fields: Map<String, Value> = super::json(&self.body)?;
        let mut query = Query::parse(&self.query)?;
        if query.flag("dry_run")? {
            fields.insert("dry_run".into(), true.into());
        }
        let texts = query
            .rest()?
            .into_iter()
            .chain(verb.entry().parameters().map(str::to_owned).zip(self.path.iter().cloned()));
        fields.extend(texts.map(|(name, text)| (name, text.into())));
        parse(fields.into()).map(Some).map_err(|error| wrong(&format!("failed to read the request: {error}")))
    }

    /// Encodes `request`, and returns the verb to whose route it is sent.
    pub(crate) fn of_json(request: &JsonRequest) -> (Verb, Self) {
        let (verb, Value::Object(mut fields)) = request.parts() else { unreachable!("requests are structs") };
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        fields.retain(|_, value| !value.is_null());
        let path = verb.entry().parameters().filter_map(|name| fields.remove(name)).map(text).collect();
        let mut call = Self { path, ..Self::default() };
        if verb.entry().method == "POST" {
            call.body = Value::from(fields).to_string().into_bytes();
        } else {
            fields.into_iter().for_each(|(name, value)| query::push(&mut call.query, &name, &text(value)));
        }
        (verb, call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{CreateToken, ListTokens, RevokeToken, Role};

    #[test]
    fn a_request_arrives_as_it_was_sent() {
        let reason = Some("leaked & 100% gone".to_owned());
        for request in [
            JsonRequest::Tokens(ListTokens {}),
            JsonRequest::RevokeToken(RevokeToken { name: "7".into(), reason, dry_run: true }),
            JsonRequest::CreateToken(CreateToken { roles: vec![Role::Read], rate: Some(5), ..CreateToken::default() }),
        ] {
            let (verb, call) = Call::of_json(&request);
            assert_eq!(call.parse_json(verb), Ok(Some(request)));
        }
    }
}
