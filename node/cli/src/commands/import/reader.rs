//! Reads the events of an import in a thread of its own, so that the import notices when the input pauses and a signal
//! can end it while it waits for input.

use std::{
    cell::RefCell,
    collections::HashMap,
    fs::File,
    io::{self, ErrorKind, Read},
};

use evener_core::event::Event;
use tokio::sync::mpsc;

use super::{
    input::{BOM, Input},
    json::Values,
    mapping::{Mapping, Options},
    record::{Problem, Record, items},
    stores,
    table::Table,
};
use crate::commands::output::some;

/// The most blocks that are read ahead.
const AHEAD_MAX: usize = 2;
/// A block ends once its events take this much memory.
const BLOCK_BYTES_MAX: usize = 1 << 20;
/// The most streams of another store whose order is checked at a time.
const STREAMS_MAX: usize = 10_000;

/// The events of a file or a pipe, in order.
pub(super) struct Reader {
    blocks: mpsc::Receiver<Block>,
    /// Whether the input may pause. A file ends instead.
    is_pipe: bool,
}

/// What was read without waiting.
#[derive(Default)]
pub(super) struct Block {
    pub items: Vec<Item>,
    /// The bytes of the file so far.
    pub read: u64,
    bytes: usize,
}

pub(super) enum Item {
    /// An event, with its line.
    Event(u64, Box<Event>),
    Note(String),
    End(Result<(), Problem>),
}

impl Reader {
    pub(super) fn start(file: File, is_pipe: bool, options: Options) -> io::Result<Self> {
        let (sender, blocks) = mpsc::channel(AHEAD_MAX);
        let run = move || read_all(file, &options, &|block| sender.blocking_send(block).is_ok());
        // Never joined: it may block on input until the process exits.
        std::thread::Builder::new().name("import-input".into()).spawn(run)?;
        Ok(Self { blocks, is_pipe })
    }

    /// Returns whether the input has no complete event for now, and may not have one for long.
    pub(super) fn pauses(&self) -> bool {
        self.is_pipe && self.blocks.is_empty()
    }

    pub(super) async fn next(&mut self) -> Option<Block> {
        self.blocks.recv().await
    }
}

/// Reads a file to its end, or until `send` returns false.
pub(super) fn read_all(mut file: impl Read, options: &Options, send: &dyn Fn(Block) -> bool) -> io::Result<()> {
    let feed = Feed { file: RefCell::new(&mut file), send, block: RefCell::default() };
    feed.push(Item::End(read(&feed, options))).and_then(|()| feed.flush())
}

/// Both ends of the thread. Reading may block, so it first sends the events that are complete.
struct Feed<'a> {
    file: RefCell<&'a mut dyn Read>,
    send: &'a dyn Fn(Block) -> bool,
    block: RefCell<Block>,
}

impl Feed<'_> {
    fn push(&self, item: Item) -> io::Result<()> {
        let mut block = self.block.borrow_mut();
        if let Item::Event(_, event) = &item {
            block.bytes += event.size() + size_of::<Event>();
        }
        block.items.push(item);
        let is_full = block.bytes >= BLOCK_BYTES_MAX;
        drop(block);
        if is_full { self.flush() } else { Ok(()) }
    }

    fn event(&self, line: u64, event: Result<Event, Problem>) -> Result<(), Problem> {
        Ok(self.push(Item::Event(line, Box::new(event.map_err(|problem| problem.at(line))?)))?)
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

fn read(feed: &Feed<'_>, options: &Options) -> Result<(), Problem> {
    let (mut input, mut mapping) = (Input::open(feed)?, Mapping::new(options));
    while input.skip(BOM)? {}
    let is_table = options.separator.is_some() || options.header.is_some();
    if let Some(mut values) = Values::detect(&mut input)?.filter(|_| !is_table) {
        let mut objects = Objects { feed, mapping, numbers: HashMap::new(), internal: 0 };
        while let Some((line, json)) = values.next(&mut input)? {
            objects.take(line, &json, true)?;
        }
        if objects.internal > 0 {
            feed.push(Item::Note(format!("skipped {} of KurrentDB", some(objects.internal, "internal event"))))?;
        }
        return Ok(());
    }
    let mut table = Table::open(input, options)?;
    if table.header_line > 1 && options.header.is_none() {
        feed.push(Item::Note(format!("the header is on line {}; the lines above are skipped", table.header_line)))?;
    }
    while let Some((line, row)) = table.next()? {
        feed.event(line, mapping.of_row(row))?;
    }
    Ok(())
}

/// The objects of a JSON file.
struct Objects<'a, 'f> {
    feed: &'a Feed<'f>,
    mapping: Mapping<'a>,
    /// The number of the last event of recent streams in KurrentDB.
    numbers: HashMap<String, u64>,
    internal: u64,
}

impl Objects<'_, '_> {
    fn take(&mut self, line: u64, json: &str, is_outer: bool) -> Result<(), Problem> {
        if let Some(event) = self.mapping.of_cloudevent(json) {
            return self.feed.event(line, Ok(event));
        }
        let record = Record::parse(json).ok_or_else(|| Problem::new("has a value that is not an object").at(line))?;
        if let Some(events) = wrapped(&record).filter(|_| is_outer) {
            return events.into_iter().try_for_each(|json| self.take(line, json, false));
        }
        if stores::is_internal(&record) {
            self.internal += 1;
        } else if !is_trailer(&record) {
            self.check_order(line, &record)?;
            self.feed.event(line, self.mapping.of_object(record))?;
        }
        Ok(())
    }

    /// Refuses a stream that is listed backwards. That concerns the whole file, so pending events are not stored.
    fn check_order(&mut self, line: u64, record: &Record) -> Result<(), Problem> {
        let Some((stream, number)) = stores::place(record) else { return Ok(()) };
        if self.numbers.len() == STREAMS_MAX {
            self.numbers.clear();
        }
        match self.numbers.insert(stream.clone(), number).filter(|last| *last > number) {
            Some(last) => {
                Err(Problem::new(format!("has event {number} of {stream:?} after event {last}, on line {line}"))
                    .hint("KurrentDB lists the newest event first: import whole pages, the oldest page first"))
            }
            None => Ok(()),
        }
    }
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
