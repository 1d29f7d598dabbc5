//! A node's certificate and trusted CAs: where they come from, and when they are replaced.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use evener_core::{access::Sha256, time::Timestamp};
use rcgen::KeyPair;
use rustls::sign::CertifiedKey;

use super::{certificate, files, tls::Chain};

/// What a node presents and trusts.
#[derive(Debug)]
pub(super) struct Credentials {
    pub own: Arc<CertifiedKey>,
    pub key: Sha256,
    pub cas: Chain,
    pub expires: Timestamp,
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
        let (own, file) = match &self.certificate {
            CertificateSource::File(file) => {
                (certificate::with_key(files::read_certificates(file)?, files::read_key(&self.key)?), file)
            }
            CertificateSource::Issued { ca_key, name, hosts, lifetime } => {
                let (key, ca) = (node_key(&self.key)?, certificate::with_key(cas.clone(), files::read_key(ca_key)?));
                (ca.and_then(|ca| certificate::issue(&ca, &key, name, hosts, loaded + *lifetime)), &self.ca)
            }
        };
        let unusable = |why: String| format!("cannot use {}: {why}", file.display());
        let own = own.map_err(unusable)?;
        certificate::verify(&own.cert, &cas).map_err(unusable)?;
        if matches!(self.certificate, CertificateSource::File(_)) && !certificate::names(&own.cert[0], &self.peer) {
            return Err(unusable(format!("the certificate does not name the host of the peer address {}", self.peer)));
        }
        Ok(Credentials {
            key: certificate::key_hash(&own.cert)?,
            expires: certificate::expiry(&own.cert),
            own,
            cas,
            loaded,
        })
    }

    /// Returns new credentials if a certificate file has changed, or if the issued certificate is due for renewal.
    pub(super) fn reload(&self, current: &Credentials) -> Result<Option<Credentials>, String> {
        let is_current = match &self.certificate {
            CertificateSource::File(file) => files::read_certificates(file)? == current.own.cert,
            CertificateSource::Issued { lifetime, .. } => current.loaded.elapsed().is_ok_and(|age| age < *lifetime / 2),
        };
        if is_current && files::read_certificates(&self.ca)? == current.cas { Ok(None) } else { self.load().map(Some) }
    }
}

/// Reads a key that this node has generated.
pub(super) fn node_key(path: &Path) -> Result<KeyPair, String> {
    KeyPair::try_from(&files::read_key(path)?).map_err(|error| format!("cannot use {}: {error}", path.display()))
}
