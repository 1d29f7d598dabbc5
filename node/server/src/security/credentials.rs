//! A node's certificate and trusted CAs: where they come from, and when they are replaced.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use evener_core::{access::Sha256, common::Timestamp};
use rcgen::KeyPair;
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};

use super::{certificate, files, tls::Chain};

/// What a node presents and trusts.
#[derive(Debug)]
pub(super) struct Credentials {
    pub own: Arc<CertifiedKey>,
    /// What the client port presents. It differs if an earlier release has generated a P-384 key, which peers have
    /// pinned but some clients refuse.
    pub for_clients: Arc<CertifiedKey>,
    pub key: Sha256,
    /// All certificates in the file of CAs.
    pub cas: Chain,
    /// Those that admit a key which is not pinned yet. The others, such as a company's root, also certify strangers.
    pub admitting: Chain,
    /// The hash of the CA with whose key this node has issued its certificate, if it has.
    pub issuer: Option<Sha256>,
    /// When the certificate, or a CA above it, expires.
    pub expires: Timestamp,
    pub ca_expires: Option<Timestamp>,
    loaded: SystemTime,
}

/// The origin of a node's credentials.
#[derive(Debug)]
pub(super) struct Source {
    pub ca: PathBuf,
    pub key: PathBuf,
    pub certificate: CertificateSource,
    /// The node's address for peers, which its certificate must name.
    pub peer: String,
}

#[derive(Debug)]
pub(super) enum CertificateSource {
    File(PathBuf),
    Issued { ca_key: PathBuf, name: String, hosts: Vec<String>, lifetime: Duration },
}

impl Source {
    /// Reads or issues credentials, and checks that peers would accept them.
    pub(super) fn load(&self) -> Result<Credentials, String> {
        let (cas, loaded) = (files::read_certificates(&self.ca)?, SystemTime::now());
        let unusable = |file: &Path, why: String| format!("cannot use {}: {why}", file.display());
        let mut for_clients = None;
        let (own, issuer, file) = match &self.certificate {
            CertificateSource::File(file) => {
                let own = certificate::with_key(
                    completed(files::read_certificates(file)?, &cas),
                    files::read_key(&self.key)?,
                );
                (own, None, file)
            }
            CertificateSource::Issued { ca_key, name, hosts, lifetime } => {
                let ca = with_ca_key(&cas, &files::read_key(ca_key)?).map_err(|why| unusable(&self.ca, why))?;
                let issue = |key: &KeyPair| certificate::issue(&ca, key, name, hosts, loaded + *lifetime);
                let key = node_key(&self.key)?;
                if key.is_compatible(&rcgen::PKCS_ECDSA_P384_SHA384) {
                    for_clients = Some(issue(&certificate::new_key()?).map_err(|why| unusable(&self.ca, why))?);
                }
                (issue(&key), Some(ca.cert[0].clone()), &self.ca)
            }
        };
        let own = own.and_then(|own| certificate::verify(&own.cert, &cas).map(|()| own));
        let own = own.map_err(|why| unusable(file, why))?;
        if issuer.is_none() && !certificate::names(&own.cert[0], &self.peer) {
            let why = format!("the certificate does not name the host of the peer address {}", self.peer);
            return Err(unusable(file, why));
        }
        let above = certificate::issuers(&own.cert[0], &own.cert);
        Ok(Credentials {
            key: certificate::key_hash(&own.cert)?,
            expires: certificate::expiry(&[&own.cert[..1], &above].concat()),
            ca_expires: (!above.is_empty()).then(|| certificate::expiry(&above)),
            admitting: issuer.clone().map_or_else(|| lowest(&cas, &own.cert), |issuer| vec![issuer]),
            issuer: issuer.map(|issuer| certificate::sha256(&issuer)),
            for_clients: for_clients.unwrap_or_else(|| own.clone()),
            own,
            cas,
            loaded,
        })
    }

    /// Returns new credentials if a file has changed, or if the issued certificate is due for renewal.
    pub(super) fn reload(&self, current: &Credentials) -> Result<Option<Credentials>, String> {
        let is_current = match &self.certificate {
            CertificateSource::File(file) => current.own.cert.starts_with(&files::read_certificates(file)?),
            CertificateSource::Issued { lifetime, ca_key, .. } => {
                current.loaded.elapsed().is_ok_and(|age| age < *lifetime / 2)
                    && certificate::with_key(current.admitting.clone(), files::read_key(ca_key)?).is_ok()
            }
        };
        if is_current && files::read_certificates(&self.ca)? == current.cas { Ok(None) } else { self.load().map(Some) }
    }
}

/// Returns the CA that has this key, with the CAs above it.
fn with_ca_key(cas: &Chain, key: &PrivateKeyDer<'static>) -> Result<Arc<CertifiedKey>, String> {
    let with_key =
        |ca: &CertificateDer<'static>| certificate::with_key(completed(vec![ca.clone()], cas), key.clone_key());
    let matching = cas.iter().filter_map(|ca| with_key(ca).ok());
    matching.max_by_key(|ca| certificate::expiry(&ca.cert[..1])).map_or_else(|| with_key(&cas[0]), Ok)
}

/// Adds the CAs above a certificate to its chain, so that clients need only the root.
fn completed(chain: Chain, cas: &Chain) -> Chain {
    let mut above = certificate::issuers(&chain[0], &[&chain[1..], cas].concat());
    above.retain(|ca| !chain.contains(ca));
    [chain, above].concat()
}

/// Returns the CAs without their parents, unless the node's own certificate needs one of those.
fn lowest(cas: &Chain, own: &Chain) -> Chain {
    let known = [&cas[..], &own[1..]].concat();
    let parents: Chain = cas.iter().flat_map(|ca| certificate::issuers(ca, &known)).collect();
    let lowest = cas.iter().filter(|ca| !parents.contains(ca)).cloned().collect();
    let admitting: Chain = if certificate::verify(own, &lowest).is_ok() { lowest } else { cas.clone() };
    if admitting.len() > 1 {
        let cas = admitting.len();
        tracing::warn!(cas, "several CAs in --tls-ca admit members; keep only the cluster's, except in a rotation");
    }
    admitting
}

/// Reads a key that this node has generated.
pub(super) fn node_key(path: &Path) -> Result<KeyPair, String> {
    KeyPair::try_from(&files::read_key(path)?).map_err(|error| format!("cannot use {}: {error}", path.display()))
}
