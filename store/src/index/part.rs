//! A part of the index: the consecutive events of one context, in memory or in a file. Parts answer in ordinals, which
//! count from their first event.

use std::io;

use evener_core::common::Position;

use super::{
    name::Name,
    tables::{
        id_key::WantedId,
        locations::EventLocation,
        postings::{Ordinal, PostingsList},
    },
};

/// A part of the index of one context.
pub(super) trait Part {
    /// Returns the position of its first event.
    fn first(&self) -> Position;
    /// Returns the position after its last event.
    fn head(&self) -> Position;
    /// Returns the events with a name.
    fn postings(&self, name: &Name<'_>) -> io::Result<PostingsList<'_>>;
    /// Returns the events with the other form of a tag, [concealed](evener_core::events::conceal) or not, if it lists
    /// them apart.
    fn postings_of_other_form(&self, _tag: &Name<'_>) -> Option<PostingsList<'_>> {
        None
    }
    /// Starts to load the locations of these events, if they are far from each other and not cached.
    fn prefetch_locations(&self, _ordinals: &mut dyn Iterator<Item = Ordinal>) {}
    /// Returns the locations of events that exist. Adjacent ones are found faster.
    fn locations(&self, ordinals: &mut dyn Iterator<Item = Ordinal>) -> io::Result<Vec<EventLocation>>;
    /// Returns whether it has an id that cannot be derived from a source and a given id.
    fn has_underived_ids(&self) -> bool;
    /// Sets the flag of each id that an event may have, without reading a file: about one in a hundred more than exist.
    fn flag_ids(&self, ids: &[WantedId], flags: &mut [bool]);
    /// Adds the events that may have one of these ids, each with the number of the id: those that have it, and seldom
    /// another one.
    fn with_ids(&self, ids: &[WantedId], found: &mut Vec<(usize, Position)>) -> io::Result<()>;
}
