//! Payloads in other formats than JSON.

use std::error::Error;

use evener_store::encoding::codec;
use serde::{Serialize, de::DeserializeOwned};

/// Why a codec cannot write or read a payload.
pub type CodecError = Box<dyn Error + Send + Sync>;

/// The format of an event's payload, if that is not JSON: `#[event(codec = …)]` names it. [`Bincode`], [`Protobuf`] and
/// [`RawBytes`] are built in; implement this trait for any other format.
///
/// The payload is stored as bytes with the codec's content type, and other languages receive it in base64. Events that
/// were stored as JSON before their type had a codec are still read.
///
/// ```
/// use evener::{Codec, CodecError, prelude::*};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "photo.taken.v1", codec = Jpeg)]
/// struct Photo { image: Vec<u8> }
///
/// struct Jpeg;
///
/// impl Codec<Photo> for Jpeg {
///     const CONTENT_TYPE: &'static str = "image/jpeg";
///
///     fn encode(photo: &Photo) -> Result<Vec<u8>, CodecError> {
///         Ok(photo.image.clone())
///     }
///
///     fn decode(payload: &[u8]) -> Result<Photo, CodecError> {
///         Ok(Photo { image: payload.to_vec() })
///     }
/// }
/// ```
pub trait Codec<E> {
    /// The content type that is stored with each event.
    const CONTENT_TYPE: &'static str;

    /// Writes a payload.
    ///
    /// # Errors
    /// If the event has no representation in this format: it is not appended.
    fn encode(event: &E) -> Result<Vec<u8>, CodecError>;

    /// Reads a payload.
    ///
    /// # Errors
    /// If the bytes are not a valid event of this type: it is set aside at once, since a retry would not help.
    fn decode(payload: &[u8]) -> Result<E, CodecError>;
}

/// The codec of types that are stored with `bincode` 2 in its standard configuration: `#[event(codec = Bincode)]`. It
/// is compact, but hard to read from other languages. Fields can be neither added nor removed: give the changed event a
/// new type.
#[derive(Clone, Copy, Debug)]
pub struct Bincode;

impl<E: Serialize + DeserializeOwned> Codec<E> for Bincode {
    const CONTENT_TYPE: &'static str = "application/x-bincode";

    fn encode(event: &E) -> Result<Vec<u8>, CodecError> {
        Ok(codec::encode_payload(event)?)
    }

    fn decode(payload: &[u8]) -> Result<E, CodecError> {
        Ok(codec::decode_payload(payload)?)
    }
}

/// The codec of messages that `prost` 0.14 has generated: `#[event(codec = Protobuf)]`. They also need serde's traits,
/// which its builder adds with `type_attribute`.
#[derive(Clone, Copy, Debug)]
pub struct Protobuf;

impl<E: prost::Message + Default> Codec<E> for Protobuf {
    const CONTENT_TYPE: &'static str = "application/protobuf";

    fn encode(event: &E) -> Result<Vec<u8>, CodecError> {
        Ok(event.encode_to_vec())
    }

    fn decode(payload: &[u8]) -> Result<E, CodecError> {
        Ok(E::decode(payload)?)
    }
}

/// The codec for types that wrap raw bytes: `#[event(codec = RawBytes)]`.
#[derive(Clone, Copy, Debug)]
pub struct RawBytes;

impl<E: AsRef<[u8]> + From<Vec<u8>>> Codec<E> for RawBytes {
    const CONTENT_TYPE: &'static str = "application/octet-stream";

    fn encode(event: &E) -> Result<Vec<u8>, CodecError> {
        Ok(event.as_ref().to_vec())
    }

    fn decode(payload: &[u8]) -> Result<E, CodecError> {
        Ok(payload.to_vec().into())
    }
}

/// A payload with its content type.
#[derive(Clone, Debug)]
pub struct EncodedPayload {
    pub(super) content_type: &'static str,
    pub(super) data: Vec<u8>,
}

/// Writes a payload with a codec.
pub fn encode_with<C: Codec<E>, E>(event: &E) -> Result<EncodedPayload, CodecError> {
    C::encode(event).map(|data| EncodedPayload { content_type: C::CONTENT_TYPE, data })
}
