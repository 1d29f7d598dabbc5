//! The parts of a backup: a line of JSON that describes the part, then its bytes.

use bytes::Bytes;

use crate::api::{BackupPart, BackupRequest};

/// Writes the body of a request.
pub(super) fn write(request: &BackupRequest) -> Vec<u8> {
    serde_json::to_vec(request).expect("a request is plain values")
}

/// Writes an answer.
pub(super) fn encode(part: &BackupPart) -> Vec<u8> {
    let mut body = serde_json::to_vec(part).expect("a part is described by plain values");
    body.push(b'\n');
    body.extend_from_slice(&part.bytes);
    body
}

/// Reads an answer, or returns why it is none.
pub(super) fn decode(body: &[u8]) -> Result<BackupPart, String> {
    let end = body.iter().position(|byte| *byte == b'\n').ok_or("it has no first line")?;
    let (line, bytes) = body.split_at(end);
    let part: BackupPart = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    Ok(BackupPart { bytes: Bytes::copy_from_slice(&bytes[1..]), ..part })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_part_round_trips_whatever_its_bytes_are() {
        let (cluster, bytes) = (Uuid::from_u128(7), Bytes::from_static(b"{}\n\n\0\xff"));
        let (chunk, offset, end) = (5, 32, 100);
        let (cut, next, verified, others) = (None, None, None, None);
        let part = BackupPart {
            cluster,
            chunk_bytes: 4096,
            cut,
            chunk,
            offset,
            end,
            sealed: true,
            next,
            verified,
            others,
            bytes,
        };
        let body = encode(&part);
        assert_eq!(decode(&body).unwrap(), part);
        let line = body.iter().position(|byte| *byte == b'\n').unwrap();
        assert!((0..line).all(|short| decode(&body[..short]).is_err()));
    }
}
