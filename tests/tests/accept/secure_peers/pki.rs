//! An operator's CA, and a TLS client for the ports of the nodes under test.

use std::{
    fs::{self, Permissions},
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::Arc,
};

use evener_tests::test_cluster::{TIMEOUT, TestCluster};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

/// A certificate and its key, in PEM.
pub(super) struct Pem {
    pub certificate: String,
    pub key: String,
}

impl Pem {
    pub(super) fn new_ca() -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "operator");
        Self { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }

    pub(super) fn ca_in(data: &Path) -> Self {
        let [certificate, key] = ["tls/ca.pem", "tls/ca.key"].map(|file| fs::read_to_string(data.join(file)).unwrap());
        Self { certificate, key }
    }

    /// Issues a certificate that expires at the beginning of a year.
    pub(super) fn issue(&self, host: &str, year: i32) -> Self {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key).unwrap()).unwrap();
        let (mut params, key) = (CertificateParams::new([host.into()]).unwrap(), KeyPair::generate().unwrap());
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        Self { certificate: params.signed_by(&key, &issuer).unwrap().pem(), key: key.serialize_pem() }
    }

    /// Writes both files, and returns their paths.
    pub(super) fn write(&self, cluster: &TestCluster, name: &str) -> [String; 2] {
        let key = write_private(cluster, &format!("{name}.key"), &self.key);
        [write_private(cluster, &format!("{name}.crt"), &self.certificate), key]
    }

    /// Connects to a node of this CA, sends a request, and returns all that the node answers.
    pub(super) fn exchange(&self, address: &str, own: Option<&Self>, request: &str) -> String {
        let der = |pem: &Self| CertificateDer::from_pem_slice(pem.certificate.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(der(self)).unwrap();
        #[allow(deprecated, reason = "ring is the only provider in this build")]
        let config = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match own.map(|own| (der(own), PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap())) {
            Some((certificate, key)) => config.with_client_auth_cert(vec![certificate], key).unwrap(),
            None => config.with_no_client_auth(),
        };
        let session = ClientConnection::new(Arc::new(config), "127.0.0.1".try_into().unwrap()).unwrap();
        let mut stream = StreamOwned::new(session, TcpStream::connect(address.trim_start_matches("https://")).unwrap());
        stream.sock.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        String::from_utf8_lossy(&answer).into()
    }
}

/// Writes a file that its group can read, as Kubernetes does, and returns its path.
pub(super) fn write_private(cluster: &TestCluster, file: &str, text: &str) -> String {
    let path = cluster.folder().join(file);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    path.display().to_string()
}
