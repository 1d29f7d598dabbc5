//! The erasures that an operator has saved: the output of `evener erasures`, their audit events, or both.

use std::path::Path;

use evener::{
    codes,
    engine::{Erasure, Erasures, Retention},
    error::ApiError,
};
use evener_core::erasure::COMPLETED_KEPT;
use serde_json::Value;
use uuid::Uuid;

/// The content of a file.
#[derive(Default)]
pub(super) struct Saved {
    /// The erasures that operators have requested.
    pub erasures: Vec<Erasure>,
    /// The contexts that had a retention period.
    pub retention: Vec<Retention>,
    /// The erasures before which a list may lack some.
    cut: Vec<Uuid>,
    /// The erasures that have their audit events.
    audited: Vec<Uuid>,
    /// The number of those that precede the last erased audit event, if there is one.
    audited_before_stub: Option<usize>,
}

impl Saved {
    /// Reads a file.
    pub(super) fn read(file: &Path) -> Result<Self, ApiError> {
        let wrong = |why: &dyn std::fmt::Display| {
            ApiError::new(&codes::FILE, format!("failed to read erasures from {}: {why}", file.display()))
                .hint("give the output of `evener erasures -o json`")
        };
        let text =
            std::fs::File::open(file).map(encoding_rs_io::DecodeReaderBytes::new).and_then(std::io::read_to_string);
        let (text, mut saved) = (text.map_err(|error| wrong(&error))?, Self::default());
        if text.trim_ascii().is_empty() {
            return Err(wrong(&"it is empty"));
        }
        for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
            value.and_then(|value| saved.add(value)).map_err(|error| wrong(&error))?;
        }
        match saved.erasures.iter().find(|it| it.request().is_none()) {
            Some(it) => Err(wrong(&format!("the erasure {} has no valid target or time", it.operation))),
            None => Ok(saved),
        }
    }

    /// Returns the erasures before which the file may lack some. `None` stands for its end.
    pub(super) fn gaps(&self) -> impl Iterator<Item = Option<&Erasure>> {
        let cut = self.cut.iter().filter(|id| !self.audited.contains(id)).map(Some);
        let ids = cut.chain(self.audited_before_stub.map(|count| self.audited.get(count)));
        ids.map(|id| self.erasures.iter().find(|it| Some(&it.operation) == id))
    }

    /// Adds an audit event, an array of those, or a list.
    fn add(&mut self, mut value: Value) -> serde_json::Result<()> {
        if let Value::Array(events) = value {
            return events.into_iter().try_for_each(|event| self.add(event));
        }
        if value["data_erased"] == true {
            self.audited_before_stub = Some(self.audited.len());
        } else if value["data"].is_object() {
            let mut erasure: Erasure = serde_json::from_value(value["data"].take())?;
            erasure.recorded = erasure.recorded.or_else(|| value["time"].as_str().map(str::to_owned));
            self.audited.push(erasure.operation);
            self.erasures.push(erasure);
        } else if value["erasures"].is_array() {
            let says_if_cut = value.get("missing_before").is_some();
            let Erasures { mut erasures, retention, missing_before, .. } = serde_json::from_value(value)?;
            // An expiry may have replaced two entries of a full list.
            let may_be_cut = !says_if_cut && erasures.len() + retention.len() >= COMPLETED_KEPT;
            erasures.retain(|it| it.target != "retention");
            self.cut.extend(missing_before.or(erasures.first().filter(|_| may_be_cut).map(|it| it.operation)));
            self.erasures.extend(erasures);
            self.retention.extend(retention);
        } else {
            return Err(serde::de::Error::custom("it has neither a list of erasures nor their audit events"));
        }
        Ok(())
    }
}
