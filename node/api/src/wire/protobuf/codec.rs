//! The codec of all services: that of `prost`, with errors that say who has to change what.

use std::{any::TypeId, marker::PhantomData};

use prost::{
    Message,
    bytes::Buf,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use tonic::{
    Status,
    codec::{self, DecodeBuf, Decoder},
};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

use super::{
    error::status,
    generated::{evener, umadb},
    oversized,
};
use crate::{codes, error::ApiError};

/// The most fields of a message, more than an append ever has events. An empty event has two bytes here, and hundreds
/// in memory.
const FIELDS_MAX: usize = 128 << 10;

/// Returns where a message has a long list within another message: the numbers of the fields on the way to it.
fn path_to_list<M: 'static>() -> &'static [u32] {
    match TypeId::of::<M>() {
        // The criteria of conditions.
        of if of == TypeId::of::<evener::AppendRequest>() => &[2, 1],
        // The emitted events of answers.
        of if of == TypeId::of::<evener::WorkRequest>() => &[2, 5],
        // The items of the condition's query.
        of if of == TypeId::of::<umadb::AppendRequest>() => &[2, 1, 1],
        _ => &[],
    }
}

/// Checks the number of fields of a message of type `M` before it is decoded.
pub(crate) fn check_fields<M: 'static>(message: &[u8]) -> Result<(), ApiError> {
    match count_fields(message, path_to_list::<M>()) {
        fields if fields <= FIELDS_MAX => Ok(()),
        fields => {
            let error = format!("a message may have at most {FIELDS_MAX} fields, but this one has {fields}");
            Err(ApiError::new(&codes::BODY_TOO_LARGE, error))
        }
    }
}

/// Counts the fields of a message and of those on the path, up to the first one that is invalid: decoding it describes
/// the error.
fn count_fields(mut message: &[u8], path: &[u32]) -> usize {
    let mut fields = 0;
    while !message.is_empty() {
        let Ok((tag, kind)) = decode_key(&mut message) else { break };
        if kind == WireType::LengthDelimited && path.first() == Some(&tag) {
            let length = decode_varint(&mut message).ok().and_then(|length| usize::try_from(length).ok());
            let Some((inner, rest)) = length.and_then(|length| message.split_at_checked(length)) else { break };
            fields += count_fields(inner, &path[1..]);
            message = rest;
        } else if skip_field(kind, tag, &mut message, DecodeContext::default()).is_err() {
            break;
        }
        fields += 1;
    }
    fields
}

/// Encodes messages of type `T` and decodes those of type `U`.
pub struct Codec<T, U>(PhantomData<(T, U)>);

/// Decodes messages of type `U`.
pub struct Checked<U>(ProstDecoder<U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> codec::Codec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Checked<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstCodec::<T, U>::default().encoder()
    }

    fn decoder(&mut self) -> Checked<U> {
        Checked(ProstCodec::<T, U>::default().decoder())
    }
}

impl<U: Message + Default + 'static> Decoder for Checked<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let wrong = |error: Status| {
            let message = format!("failed to decode the message: {}", error.message());
            status(&ApiError::new(&codes::BAD_BODY, message))
        };
        if let Err(error) = check_fields::<U>(message.chunk()) {
            let is_of_worker = TypeId::of::<U>() == TypeId::of::<evener::WorkRequest>();
            let answer = oversized::replacement(message.chunk(), &error.message).filter(|_| is_of_worker);
            message.advance(message.remaining());
            return answer.and_then(|answer| U::decode(&*answer.encode_to_vec()).ok()).map(Some).ok_or(status(&error));
        }
        self.0.decode(message).map_err(wrong)
    }
}
