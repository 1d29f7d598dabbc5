//! Metadata v12 and Fetch v13. They name a topic by its id, so that an offset is never applied to a later topic of the
//! same name. Both use the compact encoding, in which lengths are one higher and structures end with tagged fields.

use std::{collections::BTreeMap, io::Cursor};

use bytes::{Buf, BufMut};
use rskafka::protocol::{
    api_key::ApiKey,
    api_version::{ApiVersion, ApiVersionRange},
    error::Error as Code,
    messages::{ReadVersionedError, ReadVersionedType, RequestBody, WriteVersionedError, WriteVersionedType},
    primitives::{CompactStringRef, Int16, Int32, Int64, UnsignedVarint},
    traits::{ReadError, ReadType, WriteType},
};
use uuid::Uuid;

use crate::broker::Host;

const FETCH_WAIT_MS: i32 = 500;
const FETCH_BYTES: i32 = 8 << 20;
const PARTITION_BYTES: i32 = 1 << 20;
const READ_COMMITTED: u8 = 1;
const NO_TAGS: u8 = 0;
const EMPTY: u8 = 1;
const ONE_ITEM: u8 = 2;

type Input = Cursor<Vec<u8>>;

/// Asks for the [`Topic`] of this name.
pub(super) struct Describe(pub String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub error: Option<Code>,
    pub id: Uuid,
    /// The leader of each partition, unless it is offline.
    pub leaders: BTreeMap<i32, Option<Host>>,
}

/// Asks for the committed records of partitions, each from an offset.
pub(super) struct Fetch {
    pub topic: Uuid,
    pub offsets: Vec<(i32, i64)>,
}

pub(super) struct Fetched {
    pub error: Option<Code>,
    pub partitions: Vec<Partition>,
}

pub(super) struct Partition {
    pub index: i32,
    pub error: Option<Code>,
    /// The producer and the first offset of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
    pub batches: Vec<u8>,
}

impl RequestBody for Describe {
    type ResponseBody = Topic;
    const API_KEY: ApiKey = ApiKey::Metadata;
    const API_VERSION_RANGE: ApiVersionRange = only(12);
    const FIRST_TAGGED_FIELD_IN_REQUEST_VERSION: ApiVersion = ApiVersion(Int16(9));
}

impl WriteVersionedType<Vec<u8>> for Describe {
    fn write_versioned(&self, out: &mut Vec<u8>, _: ApiVersion) -> Result<(), WriteVersionedError> {
        let (creates_topic, lists_permissions) = (0, 0);
        out.push(ONE_ITEM);
        out.extend(Uuid::nil().as_bytes());
        CompactStringRef(&self.0).write(out)?;
        out.extend([NO_TAGS, creates_topic, lists_permissions, NO_TAGS]);
        Ok(())
    }
}

impl ReadVersionedType<Input> for Topic {
    fn read_versioned(input: &mut Input, _: ApiVersion) -> Result<Self, ReadVersionedError> {
        let _throttle = Int32::read(input)?;
        let hosts = BTreeMap::from_iter(structures(input, |input| {
            let (id, name, port) = (Int32::read(input)?.0, string(input)?, Int32::read(input)?.0);
            let _rack = bytes(input)?;
            Ok((id, Host { name, port: port.try_into()? }))
        })?);
        let (_cluster, _controller) = (bytes(input)?, Int32::read(input)?);
        let mut topics = structures(input, |input| {
            let (error, _name, id, _is_internal) = (code(input)?, bytes(input)?, uuid(input)?, take(input, 1)?);
            let leaders = structures(input, |input| {
                let (_error, index) = (code(input)?, Int32::read(input)?.0);
                let (leader, _epoch) = (Int32::read(input)?.0, Int32::read(input)?);
                for _replicas in ["all", "in sync", "offline"] {
                    let count = length(input)?;
                    take(input, count.saturating_mul(4))?;
                }
                Ok((index, hosts.get(&leader).cloned()))
            })?;
            let _permissions = Int32::read(input)?;
            Ok(Self { error, id, leaders: leaders.into_iter().collect() })
        })?;
        skip_tagged_fields(input)?;
        Ok(topics.pop().ok_or_else(truncated)?)
    }
}

impl RequestBody for Fetch {
    type ResponseBody = Fetched;
    const API_KEY: ApiKey = ApiKey::Fetch;
    const API_VERSION_RANGE: ApiVersionRange = only(13);
    const FIRST_TAGGED_FIELD_IN_REQUEST_VERSION: ApiVersion = ApiVersion(Int16(12));
}

impl WriteVersionedType<Vec<u8>> for Fetch {
    fn write_versioned(&self, out: &mut Vec<u8>, _: ApiVersion) -> Result<(), WriteVersionedError> {
        let (no_replica, bytes_min, no_session, no_epoch, no_log_start) = (-1, 1, 0, -1, -1);
        out.extend([no_replica, FETCH_WAIT_MS, bytes_min, FETCH_BYTES].map(i32::to_be_bytes).as_flattened());
        out.push(READ_COMMITTED);
        out.put_i32(no_session);
        out.put_i32(no_epoch);
        out.push(ONE_ITEM);
        out.extend(self.topic.as_bytes());
        UnsignedVarint(self.offsets.len() as u64 + 1).write(out)?;
        for &(partition, offset) in &self.offsets {
            out.put_i32(partition);
            out.put_i32(no_epoch);
            out.put_i64(offset);
            out.put_i32(no_epoch);
            out.put_i64(no_log_start);
            out.put_i32(PARTITION_BYTES);
            out.push(NO_TAGS);
        }
        let (forgotten_topics, rack) = (EMPTY, EMPTY);
        out.extend([NO_TAGS, forgotten_topics, rack, NO_TAGS]);
        Ok(())
    }
}

impl ReadVersionedType<Input> for Fetched {
    fn read_versioned(input: &mut Input, _: ApiVersion) -> Result<Self, ReadVersionedError> {
        let (_throttle, error, _session) = (Int32::read(input)?, code(input)?, Int32::read(input)?);
        let topics = structures(input, |input| {
            let _topic = uuid(input)?;
            structures(input, |input| {
                let (index, error, _watermarks) = (Int32::read(input)?.0, code(input)?, take(input, 3 * 8)?);
                let aborted = structures(input, |input| Ok((Int64::read(input)?.0, Int64::read(input)?.0)))?;
                let _preferred_replica = Int32::read(input)?;
                Ok(Partition { index, error, aborted, batches: bytes(input)? })
            })
        })?;
        skip_tagged_fields(input)?;
        Ok(Self { error, partitions: topics.into_iter().flatten().collect() })
    }
}

const fn only(version: i16) -> ApiVersionRange {
    ApiVersionRange::new(ApiVersion(Int16(version)), ApiVersion(Int16(version)))
}

fn structures<T>(input: &mut Input, read: impl Fn(&mut Input) -> Result<T, ReadError>) -> Result<Vec<T>, ReadError> {
    (0..length(input)?).map(|_| read(input).and_then(|item| skip_tagged_fields(input).map(|()| item))).collect()
}

/// Reads a length; that of null is 0.
fn length(input: &mut Input) -> Result<usize, ReadError> {
    Ok(UnsignedVarint::read(input)?.0.saturating_sub(1).try_into()?)
}

fn bytes(input: &mut Input) -> Result<Vec<u8>, ReadError> {
    length(input).and_then(|count| take(input, count))
}

// For this and the tagged fields, rskafka allocates up to 10 MiB before it finds that the bytes are missing.
fn string(input: &mut Input) -> Result<String, ReadError> {
    String::from_utf8(bytes(input)?).map_err(|error| ReadError::Malformed(error.into()))
}

fn skip_tagged_fields(input: &mut Input) -> Result<(), ReadError> {
    for _ in 0..UnsignedVarint::read(input)?.0 {
        let (_tag, count) = (UnsignedVarint::read(input)?, UnsignedVarint::read(input)?.0);
        take(input, count.try_into()?)?;
    }
    Ok(())
}

fn take(input: &mut Input, count: usize) -> Result<Vec<u8>, ReadError> {
    let taken = input.chunk().get(..count).ok_or_else(truncated)?.to_vec();
    input.advance(count);
    Ok(taken)
}

fn uuid(input: &mut Input) -> Result<Uuid, ReadError> {
    input.try_get_u128().map(Uuid::from_u128).map_err(|_| truncated())
}

fn code(input: &mut Input) -> Result<Option<Code>, ReadError> {
    Ok(Code::new(Int16::read(input)?.0))
}

fn truncated() -> ReadError {
    ReadError::Malformed("the response is incomplete".into())
}
