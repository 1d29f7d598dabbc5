//! The events of other event stores, as JSON.

use evener_core::events::Event;

use super::{
    axon,
    foreign::{renamed, with_content},
    order::{Sequence, SourceOrdinal},
    record::{Problem, Record, quoted, whole_number},
};

/// The fields of an event of KurrentDB that are converted, or that only describe its entry in a feed.
const KURRENT_FIELDS: &str = "eventId eventType eventNumber streamId eventStreamId data metaData metadata updated \
    created id title author summary links isJson isMetaData isLinkMetaData isRedacted linkMetaData \
    positionEventNumber positionStreamId";

/// Returns the default source and the attributes of an event of Axon Server or KurrentDB; `None` for any other record.
pub(super) fn convert(record: &Record) -> Result<Option<(&'static str, Record)>, Problem> {
    match axon::convert(record)? {
        Some(event) => Ok(Some(("/axon", event))),
        None if is_kurrent(record) => Ok(Some(("/kurrentdb", kurrent(record)?))),
        None if ["summary", "links", "updated"].iter().all(|name| record.has(name)) => Err(without_data()),
        None => Ok(None),
    }
}

/// Returns whether a record is a page of a stream in KurrentDB, whose `entries` begin with the newest event.
pub(super) fn is_feed(record: &Record) -> bool {
    record.has("entries") && record.has("links")
}

/// Returns whether a record is one of KurrentDB's own events, such as a link or the metadata of a stream.
pub(super) fn is_internal(record: &Record) -> bool {
    is_kurrent(record) && record.text("eventType").is_some_and(|kind| kind.starts_with('$'))
}

/// Returns the ordinals of an event of Axon Server or KurrentDB. The one in its own stream, if any, is the first.
pub(super) fn ordinals(record: &Record, sse_id: Option<u64>) -> Vec<SourceOrdinal> {
    let Some(own) = stream_and_number(record) else { return axon::ordinals(record, sse_id) };
    let number = |record: &Record, name| whole_number(record.get(name)?);
    // A feed of links, such as that of a category, has numbers of its own.
    let in_feed = record.text("positionStreamId").zip(number(record, "positionEventNumber"));
    let in_stream = |(stream, number)| SourceOrdinal { sequence: Sequence::Stream(stream), number };
    // The clients write the position as a number, or as an object with two.
    let inner = record.get("position").and_then(Record::parse);
    let names = ["commitPosition", "commit", "position"];
    let position = names.into_iter().find_map(|name| number(inner.as_ref().unwrap_or(record), name));
    let in_log = position.map(|number| SourceOrdinal { sequence: Sequence::Log("position"), number });
    [own].into_iter().chain(in_feed).map(in_stream).chain(in_log).collect()
}

/// Returns the number that an imported event had in its stream. With `--map data`, its field keeps its name.
pub(super) fn number(event: &Event) -> Option<u64> {
    let names = ["sequencenumber", "eventnumber", "aggregatesequencenumber"];
    let (_, json) = names.iter().find_map(|name| event.extensions.iter().find(|(known, _)| known == name))?;
    whole_number(json)
}

/// Returns the stream of an event of KurrentDB, and its number in that stream.
fn stream_and_number(record: &Record) -> Option<(String, u64)> {
    let stream = record.text("streamId").or_else(|| record.text("eventStreamId"))?;
    Some((stream, record.text("eventNumber")?.parse().ok()?))
}

fn is_kurrent(record: &Record) -> bool {
    record.has("eventId") && record.has("eventType") && stream_and_number(record).is_some()
}

fn kurrent(record: &Record) -> Result<Record, Problem> {
    let time = if record.has("updated") { "updated" } else { "created" };
    let mut event = renamed(record, &[("id", "eventId"), ("type", "eventType"), ("time", time)]);
    let (stream, number) = stream_and_number(record).unzip();
    event.set("subject", stream.map(quoted));
    event.set("sequencenumber", number.map(|number| number.to_string()));
    let others = record.0.iter().filter(|(name, _)| !KURRENT_FIELDS.split(' ').any(|known| known == name));
    event.add_extensions(Record(others.cloned().collect()))?;
    let data = record.get("data").ok_or_else(without_data)?;
    with_content(event, Some(data), record.get("metaData").or(record.get("metadata")))
}

fn without_data() -> Problem {
    Problem::new("has an entry of KurrentDB without its data").hint("read the stream with ?embed=tryharder")
}
