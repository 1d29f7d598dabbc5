//! A row of a table in its two forms.
//!
//! In the *plain* form, cells are trimmed and their lines end with LF. It supplies the attributes and the derived id,
//! which must be the same in every version and however the file is saved. In the *exact* form, a quoted cell has all
//! that is between its quotes. It supplies the data.

use csv::StringRecord;

use super::record::{Record, quoted};

/// The cells of a row that are not blank, by column.
pub(super) struct Row {
    pub line: u64,
    pub plain: Record,
    /// The same columns in the same order; `None` if no cell differs.
    pub exact: Option<Record>,
    /// What is doubtful about its quotes, as the rest of a sentence that begins with the line.
    pub warning: Option<String>,
    /// For a row with escapes, the plain form that it has as CSV, if that differs. It supplies the derived id instead,
    /// because version 0.4.0 read every table as CSV.
    pub as_csv: Option<Record>,
}

impl Row {
    /// Creates a row from its plain cells and its text in the file.
    pub(super) fn new(line: u64, names: &[String], cells: &StringRecord, written: &str, separator: u8) -> Self {
        let plain = plain_record(names, cells);
        let cells = names.iter().zip(cells).zip(split(written, char::from(separator)));
        let cells = cells.filter(|((_, cell), _)| !cell.is_empty());
        let (mut exact, mut warning) = (None, None);
        for (nth, ((name, cell), written)) in cells.enumerate() {
            if !written.starts_with('"') {
                continue;
            }
            let written = written.trim_end();
            let text = between_quotes(written).unwrap_or_else(|| {
                warning = Some(stray_quote(name, written));
                written.to_owned()
            });
            if text != cell {
                let record: &mut Record = exact.get_or_insert_with(|| plain.clone());
                record.0[nth].1 = quoted(text);
            }
        }
        Self { line, plain, exact, warning, as_csv: None }
    }

    /// Creates a row from the exact values of its cells.
    pub(super) fn of_values(line: u64, names: &[String], values: &[String]) -> Self {
        let cells = || names.iter().zip(values).filter(|(_, value)| !value.trim().is_empty());
        let plain = Record(cells().map(|(name, value)| (name.clone(), quoted(plain(value)))).collect());
        let exact = Record(cells().map(|(name, value)| (name.clone(), quoted(value))).collect());
        Self { line, exact: (exact.0 != plain.0).then_some(exact), plain, warning: None, as_csv: None }
    }
}

/// Returns the plain form of a row from its plain cells.
pub(super) fn plain_record(names: &[String], cells: &StringRecord) -> Record {
    let cells = names.iter().zip(cells).filter(|(_, cell)| !cell.is_empty());
    Record(cells.map(|(name, cell)| (name.clone(), quoted(cell))).collect())
}

/// Returns a cell as the plain form of its row has it.
pub(super) fn plain(cell: &str) -> String {
    cell.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n").trim().to_owned()
}

/// Splits a row as the parser does, which does not tell which cells were quoted.
fn split(row: &str, separator: char) -> impl Iterator<Item = &str> {
    // A quote opens at the start of a cell, and again right after a closing quote.
    let (mut is_quoted, mut may_open) = (false, true);
    row.split(move |c: char| {
        let is_end = !is_quoted && c == separator;
        let is_quote = c == '"' && (is_quoted || may_open);
        is_quoted ^= is_quote;
        may_open = is_end || is_quote;
        is_end
    })
}

/// Returns the value of a quoted cell; `None` if text follows its closing quote.
fn between_quotes(cell: &str) -> Option<String> {
    let inner = cell.strip_prefix('"')?.strip_suffix('"')?;
    inner.split("\"\"").all(|part| !part.contains('"')).then(|| inner.replace("\"\"", "\""))
}

fn stray_quote(column: &str, cell: &str) -> String {
    let effect = if cell.contains(['\r', '\n']) {
        "the cell has several lines, which may be rows of their own"
    } else {
        "data keeps the quotes, and an attribute loses them"
    };
    format!("has text after a closing quote in {column:?}: {effect}")
}
