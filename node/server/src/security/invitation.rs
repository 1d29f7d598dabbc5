//! Invitations: `evi_`, then in base64 the hash of the CA's certificate and the seed of an Ed25519 key.
//!
//! The log has the hash of the public key. A node signs its own key with the invitation instead of sending it, so a
//! server that only poses as a member cannot use the invitation.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use evener_core::{access::Sha256, common::Incarnation};
use rcgen::{KeyPair, SigningKey};
use rustls::SignatureScheme;
use uuid::Uuid;

use super::{certificate::sha256, tls::PROVIDER};
use crate::api::SecretText;

const PREFIX: &str = "evi_";
/// The bytes before the seed in the PKCS#8 form of an Ed25519 key (RFC 8410).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The length of a request to enrol: the incarnation, the invitation's public key, and its signature.
pub(super) const REQUEST_BYTES: usize = 16 + 32 + 64;

/// The content of an invitation.
pub(crate) struct InvitationSecret {
    pub(super) ca: Sha256,
    seed: [u8; 32],
}

impl InvitationSecret {
    /// Generates an invitation to the cluster with this CA.
    pub(crate) fn new(ca: Sha256) -> Self {
        Self { ca, seed: rand::random() }
    }

    pub(super) fn parse(line: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(line.strip_prefix(PREFIX)?).ok()?;
        let (ca, seed) = bytes.split_first_chunk()?;
        Some(Self { ca: *ca, seed: seed.try_into().ok()? })
    }

    /// Returns the line for `--invite-file`.
    pub(crate) fn line(&self) -> SecretText {
        SecretText(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode([self.ca, self.seed].concat())))
    }

    /// Returns the hash by which the log knows it.
    pub(crate) fn id(&self) -> Sha256 {
        sha256(self.key().public_key_raw())
    }

    /// Returns the request to enrol a node with this key.
    pub(super) fn request(&self, incarnation: Incarnation, node_key: &Sha256) -> Vec<u8> {
        let (key, incarnation) = (self.key(), &incarnation.0.as_bytes()[..]);
        let signature = key.sign(&[incarnation, node_key].concat()).expect("signing with Ed25519 cannot fail");
        [incarnation, key.public_key_raw(), &signature].concat()
    }

    fn key(&self) -> KeyPair {
        KeyPair::try_from([PKCS8_HEAD, &self.seed].concat()).expect("any 32 bytes are a seed")
    }
}

/// Returns the invitation's id and the incarnation in a request, if it is signed for a node with this key.
pub(super) fn verify_request(request: &[u8], node_key: &Sha256) -> Option<(Sha256, Incarnation)> {
    let (incarnation, rest) = request.split_first_chunk()?;
    let (public_key, signature) = rest.split_at_checked(32)?;
    let known = PROVIDER.signature_verification_algorithms.mapping;
    let ed25519 = known.iter().find(|(scheme, _)| *scheme == SignatureScheme::ED25519)?.1.first()?;
    ed25519.verify_signature(public_key, &[&incarnation[..], node_key].concat(), signature).ok()?;
    Some((sha256(public_key), Incarnation(Uuid::from_bytes(*incarnation))))
}
