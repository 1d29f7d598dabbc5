//! Reads the events of an import in a thread of its own, so that the import notices when the input pauses and a signal
//! can end it while it waits for input.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs::File,
    io::{self, ErrorKind, Read, Seek},
    os::unix::fs::FileExt,
    sync::Arc,
    time::Duration,
};

use evener_core::events::Event;
use tokio::{sync::mpsc, time::timeout};

use super::{
    copy_text,
    entry::Entry,
    input::Input,
    json::Values,
    mapping::{Mapping, Options},
    order::{Exported, ImportOrigin, Order, Sequence, SourceOrdinal},
    record::{Problem, Record, items},
    stores,
    table::Table,
};
use crate::commands::output::some;
use evener::wire::timer_line;

/// The most blocks that are read ahead.
const AHEAD_MAX: usize = 2;
/// A block ends once its events take this much memory.
const BLOCK_BYTES_MAX: usize = 1 << 20;
/// How long the events of a pipe wait after a gap in their numbers, and the most memory that they take meanwhile.
const HOLD_TIME: Duration = Duration::from_secs(3);
const HOLD_BYTES_MAX: usize = 64 << 20;

const PARTIAL: &str = "exceeds the streams and gaps that are remembered, so the order is checked only in part";

/// The events of a file or a pipe, in order.
pub(super) struct Reader {
    blocks: mpsc::Receiver<Block>,
    /// Whether the input may pause. A file ends instead.
    is_pipe: bool,
    /// What is needed to read a file a second time.
    second_pass: Option<(FileAt, Options)>,
}

/// What was read without waiting.
#[derive(Default)]
pub(super) struct Block {
    pub items: Vec<Item>,
    /// The bytes of the file so far.
    pub read: u64,
    bytes: usize,
    /// Whether an event skips numbers of its store, so that earlier events may follow it.
    has_gap: bool,
    /// Whether the last item is the end at such an earlier event.
    is_misordered: bool,
}

pub(super) enum Item {
    Event(Box<Entry>),
    /// A record that is no event. The records after it are read all the same, for a dry run.
    Refused(Problem),
    /// The line of a timer in an export.
    Timer(String),
    Note(String),
    End(Result<(), Problem>),
}

impl Reader {
    pub(super) fn start(file: File, is_pipe: bool, options: Options) -> io::Result<Self> {
        let mut whole = None;
        if !is_pipe {
            whole = Some(FileAt { file: Arc::new(file.try_clone()?), offset: (&file).stream_position()? });
        }
        let second_pass = whole.clone().map(|whole| (whole, options.clone()));
        Ok(Self { blocks: spawn(file, whole, options)?, is_pipe, second_pass })
    }

    /// Returns whether the input has no complete event for now, and may not have one for long.
    pub(super) fn pauses(&self) -> bool {
        self.is_pipe && self.blocks.is_empty()
    }

    pub(super) async fn next(&mut self) -> Option<Block> {
        self.blocks.recv().await
    }

    /// Checks the order of what follows a block with a gap, because nothing can be put before an event that is stored.
    /// Returns the block, possibly with later ones, or one that has only the refusal.
    pub(super) async fn check_ahead(&mut self, mut block: Block) -> Result<Block, Problem> {
        if block.has_gap && self.is_pipe {
            let _ = timeout(HOLD_TIME, self.extend(&mut block)).await;
        } else if let Some((file, options)) = self.second_pass.take_if(|_| block.has_gap) {
            let mut blocks = spawn(file, None, options)?;
            while let Some(ahead) = blocks.recv().await {
                if ahead.is_misordered {
                    block = ahead;
                }
            }
        }
        if block.is_misordered {
            block.items.retain(|item| matches!(item, Item::End(_)));
        }
        Ok(block)
    }

    async fn extend(&mut self, block: &mut Block) {
        while block.bytes < HOLD_BYTES_MAX {
            let Some(Block { items, read, bytes, is_misordered, .. }) = self.next().await else { break };
            block.items.extend(items);
            (block.read, block.bytes, block.is_misordered) = (read, block.bytes + bytes, is_misordered);
        }
    }
}

fn spawn(
    file: impl Read + Send + 'static,
    whole: Option<FileAt>,
    options: Options,
) -> io::Result<mpsc::Receiver<Block>> {
    let (sender, blocks) = mpsc::channel(AHEAD_MAX);
    let run = move || read_all(file, whole, &options, &|block| sender.blocking_send(block).is_ok());
    // Never joined: it may block on input until the process exits.
    std::thread::Builder::new().name("import-input".into()).spawn(run)?;
    Ok(blocks)
}

/// A file with an offset of its own. The clones of a [`File`] share theirs.
#[derive(Clone)]
struct FileAt {
    file: Arc<File>,
    offset: u64,
}

impl Read for FileAt {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(out, self.offset).inspect(|bytes| self.offset += *bytes as u64)
    }
}

/// Reads a file to its end, or until `send` returns false. `whole` reads it once more, unless it is a pipe.
pub(super) fn read_all(
    mut file: impl Read,
    whole: Option<impl Read>,
    options: &Options,
    send: &dyn Fn(Block) -> bool,
) -> io::Result<()> {
    let feed = Feed { file: RefCell::new(&mut file), send, block: RefCell::default(), warned: RefCell::default() };
    feed.push(Item::End(read(&feed, whole, options))).and_then(|()| feed.flush())
}

/// Both ends of the thread. Reading may block, so it first sends the events that are complete.
struct Feed<'a> {
    file: RefCell<&'a mut dyn Read>,
    send: &'a dyn Fn(Block) -> bool,
    block: RefCell<Block>,
    /// The warnings so far. They quote no values, so the options and the header bound their number.
    warned: RefCell<BTreeSet<String>>,
}

impl Feed<'_> {
    fn push(&self, item: Item) -> io::Result<()> {
        let mut block = self.block.borrow_mut();
        block.bytes += size_of::<Entry>();
        block.bytes += match &item {
            Item::Event(entry) => entry.event.size() + entry.plain_data.as_ref().map_or(0, Vec::len),
            Item::Refused(problem) => problem.what.len(),
            Item::Timer(line) => line.len(),
            Item::Note(_) | Item::End(_) => 0,
        };
        block.items.push(item);
        let is_full = block.bytes >= BLOCK_BYTES_MAX;
        drop(block);
        if is_full { self.flush() } else { Ok(()) }
    }

    /// Sends the result of a conversion, and takes the warnings that it has left.
    fn event(&self, line: u64, entry: Result<Entry, Problem>, mapping: &mut Mapping<'_>) -> io::Result<()> {
        let warnings = std::mem::take(&mut mapping.warnings);
        match entry {
            Ok(mut entry) => {
                mapping.link(&mut entry);
                warnings.iter().try_for_each(|warning| self.warn_once(line, warning))?;
                self.push(Item::Event(Box::new(entry)))
            }
            Err(problem) => self.push(Item::Refused(problem.at(line))),
        }
    }

    fn warn_once(&self, line: u64, warning: &str) -> io::Result<()> {
        if !self.warned.borrow_mut().insert(warning.to_owned()) {
            return Ok(());
        }
        self.push(Item::Note(format!("line {line} {warning} (later lines like it are not reported)")))
    }

    fn flush(&self) -> io::Result<()> {
        let block = self.block.replace_with(|block| Block { read: block.read, ..Block::default() });
        let is_sent = block.items.is_empty() || (self.send)(block);
        if is_sent { Ok(()) } else { Err(ErrorKind::BrokenPipe.into()) }
    }
}

impl Read for &Feed<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.flush()?;
        self.file.borrow_mut().read(out).inspect(|bytes| self.block.borrow_mut().read += *bytes as u64)
    }
}

fn read(feed: &Feed<'_>, whole: Option<impl Read>, options: &Options) -> Result<(), Problem> {
    let (mut input, mut mapping) = (Input::open(feed)?, Mapping::new(options));
    let is_utf16 = input.is_utf16;
    let check_decoded = |line: u64, text: &str| match is_utf16 && text.contains(char::REPLACEMENT_CHARACTER) {
        true => Err(Problem::new("has invalid UTF-16, or U+FFFD").at(line).hint("repair it, and save it as UTF-8")),
        false => Ok(()),
    };
    let is_table = options.separator.is_some() || options.header.is_some();
    if let Some(mut values) = Values::detect(&mut input)?.filter(|_| !is_table) {
        let order = (!options.allow_reorder).then(Order::new);
        let mut objects = Objects { feed, mapping, order, sse_id: None, internal: 0 };
        while let Some((line, json)) = values.next(&mut input)? {
            check_decoded(line, &json)?;
            objects.sse_id = values.sse_id.take();
            objects.take(line, &json, true)?;
        }
        if objects.internal > 0 {
            feed.push(Item::Note(format!("skipped {} of KurrentDB", some(objects.internal, "internal event"))))?;
        }
        return Ok(());
    }
    let mut table = Table::open(input, whole.is_none(), options)?;
    if let Some(whole) = whole.filter(|_| table.refuses_backslashes()) {
        check_no_backslash(whole, table.header_line)?;
    }
    if table.header_line > 1 && options.header.is_none() {
        feed.push(Item::Note(format!("the header is on line {}; the lines above are skipped", table.header_line)))?;
    }
    while let Some(row) = table.next()? {
        if let Some((line, warning)) = table.warning.take() {
            feed.warn_once(line, &warning)?;
        }
        match row {
            Ok(row) => {
                let line = row.line;
                row.plain.0.iter().try_for_each(|(_, json)| check_decoded(line, json))?;
                let entry = mapping.of_row(row);
                feed.event(line, entry, &mut mapping)?;
            }
            Err(problem) => feed.push(Item::Refused(problem))?,
        }
    }
    Ok(())
}

/// Refuses a table with a backslash before any row is stored, because escapes also change how other rows are read.
fn check_no_backslash(file: impl Read, header_line: u64) -> Result<(), Problem> {
    let mut input = Input::open(file)?;
    while let Some(line) = input.next_line()? {
        if line.number > header_line {
            copy_text::check_no_backslash(line.number, &line.text)?;
        }
    }
    Ok(())
}

/// The objects of a JSON file.
struct Objects<'a, 'f> {
    feed: &'a Feed<'f>,
    mapping: Mapping<'a>,
    /// `None` if any order is allowed.
    order: Option<Order>,
    sse_id: Option<u64>,
    internal: u64,
}

impl Objects<'_, '_> {
    fn take(&mut self, line: u64, json: &str, is_outer: bool) -> Result<(), Problem> {
        if let Some(event) = self.mapping.of_cloudevent(json) {
            let origin = self.check_exported(line, json)?;
            let item = match self.mapping.check_placed(&event) {
                Err(problem) if origin.is_none() => Item::Refused(problem.at(line)),
                _ => Item::Event(Box::new(Entry::of_object(line, event, origin))),
            };
            return Ok(self.feed.push(item)?);
        }
        let Some(record) = Record::parse(json) else {
            return Ok(self.feed.push(Item::Refused(Problem::new("has a value that is not an object").at(line)))?);
        };
        if let Some(events) = wrapped(&record).filter(|_| is_outer) {
            return events.into_iter().try_for_each(|json| self.take(line, json, false));
        }
        if record.has(timer_line::FIELD) {
            let refused = |why| Item::Refused(Problem::new(format!("is not an exported timer: {why}")).at(line));
            self.feed.push(timer_line::parse(json).map_or_else(refused, |_| Item::Timer(json.to_owned())))?;
        } else if stores::is_internal(&record) {
            self.internal += 1;
            // It leaves no gap in its stream or its feed.
            stores::ordinals(&record, self.sse_id).iter().try_for_each(|ordinal| self.check_order(line, ordinal))?;
        } else if !is_trailer(&record) {
            let exported = if record.has("specversion") { self.check_exported(line, json)? } else { None };
            let ordinals = stores::ordinals(&record, self.sse_id);
            ordinals.iter().try_for_each(|ordinal| self.check_order(line, ordinal))?;
            let entry = self.mapping.of_object(record).and_then(|event| {
                // What a store has exported is history, whatever its names.
                if exported.is_none() && ordinals.is_empty() {
                    self.mapping.check_placed(&event)?;
                }
                let origin = exported.or_else(|| numbered(&event, ordinals.first()?));
                Ok(Entry::of_object(line, event, origin))
            });
            self.feed.event(line, entry, &mut self.mapping)?;
        }
        Ok(())
    }

    /// Checks the position of a CloudEvent that was read from a log, and returns its origin.
    fn check_exported(&mut self, line: u64, json: &str) -> Result<Option<ImportOrigin>, Problem> {
        let Some(exported) = Exported::of(json) else { return Ok(None) };
        self.check_order(line, &SourceOrdinal { sequence: Sequence::Log("position"), number: exported.position })?;
        Ok(Some(ImportOrigin::Exported(exported)))
    }

    fn check_order(&mut self, line: u64, ordinal: &SourceOrdinal) -> Result<(), Problem> {
        let Some(order) = &mut self.order else { return Ok(()) };
        let has_gap = order.add(line, ordinal).inspect_err(|_| self.feed.block.borrow_mut().is_misordered = true)?;
        if order.is_partial {
            self.feed.warn_once(line, PARTIAL)?;
        }
        self.feed.block.borrow_mut().has_gap |= has_gap;
        Ok(())
    }
}

/// Returns the origin of an event from another store, if it has a stream.
fn numbered(event: &Event, ordinal: &SourceOrdinal) -> Option<ImportOrigin> {
    let Sequence::Stream(stream) = &ordinal.sequence else { return None };
    Some(if event.stream.as_ref()? == stream {
        ImportOrigin::Numbered(ordinal.number)
    } else {
        ImportOrigin::Mapped(ordinal.number)
    })
}

/// Returns the events of an object that only holds them, oldest first.
fn wrapped(record: &Record) -> Option<Vec<&str>> {
    match record.0.as_slice() {
        _ if stores::is_feed(record) => Some(items(record.get("entries")?)?.into_iter().rev().collect()),
        [(name, json)] if ["events", "messages"].contains(&name.as_str()) => items(json),
        _ => None,
    }
}

/// Returns whether a record is the trailer of a read. A newer server may add fields to it, but a record with attributes
/// of an event is a malformed event, which must not be skipped.
fn is_trailer(record: &Record) -> bool {
    let is_position = |name| record.get(name).is_some_and(|json| json.parse::<u64>().is_ok());
    let attributes = ["specversion", "id", "source", "type", "subject", "data", "data_base64"];
    is_position("next") && is_position("marker") && !attributes.iter().any(|name| record.has(name))
}
