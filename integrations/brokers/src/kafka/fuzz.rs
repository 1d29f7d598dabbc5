//! The decoders of what Kafka sends, for fuzz tests.

use std::io::{Cursor, Read};

use evener_core::fuzz::Decoder;
use rskafka::protocol::{api_version::ApiVersion, messages::ReadVersionedType, primitives::Int16};

use super::{
    records::{BATCH_BYTES_MAX, committed},
    requests::{Fetched, Partition, Topic},
};

/// Returns the decoders of responses and of record batches.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    vec![
        Decoder::new("kafka-response", response, responses),
        Decoder { memory: 3 * BATCH_BYTES_MAX, ..Decoder::new("kafka-batch", batch, batches) },
    ]
}

fn response(bytes: &[u8]) {
    _ = Topic::read_versioned(&mut Cursor::new(bytes.to_vec()), ApiVersion(Int16(12)));
    _ = Fetched::read_versioned(&mut Cursor::new(bytes.to_vec()), ApiVersion(Int16(13)));
}

/// Returns the description of a topic, and the result of a fetch, each with one partition.
fn responses() -> Vec<Vec<u8>> {
    let host = [&[2, 0, 0, 0, 1, 2, b'h', 0, 0, 0x23, 0x84][..], &[0, 0]].concat();
    let leader = [&[2][..], &[0; 9], &[1, 0, 0, 0, 0], &[2, 0, 0, 0, 1], &[1, 1, 0]].concat();
    let topic = [&[0; 4][..], &host, &[0; 5], &[2, 0, 0, 2, b't'], &[7; 16], &[0], &leader, &[0; 6]].concat();
    let partition = [&[2][..], &[0; 30], &[2], &[0; 17], &[0; 4], &[4, 1, 2, 3, 0]].concat();
    vec![topic, [&[0; 10][..], &[2], &[7; 16], &partition, &[0, 0]].concat()]
}

/// Takes the offset of a batch, and then the part that its checksum covers.
fn batch(bytes: &[u8]) {
    let Some((offset, checked)) = bytes.split_at_checked(8) else { return };
    let rest = [&[0, 0, 0, 0, 2][..], &crc32c::crc32c(checked).to_be_bytes(), checked].concat();
    let batches = [offset, &u32::try_from(rest.len()).unwrap_or(u32::MAX).to_be_bytes(), &rest].concat();
    let partition = Partition { index: 0, error: None, aborted: vec![(1, 0)], batches };
    for received in committed(&partition, 0).iter().flat_map(|(messages, _)| messages) {
        _ = received.message.event("/s", Some("t")).map_err(|_| received.message.to_json());
    }
}

/// Returns a batch with a plain, a binary and a structured message, in each compression but LZ4.
fn batches() -> Vec<Vec<u8>> {
    let records = [
        record(r#"{"cents":100}"#, &[("trace", "t")]),
        record("x", &[("ce_specversion", "1.0"), ("ce_id", "1"), ("ce_source", "/s"), ("ce_type", "t")]),
        record(r#"{"id":"1","source":"/s","type":"t"}"#, &[("content-type", "application/cloudevents+json")]),
    ]
    .concat();
    let mut gzip = Vec::new();
    flate2::read::GzEncoder::new(&records[..], flate2::Compression::fast()).read_to_end(&mut gzip).expect("no I/O");
    let snappy = snap::raw::Encoder::new().compress_vec(&records).expect("the records are short");
    let zstd = zstd::encode_all(&records[..], 1).expect("no I/O");
    let batch =
        |(compression, records): (u8, Vec<u8>)| [&[0; 9][..], &[compression], &[0; 37], &[3], &records].concat();
    [(0, records), (1, gzip), (2, snappy), (4, zstd)].map(batch).into()
}

fn record(value: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    // Lengths are zigzag varints, here always of two bytes.
    let length = |length: usize| [(length * 2 % 128) as u8 | 0x80, (length * 2 / 128) as u8];
    let field = |bytes: &[u8]| [&length(bytes.len())[..], bytes].concat();
    let mut record = [&[0; 3][..], &field(b"key"), &field(value.as_bytes()), &length(headers.len())].concat();
    record.extend(headers.iter().flat_map(|(name, value)| [name, value]).flat_map(|text| field(text.as_bytes())));
    field(&record)
}
