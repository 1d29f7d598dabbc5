//! The bytes of an operator's change.

use alloc::vec::Vec;

use super::{Canonical, list, number};
use crate::{
    backoff::Backoff,
    command::{Change, DeadLetterChange, Selection},
    common::Limits,
    events::DataKind,
    processor::{
        Definition, DefinitionEdit, Handler, Kept, OnError, Start,
        dead_letter::{DeadLetterEdit, Payload},
        replay::ResetTo,
        scale::Scale,
        version::Promote,
    },
};

impl Canonical for Change {
    /// Appends a change as it was requested, without the term in which a member is to lead: that comes from the
    /// cluster, and may be a later one when the same request is repeated.
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create(definition) => variant!(out, 1, definition.as_ref()),
            Self::Delete(name) => variant!(out, 2, name),
            Self::Pause(name, paused) => variant!(out, 3, name, paused),
            Self::Release(name, segment) => variant!(out, 4, name, segment),
            Self::Claim(name, segment, node) => variant!(out, 5, name, segment, node),
            Self::Unpin(name, segment) => variant!(out, 6, name, segment),
            Self::DeadLetters(name, selection, change) => variant!(out, 7, name, selection, change),
            Self::SetLimits(limits) => variant!(out, 8, limits),
            Self::Expect(peer) => variant!(out, 9, peer),
            Self::Leave(node) => variant!(out, 10, node),
            Self::Lead(node, _) => variant!(out, 11, node),
            Self::SkipEvent(name, segment, position) => variant!(out, 12, name, segment, position),
            Self::Reset(name, to, context) => variant!(out, 13, name, to, context),
            Self::Split(name, segment) => variant!(out, 14, name, segment),
            Self::Merge(name, segment) => variant!(out, 15, name, segment),
            Self::Move(name, segment, node) => variant!(out, 16, name, segment, node),
            Self::EditDeadLetter(name, edit) => variant!(out, 17, name, edit),
            Self::CreateContext(name) => variant!(out, 18, name),
            Self::DeleteContext(name) => variant!(out, 19, name),
            Self::Edit(name, edit) => variant!(out, 20, name, edit),
            Self::Promote(name, promote) => variant!(out, 21, name, promote),
            Self::Throttle(name, rate) => variant!(out, 22, name, rate),
            Self::Scale(name, scale) => variant!(out, 23, name, scale),
            Self::MergeContexts(name, sources) => {
                variant!(out, 24, name);
                list(out, sources.iter());
            }
            Self::ResetAsNew(name, to, context) => variant!(out, 25, name, to, context),
            Self::Drain(node, is_drained) => variant!(out, 26, node, is_drained),
            Self::EditKeeping(name, edit, Kept { types, tags, url, batch }) => {
                variant!(out, 27, name, edit, types, tags, url, batch);
            }
            Self::SetLimit(limit, value) => variant!(out, 28, limit, value),
        }
    }
}

impl Canonical for DeadLetterEdit {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { sequence, position, payload } = self;
        variant!(out, 1, sequence, position, payload);
    }
}

impl Canonical for Payload {
    fn write(&self, out: &mut Vec<u8>) {
        let kind = match self.kind {
            DataKind::None => 1,
            DataKind::Json => 2,
            DataKind::Binary => 3,
        };
        number(out, kind);
        number(out, self.data.len() as u64);
        out.extend(crate::erasure::blank_edit(&self.data));
    }
}

impl Canonical for ResetTo {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Beginning => variant!(out, 1),
            Self::Head => variant!(out, 2),
            Self::At(position) => variant!(out, 3, position),
            Self::ReplayEnd => variant!(out, 4),
            Self::TokensBeyondHead => variant!(out, 5),
        }
    }
}

impl Canonical for Selection {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Sequence(component, name) => variant!(out, 1, component, name),
            Self::All => variant!(out, 2),
            Self::Caused(text) => variant!(out, 3, text),
            Self::FailedBefore(time) => variant!(out, 4, time),
            Self::OfType(kind) => variant!(out, 5, kind),
        }
    }
}

impl Canonical for DeadLetterChange {
    fn write(&self, out: &mut Vec<u8>) {
        let change = match self {
            Self::Retry => 1,
            Self::Skip => 2,
            Self::Drop => 3,
        };
        number(out, change);
    }
}

/// The limits that every build knows.
const LIMITS_OF_ALL_BUILDS: u16 = 26;

impl Canonical for Limits {
    /// Limits that older builds do not know are written only if they differ from what those builds assume.
    fn write(&self, out: &mut Vec<u8>) {
        let rows = || {
            let absent = Self::IF_NOT_STORED.rows().map(|(_, value, ..)| value);
            let rows = self.rows().zip(absent);
            rows.filter(|((limit, value, ..), absent)| limit.number() <= LIMITS_OF_ALL_BUILDS || value != absent)
        };
        number(out, rows().count() as u64);
        for ((limit, value, ..), _) in rows() {
            variant!(out, 1, &limit.number(), &value);
        }
    }
}

impl Canonical for Definition {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { name, context, handler, concurrency, segments, start, criteria, sequencing, on_error, backoff } =
            self;
        // Older builds do not know the number: they assume 1.
        if *concurrency == 1 {
            variant!(out, 1, name, context, handler, segments, start, criteria, sequencing, on_error, backoff);
        } else {
            variant!(out, 2, name, context, handler, concurrency, segments, start, criteria, sequencing, on_error);
            backoff.write(out);
        }
    }
}

impl Canonical for Promote {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { version, force, leave_letters } = self;
        variant!(out, 1, version, force, leave_letters);
    }
}

impl Canonical for DefinitionEdit {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { handler, concurrency, criteria, on_error, first_ms, max_ms, attempts } = self;
        match concurrency {
            None => variant!(out, 1, handler, criteria, on_error, first_ms, max_ms, attempts),
            Some(events) => variant!(out, 2, handler, events, criteria, on_error, first_ms, max_ms, attempts),
        }
    }
}

impl Canonical for Handler {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Embedded => variant!(out, 1),
            Self::Exec(command) => variant!(out, 2, command),
            Self::Webhook(url) => variant!(out, 3, url),
            Self::Remote => variant!(out, 4),
            Self::WebhookBatch(url, events) => variant!(out, 5, url, events),
        }
    }
}

impl Canonical for Scale {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { min, max } = self;
        variant!(out, 1, min, max);
    }
}

impl Canonical for Start {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Beginning => variant!(out, 1),
            Self::Head => variant!(out, 2),
            Self::At(position) => variant!(out, 3, position),
        }
    }
}

impl Canonical for OnError {
    fn write(&self, out: &mut Vec<u8>) {
        let on_error = match self {
            Self::SetAside => 1,
            Self::Stop => 2,
            Self::Skip => 3,
        };
        number(out, on_error);
    }
}

impl Canonical for Backoff {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { first_ms, max_ms, attempts } = self;
        variant!(out, 1, first_ms, max_ms, attempts);
    }
}
