//! Issues and verifies X.509 certificates.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use evener_core::{access::Sha256, time::Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData, SignatureAlgorithm, SigningKey,
};
use rustls::{
    CertificateError, Error, RootCertStore, SignatureScheme,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier},
    sign::{CertifiedKey, Signer},
};
use sha2::Digest;
use uuid::Uuid;
use x509_parser::parse_x509_certificate;

use super::tls::{Chain, PROVIDER};

const CA_LIFETIME: Duration = Duration::from_secs(30 * 365 * 86_400);
/// Certificates are valid from this long before they are issued, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(86_400);

pub(super) fn sha256(bytes: &[u8]) -> Sha256 {
    sha2::Sha256::digest(bytes).into()
}

/// Generates a P-256 key, which all clients support.
pub(super) fn new_key() -> Result<KeyPair, String> {
    KeyPair::generate().map_err(not_issued)
}

/// Returns the certificate of a new CA, in PEM.
pub(super) fn new_ca(key: &KeyPair) -> Result<String, String> {
    let mut params = params(&format!("Evener CA {}", Uuid::new_v4()), &[], SystemTime::now() + CA_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(key).map_err(not_issued)?.pem())
}

/// Issues a node's certificate. The chain includes the CA, of which an invitation has only the hash.
pub(super) fn issue(
    ca: &CertifiedKey,
    key: &KeyPair,
    name: &str,
    hosts: &[String],
    expires: SystemTime,
) -> Result<Arc<CertifiedKey>, String> {
    let mut params = params(name, hosts, expires)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    let signer = CaSigner::of(ca).ok_or("the CA's key must be RSA, P-256, P-384 or Ed25519")?;
    let issuer = Issuer::from_ca_cert_der(&ca.cert[0], signer).map_err(not_issued)?;
    let own = params.signed_by(key, &issuer).map_err(not_issued)?;
    with_key(vec![own.into(), ca.cert[0].clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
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
    let (mut roots, now) = (RootCertStore::empty(), UnixTime::now());
    cas.iter().try_for_each(|ca| roots.add(ca.clone())).map_err(describe)?;
    let (parsed, algorithms) = (first.try_into().map_err(describe)?, PROVIDER.signature_verification_algorithms.all);
    verify_server_cert_signed_by_trust_anchor(&parsed, &roots, issuers, now, algorithms).map_err(describe)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), PROVIDER.clone()).build();
    verifier.map_err(|error| error.to_string())?.verify_client_cert(first, issuers, now).map(drop).map_err(describe)
}

fn describe(error: Error) -> String {
    use CertificateError::{BadSignature, ExpiredContext, InvalidPurposeContext, NotValidYetContext, UnknownIssuer};
    let why = match error {
        Error::InconsistentKeys(_) => "does not match the private key",
        Error::InvalidCertificate(UnknownIssuer | BadSignature) => "is from another CA, or from another cluster",
        Error::InvalidCertificate(ExpiredContext { .. }) => "has expired: renew it, or correct the clock",
        Error::InvalidCertificate(NotValidYetContext { .. }) => "is not valid yet: correct the clock",
        Error::InvalidCertificate(InvalidPurposeContext { .. }) => "must allow both serverAuth and clientAuth",
        other => &format!("or its key is not usable: {other}"),
    };
    format!("the certificate {why}")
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
pub(super) fn expiry(chain: &Chain) -> Timestamp {
    let seconds =
        chain.iter().filter_map(|it| Some(parse_x509_certificate(it).ok()?.1.validity().not_after.timestamp()));
    Timestamp(u64::try_from(seconds.min().unwrap_or(0)).unwrap_or(0) * 1_000)
}

/// Signs certificates by rustls, which also reads the PKCS#1 and SEC1 keys that rcgen does not.
struct CaSigner {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public_key: Vec<u8>,
}

impl CaSigner {
    fn of(ca: &CertifiedKey) -> Option<Self> {
        let known = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
        ];
        let (signer, algorithm) =
            known.into_iter().find_map(|(scheme, it)| Some((ca.key.choose_scheme(&[scheme])?, it)))?;
        let public_key = parse_x509_certificate(ca.cert.first()?).ok()?.1.public_key().subject_public_key.data.to_vec();
        Some(Self { signer, algorithm, public_key })
    }
}

impl PublicKeyData for CaSigner {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for CaSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}
