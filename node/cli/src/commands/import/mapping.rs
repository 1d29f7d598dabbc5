//! Turns a record into an event: which field is which attribute, what becomes the data, and the id if it has none.

use std::collections::BTreeSet;

use evener_core::events::{DataKind, Event};
use uuid::Uuid;

use super::{
    copy_text::Escapes,
    entry::{Entry, Link},
    record::{Problem, Record, compact, is_json, quoted, requoted, unquoted},
    row::Row,
    stores, tag_lists,
    values::Notation,
};
use crate::commands::args::{name, number_from_1};
use evener::{cloudevent, codes, error::ApiError};

/// The attributes that a log assigns. In any record but a CloudEvent, these are ordinary fields.
const ASSIGNED: [&str; 3] = ["position", "revision", "recorded"];
/// The mapped attributes without which a record is refused: the event would have another identity, or no stream.
const NEEDED: [&str; 2] = ["id", "subject"];

/// How the records of a file become events.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Options {
    /// Take an attribute from a column or a JSON pointer, such as subject=Account or id=/meta/id (repeatable)
    #[arg(long = "map", value_name = "FIELD=COLUMN", value_parser = Map::parse)]
    maps: Vec<Map>,
    /// Accept events that have no value for this FIELD of --map, without a warning (repeatable)
    #[arg(long, value_name = "FIELD")]
    allow_missing: Vec<String>,
    /// Source of events that have none, such as /bank
    #[arg(long, value_parser = name())]
    source: Option<String>,
    /// Type of events that have none
    #[arg(long = "type", value_name = "TYPE", value_parser = name())]
    kind: Option<String>,
    /// Stream of events that have none, such as order-7
    #[arg(long, value_parser = name())]
    stream: Option<String>,
    /// Store the cells of this column as numbers instead of strings (repeatable)
    #[arg(long = "number", value_name = "COLUMN")]
    numbers: Vec<String>,
    #[command(flatten)]
    notation: Notation,
    /// Separator of a table: one character, or `tab` [default: detected]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    pub separator: Option<u8>,
    /// Number of the line with the header of a table [default: detected]
    #[arg(long, value_name = "LINE", value_parser = number_from_1::<u64>)]
    pub header: Option<u64>,
    /// Backslash escapes in a table: those of PostgreSQL's COPY in its text format, or none; a TSV file with
    /// backslashes needs this option
    #[arg(long, value_name = "KIND")]
    pub escapes: Option<Escapes>,
    /// Append events in the order of the file, even after later events of their store, or after missing ones
    #[arg(long)]
    pub allow_reorder: bool,
    /// Store fields such as `expect` and `context` as extensions, instead of refusing them as likely mistakes
    #[arg(long)]
    verbatim: bool,
}

impl Options {
    /// Refuses an attribute that is mapped twice, or that may be missing and is not mapped. Only tags add up.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        if let Some(field) = self.allow_missing.iter().find(|field| !self.maps.iter().any(|map| map.is_named(field))) {
            return Err(ApiError::new(&codes::USAGE, format!("--allow-missing names {field}, but no --map does")));
        }
        let is_twice = |field: &str| field != "tags" && self.maps.iter().filter(|map| map.field == field).count() > 1;
        match self.maps.iter().find(|map| is_twice(&map.field)) {
            Some(map) => Err(ApiError::new(&codes::USAGE, format!("--map names {} twice", map.field))),
            None => Ok(()),
        }
    }

    /// Returns the columns that the options name.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.maps.iter().map(|map| &map.path[0]).chain(&self.numbers).map(String::as_str)
    }

    /// Returns the columns that a table must have.
    pub(super) fn required_columns(&self) -> impl Iterator<Item = &str> {
        self.columns().chain((self.kind.is_none() && !self.is_mapped("type")).then_some("type"))
    }

    fn is_mapped(&self, attribute: &str) -> bool {
        self.maps.iter().any(|map| map.field == attribute && map.tag.is_none())
    }

    fn may_lack(&self, map: &Map) -> bool {
        self.allow_missing.iter().any(|field| map.is_named(field))
    }
}

/// A value of `--map`.
#[derive(Clone, Debug)]
struct Map {
    /// The FIELD as it was given.
    name: String,
    field: String,
    /// The name of the tag in `tag.NAME`.
    tag: Option<String>,
    /// The steps of a JSON pointer, or the name of a column.
    path: Vec<String>,
}

impl Map {
    fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').filter(|(field, from)| !field.is_empty() && !from.is_empty());
        let (field, from) = parts.ok_or("it must have the form FIELD=COLUMN, such as subject=Account")?;
        let name = field.to_owned();
        let (field, tag) = match field.strip_prefix("tag.") {
            Some(tag) => ("tags", Some(tag.to_owned())),
            None => (if field == "stream" { "subject" } else { field }, None),
        };
        let is_extension = field.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        if ASSIGNED.contains(&field) || !(is_extension || cloudevent::NAMES.contains(&field)) {
            return Err("FIELD is id, source, type, subject, time, key, tags, tag.NAME, data, or an extension".into());
        }
        let path = match from.strip_prefix('/') {
            Some(pointer) => pointer.split('/').map(|step| step.replace("~1", "/").replace("~0", "~")).collect(),
            None => vec![from.trim().to_owned()],
        };
        Ok(Self { name, field: field.to_owned(), tag, path })
    }

    fn is_named(&self, name: &str) -> bool {
        self.name == name || self.field == name
    }

    /// Returns whether an event has the attribute anyway, or needs a default for it.
    fn is_supplied(&self, event: &Record) -> bool {
        match self.field.as_str() {
            "source" | "type" => true,
            "tags" => false,
            "subject" => event.has("subject") || event.has("stream"),
            field => event.has(field),
        }
    }
}

fn misplaced(name: &str) -> Problem {
    Problem::new(format!("has the field {name:?}, but an import checks no condition, and takes only --context"))
        .hint("to apply the field, use `evener append --json`; to store it with the event, add --verbatim")
}

fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("it must be one ASCII character other than a quote, or `tab`".into()),
    }
}

/// A `--map` for which a record has no value.
struct Missing<'a> {
    map: &'a Map,
    /// Whether the record says so with `null`.
    is_null: bool,
}

/// Converts the records of one file.
pub(super) struct Mapping<'a> {
    options: &'a Options,
    /// The last derived id. Each depends on the one before, so equal rows differ without a table of all rows.
    last_id: Uuid,
    /// The last event with a derived id.
    last_link: Option<Link>,
    is_first: bool,
    /// What is doubtful about the latest record, each as the rest of a sentence that begins with its line.
    pub warnings: BTreeSet<String>,
}

impl<'a> Mapping<'a> {
    pub(super) const fn new(options: &'a Options) -> Self {
        Self { options, last_id: cloudevent::NAMESPACE, last_link: None, is_first: true, warnings: BTreeSet::new() }
    }

    /// Returns an event that needs no conversion.
    pub(super) fn of_cloudevent(&self, json: &str) -> Option<Event> {
        let event = self.options.columns().next().is_none().then(|| cloudevent::from_json(json).ok())??;
        // Any object with these attributes parses, but only a CloudEvent has its tags in their own notation.
        let may_be_list = event.tags.first().is_some_and(|tag| tag.starts_with(['{', '[', '(', '"', '\'']));
        let lacks_stream = event.stream.is_none() && self.options.stream.is_some();
        (!may_be_list && !lacks_stream).then_some(event)
    }

    /// Refuses an object with a field such as `expect` or `context`, which would be stored instead of taking effect.
    pub(super) fn check_placed(&self, event: &Event) -> Result<(), Problem> {
        let mut extensions =
            event.extensions.iter().filter(|(name, _)| !self.options.verbatim && !self.options.is_mapped(name));
        let found = extensions.find(|(name, json)| cloudevent::is_misplaced(name, json));
        found.map_or(Ok(()), |(name, _)| Err(misplaced(name)))
    }

    /// Refuses an append with further fields beside `events`, which would become the data of a single event.
    fn check_no_append(&self, record: &Record) -> Result<(), Problem> {
        let first = record.get("events").and_then(|json| json.strip_prefix('['));
        if self.options.verbatim || record.has("type") || !first.is_some_and(|it| it.trim_start().starts_with('{')) {
            return Ok(());
        }
        let field = record.0.iter().find(|(name, json)| name == "verbatim" || cloudevent::is_misplaced(name, json));
        field.map_or(Ok(()), |(name, _)| Err(misplaced(name)))
    }

    /// Links the latest event to the previous one, if their ids were derived.
    pub(super) fn link(&mut self, entry: &mut Entry) {
        if entry.event.given_id.as_ref().is_some_and(|id| id.parse().is_ok_and(|id: Uuid| id == self.last_id)) {
            entry.previous = self.last_link.replace(Link { source: entry.event.source.clone(), id: self.last_id });
        }
    }

    /// Converts a JSON object.
    pub(super) fn of_object(&mut self, mut record: Record) -> Result<Event, Problem> {
        // A misspelt pointer would otherwise store the whole file without the attribute.
        let is_missing = |map: &&Map| record.at(&map.path).is_none() && !self.options.may_lack(map);
        if let Some(map) = self.options.maps.iter().filter(|_| self.is_first).find(is_missing) {
            let names: Vec<_> = record.0.iter().map(|(name, _)| name).collect();
            let what = format!("has no /{} for --map {}: its fields are {names:?}", map.path.join("/"), map.field);
            let hint = format!("correct --map, or add --allow-missing {} if only some objects have it", map.name);
            return Err(Problem::new(what).hint(hint));
        }
        self.is_first = false;
        self.check_no_append(&record)?;
        self.warn_of_repeated(&record);
        let is_complete = self.options.maps.is_empty() && record.has("source") && record.has("type");
        let converted = if self.options.is_mapped("data") { None } else { stores::convert(&record)? };
        let tags = self.listed_tags(&record)?;
        let (mapped, missing) = self.take_mapped(&mut record)?;
        let (source, event) = match converted {
            Some((source, event)) => (Some(source), event),
            None if is_complete || record.has("specversion") => (None, record),
            None => (None, self.attributes(record)?),
        };
        let event = merged(event, mapped);
        let checked = self.check_missing(&event, missing);
        let event = self.finish(event, source, tags)?;
        checked.map(|()| event)
    }

    /// Converts a row.
    pub(super) fn of_row(&mut self, Row { line, plain, exact, warning, as_csv }: Row) -> Result<Entry, Problem> {
        self.warnings.extend(warning);
        self.warn_of_repeated(&plain);
        let exact_data = exact.and_then(|exact| self.exact_data(exact, &plain));
        let tags = self.listed_tags(&plain)?;
        let (mut event, missing) = self.row_attributes(plain)?;
        let is_unescaped = as_csv.is_some();
        if let Some(id) = as_csv.filter(|_| !event.has("id")).and_then(|row| self.derive_id(row)) {
            self.last_id = id;
            event.set("id", Some(quoted(id.to_string())));
        }
        let exact_data = exact_data.filter(|data| event.get("data") != Some(data.as_str()));
        // A line that is no event, such as a total, gets a better hint from `finish`.
        let checked = self.check_missing(&event, missing);
        let mut event = self.finish(event, None, tags)?;
        checked?;
        let exact_data = exact_data.filter(|_| event.data_kind == DataKind::Json);
        let plain_data = exact_data.map(|data| std::mem::replace(&mut event.data, compact(&data).into_bytes()));
        Ok(Entry { line, event, is_row: true, plain_data, is_unescaped, origin: None, previous: None })
    }

    /// Returns the id that would be derived for a row, if it is an event.
    fn derive_id(&mut self, row: Record) -> Option<Uuid> {
        let before = self.last_id;
        let event = self.row_attributes(row).and_then(|(event, _)| self.finish(event, None, None));
        let id = std::mem::replace(&mut self.last_id, before);
        (event.is_ok() && id != before).then_some(id)
    }

    /// Returns the attributes of a row. Its data may be a JSON object or array within a cell.
    fn row_attributes(&self, mut row: Record) -> Result<(Record, Vec<Missing<'a>>), Problem> {
        let (mapped, missing) = self.take_mapped(&mut row)?;
        let mut event = merged(self.attributes(row)?, mapped);
        let text = event.text("data").map(|text| text.trim().to_owned());
        event.set("data", text.filter(|text| text.starts_with(['{', '[']) && is_json(text)).as_deref().map(compact));
        Ok((event, missing))
    }

    /// Returns the data of a row's exact form. Numbers are parsed from the plain form.
    fn exact_data(&self, mut exact: Record, plain: &Record) -> Option<String> {
        for ((column, json), (_, plain_json)) in exact.0.iter_mut().zip(&plain.0) {
            if self.options.numbers.contains(column) {
                json.clone_from(plain_json);
            }
        }
        let (event, _) = self.row_attributes(exact).ok()?;
        event.get("data").map(str::to_owned)
    }

    /// Returns all tags of a record, joined, if one of its strings has a list of them.
    fn listed_tags(&self, record: &Record) -> Result<Option<String>, Problem> {
        let is_own = !self.options.is_mapped("tags") && !record.has("specversion");
        let own = record.0.iter().find(|(name, _)| is_own && name.eq_ignore_ascii_case("tags"));
        let own = own.map(|(name, json)| (name.clone(), None, json.clone()));
        let maps = self.options.maps.iter().filter(|map| map.field == "tags");
        let mapped = maps.filter_map(|map| Some((map.path.join("/"), map.tag.as_ref(), record.at(&map.path)?)));
        let (mut parts, mut has_list) = (Vec::new(), false);
        for (column, tag, json) in own.into_iter().chain(mapped).filter(|(.., json)| json != "null") {
            let text = unquoted(&json);
            let list = match (tag, &text) {
                (Some(tag), _) => {
                    let text = text.as_ref().filter(|_| self.options.numbers.contains(&column));
                    let number = text.map(|text| self.options.notation.number(&column, text)).transpose()?;
                    Some(vec![format!("{tag}={}", number.or(unquoted(&json)).unwrap_or(json.clone()))])
                }
                (None, Some(text)) => tag_lists::of_text(&column, text)?.inspect(|_| has_list = true),
                (None, None) => tag_lists::of_json(&json),
            };
            // Any other value is refused when the event is parsed.
            let Some(part) = list.map(|list| cloudevent::join_tags(&list)).or(text) else { return Ok(None) };
            parts.extend((!part.is_empty()).then_some(part));
        }
        Ok(has_list.then(|| parts.join(",")))
    }

    /// Warns of a field that occurs twice, if only one of its values is used.
    fn warn_of_repeated(&mut self, record: &Record) {
        let (options, names) = (self.options, || record.0.iter().map(|(name, _)| name.as_str()));
        let mapped = options.maps.iter().map(|map| map.path[0].as_str());
        let mapped = mapped.filter(|field| names().filter(|name| name == field).count() > 1);
        let own = ["tags", "data"].into_iter().filter(|field| !options.is_mapped(field));
        let own = own.filter(|field| names().filter(|name| name.eq_ignore_ascii_case(field)).count() > 1);
        let warning = |field: &str| format!("has the field {field:?} twice, and one of its values is not stored");
        self.warnings.extend(mapped.map(warning));
        self.warnings.extend(own.map(warning));
    }

    /// Refuses an event that lacks a mapped attribute of [`NEEDED`], and warns of any other.
    fn check_missing(&mut self, event: &Record, missing: Vec<Missing<'_>>) -> Result<(), Problem> {
        for Missing { map, is_null } in missing {
            let has_default = map.field == "subject" && self.options.stream.is_some();
            if has_default || map.is_supplied(event) || self.options.may_lack(map) {
                continue;
            }
            let (name, column) = (&map.name, map.path.join("/"));
            let what = format!("has no value in {column:?} for --map {name}");
            if NEEDED.contains(&map.field.as_str()) && !is_null {
                return Err(Problem::new(what).hint(format!(
                    "add --allow-missing {name} to accept such lines, as version 0.2.0 did; edit the line only if it \
                     was never imported, or it and the lines after it may be stored twice"
                )));
            }
            self.warnings.insert(format!("{what}; if that is intended, add --allow-missing {name}"));
        }
        Ok(())
    }

    /// Returns the attributes that `--map` names, and removes them from the record. Tags and nested fields stay.
    fn take_mapped(&self, record: &mut Record) -> Result<(Record, Vec<Missing<'a>>), Problem> {
        for (column, json) in record.0.iter_mut().filter(|(column, _)| self.options.numbers.contains(column)) {
            if let Ok(text) = serde_json::from_str::<String>(json) {
                *json = self.options.notation.number(column, &text)?;
            }
        }
        let options: &'a Options = self.options;
        let (mut mapped, mut missing) = (Record::default(), Vec::new());
        for map in &options.maps {
            let value = record.at(&map.path);
            let is_null = value.as_deref() == Some("null");
            let Some(json) = value.filter(|_| !is_null) else {
                missing.push(Missing { map, is_null });
                continue;
            };
            let json = match &map.tag {
                Some(tag) => format!("[{}]", quoted(format!("{tag}={}", unquoted(&json).unwrap_or(json)))),
                None => json,
            };
            mapped.0.push((map.field.clone(), json));
        }
        for map in self.options.maps.iter().filter(|map| map.tag.is_none() && map.path.len() == 1) {
            record.remove(&map.path[0]);
        }
        Ok((mapped, missing))
    }

    /// Returns the fields that are named like attributes. The others become the data or, beside data, extensions.
    fn attributes(&self, record: Record) -> Result<Record, Problem> {
        let (mut event, mut rest) = (Record::default(), Record::default());
        for (name, json) in record.0 {
            let attribute = name.to_ascii_lowercase();
            let is_attribute = cloudevent::NAMES.contains(&attribute.as_str()) && !ASSIGNED.contains(&&*attribute);
            if is_attribute && !self.options.is_mapped(if attribute == "stream" { "subject" } else { &attribute }) {
                event.0.push((attribute, json));
            } else {
                rest.0.push((name, json));
            }
        }
        if ["data", "data_base64"].iter().any(|name| event.has(name) || self.options.is_mapped(name)) {
            event.add_extensions(rest)?;
        } else if !rest.0.is_empty() {
            // The order of the columns must not change the event or its derived id.
            rest.0.sort();
            event.set("data", Some(rest.to_json()));
        }
        Ok(event)
    }

    /// Adds the defaults, and parses the event. `tags` replaces its tags, but not for the derived id: version 0.5.0
    /// split every string at its commas.
    fn finish(&mut self, mut event: Record, source: Option<&str>, tags: Option<String>) -> Result<Event, Problem> {
        if event.text("subject").or_else(|| event.text("stream")).is_none() && self.options.stream.is_some() {
            event.remove("stream");
            event.set("subject", self.options.stream.as_ref().map(quoted));
        }
        let defaults = [("source", self.options.source.as_deref().or(source)), ("type", self.options.kind.as_deref())];
        for (name, default) in defaults {
            if event.has(name) {
                continue;
            }
            let missing = || {
                let hint =
                    format!("use --{name} or --map {name}=COLUMN; remove a line that is no event, such as a total");
                Problem::new(format!("has no `{name}`")).hint(hint)
            };
            event.set(name, Some(quoted(default.ok_or_else(missing)?)));
        }
        for (name, json) in &mut event.0 {
            let is_text = ["id", "source", "type", "subject", "stream", "key", "time"].contains(&name.as_str());
            if let Some(text) = is_text.then(|| unquoted(json)).flatten() {
                *json = quoted(if name == "time" { self.options.notation.time(&text)? } else { text });
            }
        }
        if !event.has("id") {
            event.remove("id");
            self.last_id = derived_id(self.last_id, &mut event);
            event.set("id", Some(quoted(self.last_id.to_string())));
        }
        event.set("tags", tags.map(quoted));
        let parsed = cloudevent::from_json(&compact(&event.to_json()));
        parsed.map_err(|error| Problem::new(format!("is not an event: {error}")))
    }
}

/// Returns the id of an event that has none, and puts its attributes into the form that the id is derived from.
pub(super) fn derived_id(previous: Uuid, event: &mut Record) -> Uuid {
    event.0.iter_mut().for_each(|(_, json)| *json = requoted(json));
    event.0.sort();
    Uuid::new_v5(&previous, compact(&event.to_json()).as_bytes())
}

/// Returns an event with the mapped attributes in place of its own. Tags add up.
fn merged(mut event: Record, mapped: Record) -> Record {
    if mapped.has("subject") {
        event.remove("stream");
    }
    event.set("tags", event.get("tags").and_then(joined_tags).map(quoted));
    for (name, json) in mapped.0 {
        let added = if name == "tags" { joined_tags(&json) } else { None };
        let all = added.map(|added| event.text("tags").into_iter().chain([added]).filter(|tags| !tags.is_empty()));
        event.set(&name, Some(all.map_or(json, |all| quoted(all.collect::<Vec<_>>().join(",")))));
    }
    event
}

/// Returns tags as CloudEvents has them, from a string, an array of strings, or an object of names and values.
fn joined_tags(json: &str) -> Option<String> {
    unquoted(json).or_else(|| Some(cloudevent::join_tags(&tag_lists::of_json(json)?)))
}
