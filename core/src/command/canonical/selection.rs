//! The bytes of what selects and orders the events of a processor.

use alloc::vec::Vec;

use super::{Canonical, list, number};
use crate::{
    events::{Criteria, Criterion},
    processor::{Component, SequencedBy, Sequencing},
};

impl Canonical for Criteria {
    fn write(&self, out: &mut Vec<u8>) {
        list(out, self.0.iter());
    }
}

impl Canonical for Criterion {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { types, tags } = self;
        list(out, types.iter());
        list(out, tags.iter());
    }
}

impl Canonical for Sequencing {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::KeyElseStream => variant!(out, 1),
            Self::Stream => variant!(out, 2),
            Self::Tag(name) => variant!(out, 3, name),
            Self::Extension(name) => variant!(out, 4, name),
            Self::Whole => variant!(out, 5),
            Self::None => variant!(out, 6),
            Self::FirstOf(by) => {
                number(out, 7);
                list(out, by.iter());
            }
            Self::Function(name) => variant!(out, 8, name),
            Self::Components(all) => {
                number(out, 9);
                list(out, all.iter());
            }
        }
    }
}

impl Canonical for Component {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { name, sequencing } = self;
        variant!(out, 1, name, sequencing);
    }
}

impl Canonical for SequencedBy {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Key => variant!(out, 1),
            Self::Stream => variant!(out, 2),
            Self::Tag(name) => variant!(out, 3, name),
            Self::Extension(name) => variant!(out, 4, name),
            Self::Payload(pointer) => variant!(out, 5, pointer),
        }
    }
}
