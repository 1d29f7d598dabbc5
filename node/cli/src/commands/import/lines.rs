//! The lines of a table, which can be inspected before they are parsed.

use std::{
    collections::VecDeque,
    io::{self, Cursor, Read},
};

use super::{
    input::{Input, Line},
    record::{Problem, RECORD_BYTES_MAX},
};

/// Passes one line at a time to the parser, which by itself neither bounds a row nor tells its first line.
pub(super) struct Lines<'a> {
    input: Input<'a>,
    ahead: VecDeque<Line>,
    /// The memory that the lines ahead take.
    pub ahead_bytes: usize,
    /// Why the line after these cannot be read.
    failure: Option<Problem>,
    rest: Cursor<String>,
    /// The first line of the row that is being parsed.
    pub first: Option<u64>,
    /// The latest row, as the file has it.
    pub written: String,
    pub has_ended: bool,
}

impl<'a> Lines<'a> {
    pub(super) fn new(input: Input<'a>, ahead: VecDeque<Line>) -> Self {
        let (ahead_bytes, rest, written) = (ahead.iter().map(bytes).sum(), Cursor::default(), String::new());
        Self { input, ahead, ahead_bytes, failure: None, rest, first: None, written, has_ended: false }
    }

    /// Returns the first line after the one with this number that is not consumed.
    pub(super) fn peek(&mut self, after: u64, may_wait: bool) -> Option<&Line> {
        let nth = self.ahead.partition_point(|line| line.number <= after);
        if nth == self.ahead.len() && self.failure.is_none() && (may_wait || self.input.has_line()) {
            match self.input.next_line() {
                Ok(line) => {
                    self.ahead_bytes += line.as_ref().map_or(0, bytes);
                    self.ahead.extend(line);
                }
                Err(problem) => self.failure = Some(problem),
            }
        }
        self.ahead.get(nth)
    }

    /// Consumes the next line.
    pub(super) fn next(&mut self) -> Result<Option<Line>, Problem> {
        self.peek(0, true);
        let Some(line) = self.ahead.pop_front() else { return self.failure.take().map_or(Ok(None), Err) };
        self.ahead_bytes -= bytes(&line);
        Ok(Some(line))
    }
}

const fn bytes(line: &Line) -> usize {
    size_of::<Line>() + line.text.len()
}

impl Read for Lines<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.rest.position() == self.rest.get_ref().len() as u64 {
            let Some(line) = self.next().map_err(io::Error::other)? else {
                self.has_ended = true;
                break;
            };
            if self.first.is_none() {
                if line.text.is_empty() {
                    continue;
                }
                self.written.clear();
            }
            let first = *self.first.get_or_insert(line.number);
            line.append_to(&mut self.written);
            if self.written.len() >= RECORD_BYTES_MAX {
                return Err(io::Error::other(Problem::too_long().at(first)));
            }
            self.rest = Cursor::new(line.text + "\n");
        }
        self.rest.read(out)
    }
}
