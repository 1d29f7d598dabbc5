//! Reads record batches as a `read_committed` consumer does. The broker sends everything up to the first open
//! transaction, and leaves it to the consumer to drop markers and aborted records.

use std::{borrow::Cow, io::Read};

use bytes::Buf;
use rskafka::protocol::{primitives::Varlong, traits::ReadType};

use super::requests::Partition;
use crate::{binding::Message, inbox::Received};

pub(super) const CONTENT_TYPE: &str = "content-type";
/// The size of a batch after decompression.
pub(super) const BATCH_BYTES_MAX: usize = 64 << 20;
/// Once this much is decompressed, further batches are left to the next fetch.
const DECODED_BYTES: usize = 8 << 20;

const COMPRESSION: u16 = 0b111;
const LOG_APPEND_TIME: u16 = 1 << 3;
const TRANSACTIONAL: u16 = 1 << 4;
const CONTROL: u16 = 1 << 5;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Batch<'a> {
    first: i64,
    /// The offset after the batch, also if compaction has removed its last records, or all of them.
    next: i64,
    attributes: u16,
    first_time: i64,
    last_time: i64,
    producer: i64,
    count: i32,
    records: &'a [u8],
}

/// Returns the committed messages from an offset on, and the offset at which to continue.
pub(super) fn committed(partition: &Partition, from: i64) -> Result<(Vec<Received>, i64)> {
    let (mut messages, mut next) = (Vec::new(), from);
    match read_batches(partition, &mut messages, &mut next) {
        Err(error) if next == from => return Err(error),
        // The batches before a bad one are stored first, so the error names the offset of that one.
        _ => messages.retain(|received| received.next <= next.cast_unsigned()),
    }
    Ok((messages, next))
}

/// Adds the committed messages from `next` on, and moves `next` past each complete batch.
fn read_batches(partition: &Partition, messages: &mut Vec<Received>, next: &mut i64) -> Result<()> {
    let (mut input, mut aborted) = (&partition.batches[..], partition.aborted.clone());
    let (from, mut decoded) = (*next, 0);
    while decoded < DECODED_BYTES
        && let Some(batch) = Batch::read(&mut input)?
    {
        let has_begun = |&(producer, first): &(i64, i64)| producer == batch.producer && first < batch.next;
        if batch.has(CONTROL) {
            // A producer has one transaction at a time, so its next marker ends the one that has begun.
            aborted.retain(|transaction| !has_begun(transaction));
        } else if batch.count > 0 && !(batch.has(TRANSACTIONAL) && aborted.iter().any(has_begun)) {
            let records = decompressed(batch.attributes & COMPRESSION, batch.records)?;
            decoded += records.len();
            let mut records = &records[..];
            for _ in 0..batch.count {
                let (offset, message) = batch.record(field(&mut records)?.unwrap_or_default())?;
                if offset >= from {
                    messages.push(Received { message, next: offset.cast_unsigned() + 1 });
                }
            }
        }
        *next = batch.next.max(*next);
    }
    Ok(())
}

impl<'a> Batch<'a> {
    /// Reads a batch, unless the size limit of the fetch has cut it off.
    fn read(input: &mut &'a [u8]) -> Result<Option<Self>> {
        let (Ok(first), Ok(length)) = (input.try_get_i64(), input.try_get_u32()) else { return Ok(None) };
        let Some(mut rest) = input.split_off(..length as usize) else { return Ok(None) };
        let (_leader_epoch, format, checksum) = (rest.try_get_i32()?, rest.try_get_u8()?, rest.try_get_u32()?);
        if format != 2 {
            return Err(format!("the batch at offset {first} has format {format}, from before Kafka 0.11").into());
        }
        if checksum != crc32c::crc32c(rest) {
            return Err(format!("the batch at offset {first} has a wrong checksum").into());
        }
        let (attributes, next) = (rest.try_get_u16()?, first.saturating_add(i64::from(rest.try_get_i32()?) + 1));
        let (first_time, last_time, producer) = (rest.try_get_i64()?, rest.try_get_i64()?, rest.try_get_i64()?);
        let (_producer_epoch, _sequence, count) = (rest.try_get_i16()?, rest.try_get_i32()?, rest.try_get_i32()?);
        Ok(Some(Self { first, next, attributes, first_time, last_time, producer, count, records: rest }))
    }

    const fn has(&self, attribute: u16) -> bool {
        self.attributes & attribute != 0
    }

    fn record(&self, mut record: &[u8]) -> Result<(i64, Message)> {
        let input = &mut record;
        let (_attributes, time, offset) = (input.try_get_u8()?, Varlong::read(input)?.0, Varlong::read(input)?.0);
        let millis = if self.has(LOG_APPEND_TIME) { self.last_time } else { self.first_time.saturating_add(time) };
        let time = jiff::Timestamp::from_millisecond(millis).ok().filter(|_| millis >= 0);
        let (key, body) = (field(input)?.map(Vec::from), field(input)?.map(Vec::from));
        let mut message = Message { time, key, body, ..Message::default() };
        for _ in 0..Varlong::read(input)?.0 {
            let (name, value) = (String::from_utf8_lossy(field(input)?.unwrap_or_default()), field(input)?);
            if name.eq_ignore_ascii_case(CONTENT_TYPE) {
                message.content_type = value.map(|value| String::from_utf8_lossy(value).into());
            } else {
                message.headers.push((name.into(), value.map(Vec::from)));
            }
        }
        Ok((self.first.saturating_add(offset), message))
    }
}

/// Reads bytes after their length, which is negative for null.
fn field<'a>(input: &mut &'a [u8]) -> Result<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(Varlong::read(input)?.0) else { return Ok(None) };
    Ok(Some(input.split_off(..length).ok_or("a record is incomplete")?))
}

fn decompressed(compression: u16, input: &[u8]) -> Result<Cow<'_, [u8]>> {
    let reader: Box<dyn Read> = match compression {
        0 => return Ok(input.into()),
        1 => Box::new(flate2::read::MultiGzDecoder::new(input)),
        2 => return Ok(snappy(input)?.into()),
        3 => Box::new(lz4::Decoder::new(input)?),
        4 => Box::new(zstd::Decoder::new(input)?),
        other => return Err(format!("compression {other} is unknown").into()),
    };
    let mut out = Vec::new();
    check_size(reader.take(BATCH_BYTES_MAX as u64 + 1).read_to_end(&mut out)?)?;
    Ok(out.into())
}

/// Decompresses the blocks that Java clients write, or the single block of other clients.
fn snappy(input: &[u8]) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    let mut add = |block: &[u8]| -> Result<()> {
        check_size(out.len().saturating_add(snap::raw::decompress_len(block)?))?;
        out.extend(snap::raw::Decoder::new().decompress_vec(block)?);
        Ok(())
    };
    if let Some(mut blocks) = input.strip_prefix(b"\x82SNAPPY\0") {
        let _versions = blocks.try_get_u64()?;
        while let Ok(length) = blocks.try_get_u32() {
            add(blocks.split_off(..length as usize).ok_or("a block is incomplete")?)?;
        }
    } else {
        add(input)?;
    }
    Ok(out)
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes > BATCH_BYTES_MAX {
        return Err(format!("a batch has more than {BATCH_BYTES_MAX} bytes after decompression").into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a batch of one record with the value `x`.
    fn batch(offset: i64) -> Vec<u8> {
        let checked = [&[0; 39][..], &[1, 14, 0, 0, 0, 1, 2, b'x', 0]].concat();
        let rest = [&[0, 0, 0, 0, 2][..], &crc32c::crc32c(&checked).to_be_bytes(), &checked].concat();
        [&offset.to_be_bytes()[..], &u32::try_from(rest.len()).unwrap().to_be_bytes(), &rest].concat()
    }

    #[test]
    fn the_batches_before_a_damaged_one_are_returned_before_its_error() {
        let mut batches = [batch(0), batch(1)].concat();
        *batches.last_mut().unwrap() ^= 1;
        let partition = Partition { index: 0, error: None, aborted: Vec::new(), batches };
        let (messages, next) = committed(&partition, 0).unwrap();
        assert_eq!((messages.len(), next), (1, 1));
        assert!(committed(&partition, next).is_err_and(|error| error.to_string().contains("offset 1 has a wrong")));
    }
}
