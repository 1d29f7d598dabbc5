//! The query that finds events by their types, tags and stream.
//!
//! Each part of it follows an index in the order of the positions and stops at the limit, so its cost depends neither
//! on the number of events nor on how many have a popular tag. For this, an item of the criteria has a part for each of
//! its types, and each tag is a join with `evener_tags`, which the database begins with the rarest.

use std::collections::BTreeSet;

use evener_core::events::Criterion;
use sqlx::{Postgres, QueryBuilder};

use crate::stores::database::Search;

/// Adds a query of the positions, in order. Its plan depends on the values, so it must not be reused.
pub(super) fn push_search(search: &Search<'_>, query: &mut QueryBuilder<Postgres>) {
    query.push("SELECT position FROM (");
    let mut before = "(";
    for (kind, tags) in parts(search) {
        query.push(before);
        push_part(search, query, kind, &tags);
        before = ") UNION (";
    }
    query.push(format!(")) AS matching {}", end(search, "position")));
}

/// Returns a type and tags for each part: events that have both are found. Imported stubs may have concealed tags.
fn parts<'s>(search: &Search<'s>) -> BTreeSet<(Option<&'s str>, BTreeSet<String>)> {
    if search.criteria.is_any() {
        return [(None, BTreeSet::new())].into();
    }
    let parts = search.criteria.0.iter().flat_map(|item @ Criterion { types, tags }| {
        let any = types.is_empty().then_some(None);
        let types = types.iter().map(|kind| Some(kind.as_str())).chain(any);
        let forms = [tags.clone(), item.concealed().tags].map(BTreeSet::from_iter);
        types.flat_map(move |kind| forms.clone().map(|tags| (kind, tags)))
    });
    parts.collect()
}

fn push_part(search: &Search<'_>, query: &mut QueryBuilder<Postgres>, kind: Option<&str>, tags: &BTreeSet<String>) {
    let has_event = kind.is_some() || search.stream.is_some() || tags.is_empty();
    let event = has_event.then(|| ("evener_events", "event".to_owned()));
    let tables: Vec<(&str, String)> =
        event.into_iter().chain((0..tags.len()).map(|nth| ("evener_tags", format!("tag{nth}")))).collect();
    let first = &tables[0].1;
    let from: Vec<String> = tables.iter().map(|(table, name)| format!("{table} AS {name}")).collect();
    query.push(format!("SELECT {first}.position FROM {} WHERE TRUE", from.join(", ")));
    let (context, low, high) = (search.context, search.from, search.to);
    for (_, name) in &tables {
        query.push(format!(
            " AND {name}.context = {context} AND {name}.position >= {low} AND {name}.position < {high} \
             AND {name}.position = {first}.position"
        ));
    }
    for (nth, tag) in tags.iter().enumerate() {
        query.push(format!(" AND tag{nth}.tag = ")).push_bind(tag.clone());
    }
    for (column, value) in [("type", kind), ("stream", search.stream)] {
        if let Some(value) = value {
            query.push(format!(" AND event.{column} = ")).push_bind(value.to_owned());
        }
    }
    query.push(end(search, &format!("{first}.position")));
}

/// Returns the order and the limit.
fn end(search: &Search<'_>, position: &str) -> String {
    let order = if search.backwards { "DESC" } else { "ASC" };
    format!(" ORDER BY {position} {order} LIMIT {}", search.limit)
}
