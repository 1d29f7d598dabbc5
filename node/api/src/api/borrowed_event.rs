//! An event whose texts and payload stay in the message that brought it.

use evener_core::events::{DataKind, EventContent, GivenId};
use uuid::Uuid;

/// An event without extensions and with few tags. It takes no memory of its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct BorrowedEvent<'m> {
    pub(crate) id: Uuid,
    pub(crate) given_id: Option<GivenId<'m>>,
    pub(crate) source: &'m str,
    pub(crate) kind: &'m str,
    pub(crate) stream: Option<&'m str>,
    pub(crate) key: Option<&'m str>,
    /// The time, the content type and the schema.
    pub(crate) descriptions: [Option<&'m str>; 3],
    pub(crate) data: (DataKind, &'m [u8]),
    tags: [&'m str; 8],
    tag_count: u8,
}

impl<'m> BorrowedEvent<'m> {
    /// Adds a tag. Returns `None` if it has the tag already, or no room for it.
    pub(crate) fn add_tag(&mut self, tag: &'m str) -> Option<()> {
        let (known, free) = self.tags.split_at_mut(self.tag_count.into());
        *free.first_mut().filter(|_| !known.contains(&tag))? = tag;
        self.tag_count += 1;
        Some(())
    }
}

impl EventContent for BorrowedEvent<'_> {
    fn id(&self) -> Uuid {
        self.id
    }

    fn given_id(&self) -> Option<GivenId<'_>> {
        self.given_id
    }

    fn source(&self) -> &str {
        self.source
    }

    fn kind(&self) -> &str {
        self.kind
    }

    fn stream(&self) -> Option<&str> {
        self.stream
    }

    fn key(&self) -> Option<&str> {
        self.key
    }

    fn tags(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        self.tags[..self.tag_count.into()].iter().copied()
    }

    fn descriptions(&self) -> [Option<&str>; 3] {
        self.descriptions
    }

    fn extensions(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        std::iter::empty()
    }

    fn key_id(&self) -> u32 {
        0
    }

    fn data(&self) -> (DataKind, &[u8]) {
        self.data
    }
}
