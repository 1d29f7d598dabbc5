//! What the conversions from other event stores share.

use super::record::{Problem, Record, is_json, quoted};

/// Returns these attributes, each with the value of a field.
pub(super) fn renamed(record: &Record, names: &[(&str, &str)]) -> Record {
    let attribute = |(name, field): &(&str, &str)| Some(((*name).to_owned(), quoted(record.text(field)?)));
    Record(names.iter().filter_map(attribute).collect())
}

/// Adds the payload and the metadata, which may be serialized within strings.
pub(super) fn with_content(mut event: Record, data: Option<&str>, metadata: Option<&str>) -> Result<Record, Problem> {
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
