//! The parsers that run before a peer is authenticated, for fuzz tests.

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use evener_core::common::{Incarnation, fuzz::Decoder};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

use super::{
    certificate,
    invitation::{InvitationSecret, verify_request},
    tls::Chain,
};

pub(crate) const CERTIFICATE: Decoder = Decoder::new("peer-certificate", presented, || vec![CHAIN[0].to_vec()]);
pub(crate) const ENROLMENT: Decoder = Decoder::new("enrolment", enrolment, enrolments);

/// A node's certificate and its CA's.
static CHAIN: LazyLock<Chain> = LazyLock::new(|| {
    let issue = || {
        let key = certificate::new_key().ok()?;
        let ca = CertificateDer::from_pem_slice(certificate::new_ca(&key).ok()?.as_bytes()).ok()?;
        let ca = certificate::with_key(vec![ca], PrivateKeyDer::Pkcs8(key.serialize_der().into())).ok()?;
        certificate::issue(&ca, &key, "n1", &["n1".into()], SystemTime::now() + Duration::from_secs(86_400)).ok()
    };
    issue().expect("a certificate can be issued").cert.clone()
});

fn presented(bytes: &[u8]) {
    let chain = vec![bytes.to_vec().into()];
    let key = certificate::key_hash(&chain);
    if certificate::verify(&chain, &CHAIN[1..].to_vec()).is_ok() {
        assert!(key == certificate::key_hash(&CHAIN) && certificate::names(&chain[0], "n1:1"));
    }
}

fn enrolment(bytes: &[u8]) {
    _ = verify_request(bytes, &[1; 32]);
    if let Some(invitation) = str::from_utf8(bytes).ok().and_then(InvitationSecret::parse) {
        assert_eq!(invitation.line().0.as_bytes(), bytes);
    }
}

fn enrolments() -> Vec<Vec<u8>> {
    let line = format!("evi_{}", "A".repeat(86));
    let invitation = InvitationSecret::parse(&line).expect("it has 64 bytes");
    vec![invitation.request(Incarnation::default(), &[1; 32]), line.into()]
}
