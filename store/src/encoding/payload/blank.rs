//! Blanks the erased parts of an entry, without changing its length.

use std::io;

use evener_core::{
    command::{Change, Command, DeadLetterMove, Operate},
    common::{Position, ProcessorId},
    erasure::{
        StorageChange, blank_edit,
        compaction::{CompactionChange, Quote, Quoted},
    },
    processor::dead_letter::DeadLetterEdit,
};

use super::{Payload, kinds::put_command};
use crate::encoding::codec::{EncodedEvent, blank_event, borrow_event};

/// Decides what is blanked in an entry.
pub(crate) trait Blanking {
    /// Returns whether an event of the command with this number is.
    fn event(&mut self, command: usize, event: &EncodedEvent<'_>) -> io::Result<bool>;
    /// Returns what replaces a cause.
    fn cause(&mut self, processor: ProcessorId, position: Position, cause: &str) -> io::Result<Option<String>>;
    /// Returns whether an edited payload is.
    fn edit(&mut self, data: &[u8]) -> io::Result<bool>;
    /// Notes that the entry has padding.
    fn padding(&mut self) {}
}

/// Returns a blanked payload. Commands that cannot be read stay as they are: applying them has no effect.
pub(crate) fn blank(bytes: &[u8], blanking: &mut impl Blanking) -> io::Result<Vec<u8>> {
    let mut out = bytes.to_vec();
    let Ok(payload) = Payload::parse(bytes) else { return Ok(out) };
    let place = |part: &[u8]| {
        let start = part.as_ptr().addr() - bytes.as_ptr().addr();
        start..start + part.len()
    };
    for number in 0..payload.len() {
        if let Ok(Some(events)) = payload.events(number) {
            for encoded in (0..events.len()).filter_map(|nth| events.bytes(nth).ok()) {
                if let Ok(event) = borrow_event(encoded)
                    && blanking.event(number, &event)?
                {
                    blank_event(&mut out[place(encoded)]).map_err(io::Error::other)?;
                }
            }
        } else if let (Ok(mut command), Ok((row, body))) = (payload.command(number), payload.body(number))
            && blank_command(&mut command, blanking)?
        {
            let mut blanked = Vec::with_capacity(body.len());
            if put_command(&mut blanked, &command) != row || blanked.len() != body.len() {
                return Err(io::Error::other("a command cannot be blanked in its place; please report this bug"));
            }
            out[place(body)].copy_from_slice(&blanked);
        }
    }
    Ok(out)
}

/// Returns whether it has blanked anything.
fn blank_command(command: &mut Command, blanking: &mut impl Blanking) -> io::Result<bool> {
    match command {
        Command::Advance(advance) => advance
            .items
            .iter_mut()
            .try_fold(false, |any, item| Ok(any | blank_causes(item.processor, &mut item.dead_letters, blanking)?)),
        Command::HandOver(hand_over) => blank_causes(hand_over.processor, &mut hand_over.dead_letters, blanking),
        Command::Operate(Operate { change, .. }) | Command::Previewed(Operate { change, .. }, _) => {
            let Change::EditDeadLetter(_, DeadLetterEdit { payload: Some(edit), .. }) = change else {
                return Ok(false);
            };
            let is_erased = blanking.edit(&edit.data)?;
            edit.data = blank_edit(&edit.data);
            Ok(is_erased)
        }
        Command::Storage(StorageChange::Compaction(CompactionChange::Quotes(_, quotes))) => {
            quotes.iter_mut().try_fold(false, |any, quote| Ok(any | blank_quote(quote, blanking)?))
        }
        Command::Storage(StorageChange::Pad(_)) => {
            blanking.padding();
            Ok(false)
        }
        _ => Ok(false),
    }
}

fn blank_quote(Quote { processor, position, content }: &mut Quote, blanking: &mut impl Blanking) -> io::Result<bool> {
    Ok(match content {
        Quoted::Cause(cause) if cause.is_empty() => false,
        Quoted::Cause(cause) => blanking.cause(*processor, *position, cause)?.map(|blank| *cause = blank).is_some(),
        Quoted::Edit(edit) => {
            blanking.cause(*processor, *position, "")?.map(|_| edit.data = blank_edit(&edit.data)).is_some()
        }
    })
}

fn blank_causes(
    processor: ProcessorId,
    dead_letters: &mut [DeadLetterMove],
    blanking: &mut impl Blanking,
) -> io::Result<bool> {
    let mut any = false;
    for dead_letter in dead_letters {
        if let DeadLetterMove::SetAside { position, failure, .. }
        | DeadLetterMove::Failed { position, failure, .. }
        | DeadLetterMove::Stall { position, failure, .. }
        | DeadLetterMove::Tried { position, failure, .. } = dead_letter
            && let Some(blanked) = blanking.cause(processor, *position, &failure.cause)?
        {
            (failure.cause, any) = (blanked, true);
        }
    }
    Ok(any)
}

/// Returns whether two payloads differ at most in what an erasure can blank.
pub(crate) fn is_same_entry(one: &[u8], other: &[u8]) -> bool {
    one == other || matches!((blank(one, &mut Everything), blank(other, &mut Everything)), (Ok(a), Ok(b)) if a == b)
}

/// Blanks all that can be blanked.
pub(crate) struct Everything;

impl Blanking for Everything {
    fn event(&mut self, _: usize, _: &EncodedEvent<'_>) -> io::Result<bool> {
        Ok(true)
    }

    fn cause(&mut self, _: ProcessorId, _: Position, cause: &str) -> io::Result<Option<String>> {
        Ok(Some("\0".repeat(cause.len())))
    }

    fn edit(&mut self, _: &[u8]) -> io::Result<bool> {
        Ok(true)
    }
}
