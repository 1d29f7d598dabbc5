//! Replaces an answer in a `Work` stream that is above the size limit, as its bytes arrive. They are not kept.

use axum::body::Body;
use bytes::{Buf, Bytes};
use futures::{StreamExt, TryStreamExt, future::ready};
use prost::Message;

use crate::wire::protobuf::oversized::{PREFIX_BYTES, replacement};

/// The flag and the length before each message.
const HEAD_BYTES: usize = 5;

/// Returns a body in which each answer of more than `bytes_max` bytes is the failure of its event.
pub(super) fn replaced(body: Body, bytes_max: usize) -> Body {
    let mut filter = Filter { bytes_max, start: Vec::new(), left: 0, drops: false };
    let parts = body.into_data_stream().map_ok(move |part| filter.pass(part));
    Body::from_stream(parts.filter(|part| ready(part.as_ref().map_or(true, |part| !part.is_empty()))))
}

struct Filter {
    bytes_max: usize,
    /// The first bytes of the next message, until it is known what happens to it.
    start: Vec<u8>,
    /// The bytes of the present message that are still to come, and whether they are dropped.
    left: usize,
    drops: bool,
}

impl Filter {
    fn pass(&mut self, mut part: Bytes) -> Bytes {
        let mut passed = Vec::with_capacity(if self.drops { 0 } else { part.len() });
        while !part.is_empty() {
            if self.left > 0 {
                let content = part.split_to(self.left.min(part.len()));
                self.left -= content.len();
                passed.extend_from_slice(if self.drops { &[] } else { &content });
                continue;
            }
            self.start.push(part.get_u8());
            let Some((&[_, length @ ..], prefix)) = self.start.split_first_chunk::<HEAD_BYTES>() else { continue };
            let length = u32::from_be_bytes(length) as usize;
            let mut answer = None;
            if length > self.bytes_max {
                if prefix.len() < PREFIX_BYTES {
                    continue;
                }
                answer =
                    replacement(prefix, &format!("it has {length} bytes, and at most {} are accepted", self.bytes_max));
            }
            (self.left, self.drops) = (length - prefix.len(), answer.is_some());
            if let Some(answer) = answer.map(|answer| answer.encode_to_vec()) {
                self.start = [&[0][..], &(answer.len() as u32).to_be_bytes(), &answer].concat();
            }
            passed.append(&mut self.start);
        }
        passed.into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::wire::protobuf::generated::evener::{Answer, WorkRequest, work_request::Request};

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    proptest! {
        #[test]
        fn p6_only_large_answers_are_replaced_however_the_stream_is_divided(
            causes in vec(proptest::option::of(0..200_usize), 0..8),
            part_bytes in 1..300_usize,
        ) {
            let (mut sent, mut expected) = (Vec::new(), Vec::new());
            for (delivery, cause) in (1..).zip(causes) {
                let answer = |bytes| Answer { delivery, verdict: 1, cause: "x".repeat(bytes), ..Answer::default() };
                let message = WorkRequest { request: cause.map(answer).map(Request::Answer) }.encode_to_vec();
                let why = format!("it has {} bytes, and at most 100 are accepted", message.len());
                let replaced = replacement(&message, &why).filter(|_| message.len() > 100);
                expected.extend(framed(&replaced.map_or(message.clone(), |answer| answer.encode_to_vec())));
                sent.extend(framed(&message));
            }
            let mut filter = Filter { bytes_max: 100, start: Vec::new(), left: 0, drops: false };
            let passed = sent.chunks(part_bytes).flat_map(|part| filter.pass(Bytes::copy_from_slice(part)));
            prop_assert_eq!(passed.collect::<Vec<_>>(), expected);
        }
    }
}
