//! Edits that name only a part of the criteria or of a webhook. The log completes them, so that two edits at the same
//! time do not undo each other.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Definition, DefinitionEdit, Handler, webhook};
use crate::events::{Criteria, Criterion};

/// The parts of an edit's `criteria` and `handler` that the operator has not named, and that keep their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "each part is named or not, independently of the others")]
pub struct Kept {
    /// The types of the criteria.
    pub types: bool,
    /// The tags of the criteria.
    pub tags: bool,
    /// The URL of the webhook.
    pub url: bool,
    /// The most events of one request to the webhook.
    pub batch: bool,
}

/// Why a part of a definition cannot be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CannotKeep {
    /// The items of its criteria have different tags, so neither the types nor the tags stand alone.
    Criteria,
    /// It has no webhook.
    Url,
}

impl Kept {
    /// Returns an edit with all that it keeps of a definition. The concurrency and the headers that the edit does not
    /// name are always kept, and a header without a value is removed.
    ///
    /// # Errors
    ///
    /// The definition lacks a part that is to be kept.
    pub fn complete(self, edit: &DefinitionEdit, known: &Definition) -> Result<DefinitionEdit, CannotKeep> {
        let criteria = edit.criteria.as_ref().map(|named| self.criteria(named, &known.criteria)).transpose()?;
        let handler = edit.handler.as_ref().map(|named| self.handler(named, &known.handler)).transpose()?;
        let concurrency = edit.concurrency.or(handler.is_some().then_some(known.concurrency));
        Ok(DefinitionEdit { handler, concurrency, criteria, ..edit.clone() })
    }

    fn criteria(self, named: &Criteria, known: &Criteria) -> Result<Criteria, CannotKeep> {
        if !self.types && !self.tags {
            return Ok(named.clone());
        }
        let [new, old] = [named, known].map(|criteria| criteria.0.first().cloned().unwrap_or_default());
        if known.0.iter().any(|item| item.tags != old.tags) {
            return Err(CannotKeep::Criteria);
        }
        let tags = if self.tags { old.tags } else { new.tags };
        let types = match known.0.as_slice() {
            _ if !self.types => Vec::from([new.types]),
            [] => Vec::from([Vec::new()]),
            items => items.iter().map(|item| item.types.clone()).collect(),
        };
        let criteria = Criteria(types.into_iter().map(|types| Criterion { types, tags: tags.clone() }).collect());
        Ok(if criteria.is_any() { Criteria::ANY } else { criteria })
    }

    fn handler(self, named: &Handler, known: &Handler) -> Result<Handler, CannotKeep> {
        let Some((target, batch)) = named.webhook() else { return Ok(named.clone()) };
        let (known_target, known_batch) = match known.webhook() {
            None if self.url => return Err(CannotKeep::Url),
            webhook => webhook.unwrap_or(("", 1)),
        };
        let ((url, changed), (known_url, mut headers)) = (webhook::decode(target), webhook::decode(known_target));
        headers.retain(|name, _| !changed.keys().any(|other| other.eq_ignore_ascii_case(name)));
        headers.extend(changed.into_iter().filter(|(_, value)| !value.is_empty()));
        let target = webhook::encode(if self.url { known_url } else { url }, &headers);
        Ok(Handler::to_webhook(target, if self.batch { known_batch } else { batch }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(types: &[&str], tags: &[&str]) -> Criterion {
        let [types, tags] = [types, tags].map(|texts| texts.iter().map(|text| (*text).into()).collect());
        Criterion { types, tags }
    }

    #[test]
    fn types_and_tags_change_alone_only_if_all_items_have_the_same_tags() {
        let (types, tags) = (Kept { types: true, ..Kept::default() }, Kept { tags: true, ..Kept::default() });
        let same = Criteria([item(&["a"], &["t"]), item(&["b"], &["t"])].into());
        assert_eq!(tags.criteria(&Criteria::types(["c"]), &same).unwrap().0, [item(&["c"], &["t"])]);
        assert_eq!(tags.criteria(&Criteria::ANY, &same).unwrap(), Criteria::tags(["t"]));
        let tagged = types.criteria(&Criteria::tags(["u"]), &same).unwrap();
        assert_eq!(tagged.0, [item(&["a"], &["u"]), item(&["b"], &["u"])]);
        assert_eq!(types.criteria(&Criteria::tags(["u"]), &Criteria::ANY).unwrap(), Criteria::tags(["u"]));
        assert_eq!(types.criteria(&Criteria::ANY, &Criteria::tags(["u"])).unwrap(), Criteria::ANY);
        let different = Criteria([item(&["a"], &["t"]), item(&["b"], &["u"])].into());
        for kept in [types, tags] {
            assert_eq!(kept.criteria(&Criteria::ANY, &different), Err(CannotKeep::Criteria));
        }
    }
}
