//! The text format of PostgreSQL's `COPY`: cells have backslash escapes instead of quotes, and `\N` is null.
//!
//! Nothing marks a file as having this format, and `C:\new` is a valid cell with escapes and without. So the format is
//! inferred from the lines ahead, and a file that fits both readings is refused.

use super::{
    input::Line,
    lines::Lines,
    record::{Problem, RECORD_BYTES_MAX, is_json},
};

/// The line that ends the data.
pub(super) const END: &str = "\\.";
const NULL: &str = "\\N";
/// The letters of the escapes that `COPY TO` writes, and the bytes that they stand for.
const LETTERS: [(u8, u8); 7] =
    [(b'\\', b'\\'), (b'b', 8), (b'f', 12), (b'n', b'\n'), (b'r', b'\r'), (b't', b'\t'), (b'v', 11)];

pub(super) const CHOOSE: &str =
    "add --escapes postgres if PostgreSQL's COPY wrote the file in its text format, and --escapes none otherwise";

/// The meaning of backslashes in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Escapes {
    Postgres,
    None,
}

/// Splits a line at the separators that are not escaped.
pub(super) fn split(line: &str, separator: u8) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    line.split(move |c: char| {
        let is_end = !is_escaped && c == char::from(separator);
        is_escaped = !is_escaped && c == '\\';
        is_end
    })
}

/// Returns the value of a cell as `COPY FROM` reads it. Null is empty.
pub(super) fn unescape(cell: &str) -> Result<String, Problem> {
    let (mut rest, mut value) = (if cell == NULL { &[] } else { cell.as_bytes() }, Vec::new());
    while let Some(offset) = rest.iter().position(|byte| *byte == b'\\') {
        value.extend(&rest[..offset]);
        rest = &rest[offset + 1..];
        let Some(&next) = rest.first() else { return Err(Problem::new("ends with a backslash").hint(CHOOSE)) };
        let letter = LETTERS.iter().find(|(letter, _)| *letter == next).map(|(_, byte)| *byte);
        let (byte, length) = numeric(rest).unwrap_or((letter.unwrap_or(next), 1));
        value.push(byte);
        rest = &rest[length..];
    }
    value.extend(rest);
    String::from_utf8(value).map_err(|_| Problem::new("has escapes that are not UTF-8").hint(CHOOSE))
}

/// Returns the byte and the length of an octal or hexadecimal escape, from the text after its backslash.
fn numeric(text: &[u8]) -> Option<(u8, usize)> {
    let (prefix, radix) = if text.starts_with(b"x") { (1, 16) } else { (0, 8) };
    let digits = text.iter().take(3).skip(prefix).map_while(|byte| char::from(*byte).to_digit(radix));
    let (value, count) = digits.fold((0, 0), |(value, count), digit| (value * radix + digit, count + 1));
    (count > 0).then_some((value.to_le_bytes()[0], prefix + count))
}

/// Infers whether a table has this format.
#[derive(Default)]
pub(super) struct Detector {
    separator: u8,
    columns: usize,
    is_pipe: bool,
    /// The number of the last line that was examined.
    examined: u64,
    /// The first line with a backslash.
    backslash: Option<u64>,
    /// A line has a null, the end marker, or JSON that is valid only without its escapes.
    is_likely: bool,
    /// It is the JSON, which no other format explains.
    has_escaped_json: bool,
    /// A line has the quotes of CSV, JSON that is valid only as it is, or an escape that only `COPY FROM` knows.
    is_unlikely: bool,
    /// A line has a backslash that begins no escape.
    is_impossible: bool,
    /// The format, once a backslash has decided it.
    pub escapes: Option<Escapes>,
}

impl Detector {
    pub(super) fn new(line: u64, header: &str, separator: u8, is_pipe: bool) -> Self {
        let (columns, is_unlikely) = (split(header, separator).count(), header.starts_with('"'));
        let mut detector = Self { separator, columns, is_pipe, is_unlikely, ..Self::default() };
        detector.examine(line, header);
        detector
    }

    /// Decides the format if the next row depends on it. Returns a warning about that row, or about the file.
    pub(super) fn decide(&mut self, lines: &mut Lines<'_>) -> Result<Option<(u64, String)>, Problem> {
        let Some(Line { number, text, .. }) = lines.peek(0, true).filter(|_| self.escapes.is_none()) else {
            return Ok(None);
        };
        let number = *number;
        if number > self.examined {
            self.examine(number, text);
        }
        let cells = || split(text, self.separator);
        let is_quoted = cells().any(has_needless_quote);
        let differs = self.backslash.is_some() || cells().any(|cell| cell.starts_with('"') || cell.trim() != cell);
        // With other separators, CSV is far more common, and may have `\N` too.
        let is_usual = matches!(self.separator, b'\t' | b'|') || self.has_escaped_json;
        if is_usual && differs {
            self.look_ahead(lines);
        }
        let Some(line) = self.backslash else {
            let warning = || (number, format!("has a cell whose quotes are removed: {CHOOSE}"));
            return Ok((is_usual && is_quoted && !self.is_unlikely).then(warning));
        };
        let is_doubtful = match (self.is_impossible, self.is_likely, self.is_unlikely) {
            (true, is_likely, _) => is_usual && is_likely,
            (_, _, is_unlikely) if !is_usual => !is_unlikely,
            (_, false, true) => true,
            (_, true, false) => {
                self.escapes = Some(Escapes::Postgres);
                return Ok(None);
            }
            _ => {
                let what = format!("has a backslash on line {line} that may be an escape or a part of the text");
                return Err(Problem::new(what).hint(CHOOSE));
            }
        };
        self.escapes = Some(Escapes::None);
        Ok(is_doubtful.then(|| (line, format!("has a backslash, which is stored as it is: {CHOOSE}"))))
    }

    /// Refuses a line that contradicts the lines from which the format was inferred.
    pub(super) fn confirm(&mut self, line: &Line) -> Result<(), Problem> {
        if line.number > self.examined {
            self.examine(line.number, &line.text);
        }
        if std::mem::take(&mut self.is_impossible) {
            return Err(Problem::new("has a backslash that begins no escape, unlike the lines before it").hint(CHOOSE));
        }
        Ok(())
    }

    fn look_ahead(&mut self, lines: &mut Lines<'_>) {
        while lines.ahead_bytes < RECORD_BYTES_MAX {
            // A pipe may pause for long, so only a refusal is worth waiting for more.
            let is_open = self.backslash.is_some() && !(self.is_likely || self.is_unlikely || self.is_impossible);
            let Some(line) = lines.peek(self.examined, !self.is_pipe || is_open) else { break };
            self.examine(line.number, &line.text);
        }
    }

    fn examine(&mut self, number: u64, line: &str) {
        self.examined = number;
        if line.contains('\\') {
            self.backslash.get_or_insert(number);
        }
        if line == END {
            self.is_likely = true;
            return;
        }
        let mut cells = 0;
        for cell in split(line, self.separator) {
            self.examine_cell(cell);
            cells += 1;
        }
        self.is_unlikely |= cells != self.columns && line.contains(['"', '\\']);
    }

    fn examine_cell(&mut self, cell: &str) {
        let inner = cell.strip_prefix('"').and_then(|cell| cell.strip_suffix('"')).filter(|it| it.contains('"'));
        self.is_unlikely |= inner.is_some_and(|inner| !inner.replace("\"\"", "").contains('"'));
        if cell == NULL {
            self.is_likely = true;
            return;
        }
        let mut rest = cell.as_bytes();
        while let Some(offset) = rest.iter().position(|byte| *byte == b'\\') {
            rest = &rest[offset + 1..];
            match rest.first() {
                Some(next) if LETTERS.iter().any(|(letter, _)| letter == next) => {}
                Some(next) if *next == self.separator && *next != b'\t' => {}
                _ if numeric(rest).is_some() => self.is_unlikely = true,
                _ => self.is_impossible = true,
            }
            rest = rest.get(1..).unwrap_or_default();
        }
        if cell.contains('\\') && cell.trim_start().starts_with(['{', '[']) {
            let (as_it_is, unescaped) = (is_json(cell), unescape(cell).is_ok_and(|value| is_json(&value)));
            self.has_escaped_json |= unescaped && !as_it_is;
            self.is_likely |= self.has_escaped_json;
            self.is_unlikely |= as_it_is && !unescaped;
        }
    }
}

/// Returns whether CSV removes quotes from a cell that would not need them.
fn has_needless_quote(cell: &str) -> bool {
    cell.strip_prefix('"').is_some_and(|rest| !rest.strip_suffix('"').unwrap_or(rest).contains(['"', ',']))
}
