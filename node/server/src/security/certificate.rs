//! Issues and verifies X.509 certificates.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use evener_core::{access::Sha256, common::Timestamp};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use rustls::{
    Error, RootCertStore,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier},
    sign::CertifiedKey,
};
use sha2::Digest;
use uuid::Uuid;
use x509_parser::parse_x509_certificate;

use super::{
    signing,
    tls::{Chain, PROVIDER},
};
use crate::text::certificate::{has_forbidden_name, problem};

const CA_LIFETIME: Duration = Duration::from_secs(30 * 365 * 86_400);
/// Certificates are valid from this long before they are issued, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(86_400);

pub(super) fn sha256(bytes: &[u8]) -> Sha256 {
    sha2::Sha256::digest(bytes).into()
}

/// Generates a P-256 key. Clients with Envoy's default curves refuse rcgen's default, P-384.
pub(super) fn new_key() -> Result<KeyPair, String> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(not_issued)
}

/// Returns the certificate of a new CA, in PEM.
pub(super) fn new_ca(key: &KeyPair) -> Result<String, String> {
    let mut params = params(&format!("Evener CA {}", Uuid::new_v4()), &[], SystemTime::now() + CA_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(key).map_err(not_issued)?.pem())
}

/// Issues a node's certificate. Its chain includes that of the CA: an invitation has only the hash of the CA, and
/// clients may trust only its root. Hosts that the name constraints of a CA forbid, such as `localhost`, are left out.
pub(super) fn issue(
    ca: &CertifiedKey,
    key: &KeyPair,
    name: &str,
    hosts: &[String],
    expires: SystemTime,
) -> Result<Arc<CertifiedKey>, String> {
    let chain = |hosts: &[String]| {
        let mut params = params(name, hosts, expires)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok::<Chain, String>([vec![signing::sign(params, key, ca)?], ca.cert.clone()].concat())
    };
    let is_forbidden = |chain: &Chain| {
        let checked = verify_for_clients(chain, &chain[chain.len() - 1..]);
        matches!(checked, Err(Error::InvalidCertificate(error)) if has_forbidden_name(&error))
    };
    let mut own = chain(hosts)?;
    if is_forbidden(&own) {
        let is_allowed = |host: &String| chain(std::slice::from_ref(host)).is_ok_and(|chain| !is_forbidden(&chain));
        let (allowed, forbidden): (Vec<_>, Vec<_>) = hosts.iter().cloned().partition(is_allowed);
        if !allowed.is_empty() {
            tracing::info!(?forbidden, "the certificate lacks the names that its CA may not issue");
            own = chain(&allowed)?;
        }
    }
    with_key(own, PrivateKeyDer::Pkcs8(key.serialize_der().into()))
}

/// Returns a certificate that only presents a key.
pub(super) fn self_signed(key: &KeyPair) -> Result<Arc<CertifiedKey>, String> {
    let own = CertificateParams::default().self_signed(key).map_err(not_issued)?;
    with_key(vec![own.into()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
}

/// Combines a chain with the key of its first certificate.
pub(super) fn with_key(chain: Chain, key: PrivateKeyDer<'static>) -> Result<Arc<CertifiedKey>, String> {
    CertifiedKey::from_der(chain, key, &PROVIDER).map(Arc::new).map_err(describe)
}

fn params(name: &str, hosts: &[String], expires: SystemTime) -> Result<CertificateParams, String> {
    let mut params = CertificateParams::new(hosts).map_err(not_issued)?;
    params.distinguished_name.push(DnType::OrganizationName, "Evener");
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(Uuid::new_v4().as_bytes().to_vec().into());
    (params.not_before, params.not_after) = ((SystemTime::now() - BACKDATING).into(), expires.into());
    Ok(params)
}

fn not_issued(error: rcgen::Error) -> String {
    format!("failed to issue a certificate: {error}")
}

/// Checks that one of the CAs has issued a chain for both sides of a connection, and that it is valid now.
pub(super) fn verify(chain: &Chain, cas: &Chain) -> Result<(), String> {
    let (first, issuers) = chain.split_first().ok_or("no certificate was presented")?;
    let roots = verify_for_clients(chain, cas).map_err(describe)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), PROVIDER.clone()).build();
    let verifier = verifier.map_err(|error| error.to_string())?;
    verifier.verify_client_cert(first, issuers, UnixTime::now()).map(drop).map_err(describe)
}

/// Checks a chain, which is not empty, as the clients of its node do. Returns the CAs as roots.
fn verify_for_clients(chain: &Chain, cas: &[CertificateDer<'static>]) -> Result<RootCertStore, Error> {
    let (mut roots, algorithms) = (RootCertStore::empty(), PROVIDER.signature_verification_algorithms.all);
    cas.iter().try_for_each(|ca| roots.add(ca.clone()))?;
    let first = (&chain[0]).try_into()?;
    verify_server_cert_signed_by_trust_anchor(&first, &roots, &chain[1..], UnixTime::now(), algorithms)?;
    Ok(roots)
}

fn describe(error: Error) -> String {
    match error {
        Error::InconsistentKeys(_) => "the certificate does not match the private key".into(),
        Error::InvalidCertificate(error) => format!("the certificate {}", problem(&error)),
        _ => "the private key is not supported: use RSA of at least 2048 bits, P-256, P-384 or Ed25519".into(),
    }
}

/// Returns the CAs above a certificate, from its issuer upwards, as far as they are among `known`. Of several
/// certificates of one CA, that which expires last is taken.
pub(super) fn issuers(certificate: &CertificateDer<'static>, known: &Chain) -> Chain {
    let mut path = vec![certificate.clone()];
    while let Some(last) = path.last().filter(|last| !signing::has_issued(last, last)) {
        let candidates = known.iter().filter(|ca| !path.contains(ca) && signing::has_issued(ca, last));
        let Some(next) = candidates.max_by_key(|ca| expiry(std::slice::from_ref(ca))) else { break };
        path.push(next.clone());
    }
    path.split_off(1)
}

/// Returns the hash of the public key in a chain's first certificate.
pub(super) fn key_hash(chain: &Chain) -> Result<Sha256, String> {
    let first = chain.first().ok_or("no certificate was presented")?;
    Ok(sha256(&ParsedCertificate::try_from(first).map_err(describe)?.subject_public_key_info()))
}

/// Returns whether a certificate names the host of `host:port`.
pub(super) fn names(certificate: &CertificateDer<'_>, address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let (Ok(certificate), Ok(host)) = (certificate.try_into(), ServerName::try_from(host)) else { return false };
    verify_server_name(&certificate, &host).is_ok()
}

/// Returns when the first of these certificates expires.
pub(super) fn expiry(chain: &[CertificateDer<'_>]) -> Timestamp {
    let seconds =
        chain.iter().filter_map(|it| Some(parse_x509_certificate(it).ok()?.1.validity().not_after.timestamp()));
    Timestamp(u64::try_from(seconds.min().unwrap_or(0)).unwrap_or(0) * 1_000)
}
