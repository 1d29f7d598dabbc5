//! The events of other event stores, as their HTTP interfaces return them.

use super::record::{Problem, Record, is_json, quoted};

/// The fields of an event of KurrentDB that are converted, or that only describe its entry in a feed.
const KURRENT_FIELDS: &str = "eventId eventType eventNumber streamId eventStreamId data metaData metadata updated \
    created id title author summary links isJson isMetaData isLinkMetaData isRedacted linkMetaData \
    positionEventNumber positionStreamId";

/// Returns the default source and the attributes of an event of Axon Server or KurrentDB; `None` for any other record.
pub(super) fn convert(record: &Record) -> Result<Option<(&'static str, Record)>, Problem> {
    let payload = record.get("payload").filter(|_| record.has("messageIdentifier")).and_then(Record::parse);
    match payload.filter(|payload| payload.has("type") && payload.has("data")) {
        Some(payload) => Ok(Some(("/axon", axon(record, &payload)?))),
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

/// Returns the stream of an event of KurrentDB, and its number in that stream.
pub(super) fn place(record: &Record) -> Option<(String, u64)> {
    let stream = record.text("streamId").or_else(|| record.text("eventStreamId"))?;
    Some((stream, record.text("eventNumber")?.parse().ok()?))
}

fn is_kurrent(record: &Record) -> bool {
    record.has("eventId") && record.has("eventType") && place(record).is_some()
}

/// Converts the messages `Event` and `SerializedObject` of Axon's API, whose fields have their JSON names here.
fn axon(record: &Record, payload: &Record) -> Result<Record, Problem> {
    let names = [
        ("id", "messageIdentifier"),
        ("subject", "aggregateIdentifier"),
        ("aggregatetype", "aggregateType"),
        ("time", "timestamp"),
    ];
    let mut event = renamed(record, &names);
    event.0.extend(renamed(payload, &[("type", "type"), ("payloadrevision", "revision")]).0);
    if event.has("subject") {
        event.set("sequencenumber", record.get("aggregateSequenceNumber").map(str::to_owned));
    }
    with_content(event, payload.get("data"), record.get("metaData"))
}

fn kurrent(record: &Record) -> Result<Record, Problem> {
    let time = if record.has("updated") { "updated" } else { "created" };
    let mut event = renamed(record, &[("id", "eventId"), ("type", "eventType"), ("time", time)]);
    let (stream, number) = place(record).unzip();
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

/// Returns these attributes, each with the value of a field.
fn renamed(record: &Record, names: &[(&str, &str)]) -> Record {
    let attribute = |(name, field): &(&str, &str)| Some(((*name).to_owned(), quoted(record.text(field)?)));
    Record(names.iter().filter_map(attribute).collect())
}

/// Adds the payload and the metadata, which may be serialized within strings.
fn with_content(mut event: Record, data: Option<&str>, metadata: Option<&str>) -> Result<Record, Problem> {
    let inner = |json: Option<&str>| {
        let text = serde_json::from_str::<String>(json?).ok().or(json.map(str::to_owned));
        text.filter(|text| !text.is_empty())
    };
    match inner(data) {
        Some(text) if !is_json(&text) => {
            if text.contains(char::REPLACEMENT_CHARACTER) {
                let hint = "read such events with the store's own client, and write their payloads as `data_base64`";
                return Err(Problem::new("has a binary payload, which the export has damaged").hint(hint));
            }
            let media_type = if text.starts_with('<') { "application/xml" } else { "text/plain" };
            event.set("datacontenttype", Some(quoted(media_type)));
            event.set("data", Some(quoted(text)));
        }
        json => event.set("data", json),
    }
    if let Some(metadata) = inner(metadata) {
        let fields = Record::parse(&metadata).unwrap_or_else(|| Record(vec![("metadata".into(), quoted(metadata))]));
        event.add_extensions(fields)?;
    }
    Ok(event)
}
