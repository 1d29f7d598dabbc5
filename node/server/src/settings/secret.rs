//! A key that signs requests: never shown, logged or stored.

use std::fmt;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::Value;

/// The prefix of secrets in the Standard Webhooks specification.
const PREFIX: &str = "whsec_";
/// Least and most bytes of a key.
const BYTES: std::ops::RangeInclusive<usize> = 24..=64;

/// A key that signs requests by HMAC-SHA256.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Returns the signature of these bytes, one after the other, in base64.
    #[must_use]
    pub(crate) fn sign(&self, parts: &[&[u8]]) -> String {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("a key may have any length");
        parts.iter().for_each(|part| mac.update(part));
        BASE64_STANDARD.encode(mac.finalize().into_bytes())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.show())
    }
}

impl Value for Secret {
    const KIND: &'static str = "SECRET";

    fn parse(text: &str) -> Result<Self, String> {
        let key = BASE64_STANDARD.decode(text.strip_prefix(PREFIX).unwrap_or(text)).ok();
        key.filter(|key| BYTES.contains(&key.len())).map(Self).ok_or_else(|| {
            let (least, most) = BYTES.into_inner();
            format!(
                "it must be {PREFIX} and {least} to {most} random bytes in base64, such as the output of `openssl \
                rand -base64 32`"
            )
        })
    }

    /// Returns a placeholder: a secret is never shown.
    fn show(&self) -> String {
        format!("{PREFIX}***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_long_enough_and_never_shown() {
        let secret = Secret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        assert_eq!(Secret::parse("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").as_ref(), Ok(&secret));
        assert_eq!((secret.show(), format!("{secret:?}")), ("whsec_***".to_owned(), "whsec_***".to_owned()));
        for short in ["", "whsec_", "whsec_c2VjcmV0", "not base64"] {
            assert!(Secret::parse(short).unwrap_err().contains("24 to 64 random bytes"), "{short}");
        }
    }
}
