//! The events of a load, which come from the [cache](crate::cache::load_cache) as far as it has them.

use std::sync::Arc;

use evener_core::common::ContextId;

use super::{EventReader, ReadError};
use crate::{
    cache::load_cache::{self, Key, LoadCache},
    encoding::codec::DecodeError,
    index::{EventLocation, PROBES_MAX},
};

/// The most events that a load from memory fetches at a time.
pub const MEMORY_EVENTS_MAX: usize = 128;

const fn key(event: &EventLocation) -> Key {
    Key::Event(event.index, event.command, event.nth)
}

impl EventReader {
    /// Returns the cache of loads.
    #[must_use]
    pub fn cache(&self) -> &Arc<LoadCache> {
        self.index.cache()
    }

    /// Returns a reader whose pages end after about one step of searching.
    #[must_use]
    pub fn with_brief_searches(&self) -> Self {
        Self { probes_max: PROBES_MAX, ..self.clone() }
    }

    /// Returns whether the load of this thread finds an event in the cache.
    pub(super) fn is_cached(event: &EventLocation) -> bool {
        load_cache::get(key(event)).is_some()
    }

    /// Does what [`fetch_stored`](Self::fetch_stored) does, through the cache.
    pub(super) fn fetch_cached(
        &self,
        mut rest: &[EventLocation],
        bytes_max: usize,
        mut take: impl FnMut(&EventLocation, ContextId, &[u8]) -> Result<bool, DecodeError>,
    ) -> Result<usize, ReadError> {
        if rest.len() > MEMORY_EVENTS_MAX {
            load_cache::may_block()?;
        }
        let mut has_enough = false;
        while let Some((first, later)) = rest.split_first().filter(|_| !has_enough) {
            if let Some(value) = load_cache::get(key(first)) {
                let (context, event) = value.split_first_chunk().expect("a cached event follows its context");
                let broken = |source| ReadError::Decode { position: first.position, index: first.index, source };
                (has_enough, rest) =
                    (take(first, ContextId(u32::from_le_bytes(*context)), event).map_err(broken)?, later);
                continue;
            }
            let missing = 1 + later.iter().take_while(|event| !Self::is_cached(event)).count();
            let left = self.fetch_stored(&rest[..missing], bytes_max, |location, context, event| {
                load_cache::put(key(location), &[&context.0.to_le_bytes(), event]);
                take(location, context, event).inspect(|is_full| has_enough = *is_full)
            })?;
            rest = &rest[missing - left..];
        }
        Ok(rest.len())
    }
}

#[cfg(test)]
mod tests;
