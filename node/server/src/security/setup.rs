//! Gets a secure node its certificate before it contacts its cluster.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{Arc, OnceLock},
};

use evener_cluster::transport::Transport;
use evener_core::{
    access::{Authority, Sha256},
    common::Incarnation,
};
use evener_store::{Disk, Identity, metadata::members::KnownMembers};
use rustls::{
    ServerConfig,
    pki_types::ServerName,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    admin_token,
    ca_files::Ca,
    certificate,
    credentials::{CertificateSource, Source, node_key},
    duties::{Duties, renew},
    files,
    invitation::InvitationSecret,
    own_ca::OwnCa,
    peers::Peers,
    requests::{self, Enrolled},
    roster::Roster,
    tls::PROVIDER,
};
use crate::{
    codes,
    error::ApiError,
    settings::{Address, SecuritySettings, Settings},
};

/// A secure node that is starting.
pub(crate) struct Setup {
    settings: Settings,
    security: SecuritySettings,
    resolver: Arc<Resolver>,
}

/// Provides the client port with the current certificate, once there is one.
#[derive(Debug, Default)]
struct Resolver(OnceLock<Arc<Peers>>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.get()?.credentials().for_clients.clone())
    }
}

impl Setup {
    /// Returns `None` unless the settings or the data directory say that the node is secure.
    pub(crate) fn of(settings: &Settings, security: &SecuritySettings) -> Option<Self> {
        let is_secure = security.applies_to(&settings.data);
        is_secure.then(|| Self { settings: settings.clone(), security: security.clone(), resolver: Arc::default() })
    }

    /// Returns the configuration of the client port.
    pub(crate) fn client_port(&self) -> Arc<ServerConfig> {
        let builder = ServerConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
        let builder = builder.expect("ring supports the default versions").with_no_client_auth();
        Arc::new(builder.with_cert_resolver(self.resolver.clone()))
    }

    /// Loads, creates or asks for the node's credentials. The data directory must be locked.
    pub(crate) async fn finish(
        self,
        disk: Arc<dyn Disk>,
        transport: Arc<dyn Transport>,
        incarnation: Incarnation,
    ) -> Result<Duties, ApiError> {
        let (data, source) = (&self.settings.data, self.source()?);
        let identity = Identity::read(&*disk).map_err(|error| unusable(error.to_string()))?;
        // A restored directory has no name yet.
        let is_member = identity.as_ref().is_some_and(|identity| !identity.name.is_empty());
        let is_enrolled =
            [files::ROSTER, files::CA, files::CA_KEY, files::NODE_KEY].iter().all(|it| data.join(it).exists());
        let join: Vec<String> = self.settings.join.iter().map(ToString::to_string).collect();
        let mut invitation = None;
        if let Some(file) =
            self.security.invite_file.as_ref().filter(|file| !is_enrolled || (!is_member && file.exists()))
        {
            let mut members = KnownMembers::read(&*disk).unwrap_or_default().peers;
            members.extend(join.iter().filter(|at| **at != source.peer).cloned());
            let enrolled = self.enrol(file, &*transport, &members, incarnation).await;
            invitation = Some(enrolled.map_err(|why| ApiError::new(&codes::NOT_ENROLLED, why))?);
        }
        let mut roster = Roster::read(data).map_err(unusable)?;
        // A first start that has failed does not bind the directory to the CA that it has created.
        roster.take_if(|it| identity.is_none() && it.index.0 == 0 && it.authority != Authority::External);
        match (&self.security.tls_ca, roster.as_ref().map(|roster| roster.authority)) {
            (None, None) if identity.is_none() && !join.is_empty() => {
                let why = "a secure node with --join needs --invite-file, or the members' --tls flags";
                return Err(ApiError::new(&codes::NOT_ENROLLED, why));
            }
            (None, None) => self.create_key().and_then(|()| create_ca(data)),
            (None, Some(Authority::External)) => Err("this node is secure, with your CA: give its --tls flags".into()),
            (None, Some(_)) => Ok(()),
            (Some(_), Some(Authority::Own(_) | Authority::Rotating(..))) => {
                Err("this cluster has its own CA: omit the --tls flags".into())
            }
            (Some(_), _) => self.create_key(),
        }
        .map_err(unusable)?;
        let credentials = source.load().map_err(unusable)?;
        let own = credentials.issuer.filter(|_| self.security.tls_ca.is_none());
        let authority = own.map_or(Authority::External, Authority::Own);
        let admin =
            self.security.admin_token_file.as_deref().filter(|_| roster.as_ref().is_none_or(|it| it.index.0 == 0));
        let admin = admin.map(admin_token::read).transpose().map_err(unusable)?.map(|secret| secret.sha256());
        if roster.is_none() && !is_member {
            roster.insert(Roster::empty(authority)).write(data).map_err(unusable)?;
        }
        let peers = Peers::new(transport, data.clone(), authority, credentials, roster);
        let _ = self.resolver.0.set(peers.clone());
        let tasks =
            [tokio::spawn(renew(peers.clone(), source.into())), tokio::spawn(peers.clone().refresh_roster(join))];
        Ok(Duties {
            own_ca: own.map(|_| Arc::new(OwnCa::new(peers.clone()))),
            peers,
            incarnation,
            admin,
            invitation,
            _tasks: tasks.map(AbortOnDropHandle::new),
        })
    }

    /// Enrols this node, and returns the id of its invitation. The key is saved first, so a retry has the same one.
    async fn enrol(
        &self,
        file: &Path,
        transport: &dyn Transport,
        members: &BTreeSet<String>,
        incarnation: Incarnation,
    ) -> Result<Sha256, String> {
        let data = &self.settings.data;
        let invitation = InvitationSecret::parse(&files::read(file)?);
        let invitation = invitation.ok_or_else(|| format!("{} does not have a whole invitation", file.display()))?;
        if members.is_empty() {
            return Err("an invitation needs --join with the peer address of a member".into());
        }
        self.create_key()?;
        let own = certificate::self_signed(&node_key(&data.join(files::NODE_KEY))?)?;
        let Enrolled { ca, ca_key, roster } =
            requests::enrol(transport, members, &invitation, incarnation, own).await?;
        files::write(data, files::CA_KEY, &ca_key)?;
        files::write(data, files::CA, &ca)?;
        roster.write(data)?;
        Ok(invitation.id())
    }

    fn create_key(&self) -> Result<(), String> {
        if self.security.tls_key.is_some() || self.settings.data.join(files::NODE_KEY).exists() {
            return Ok(());
        }
        files::write(&self.settings.data, files::NODE_KEY, &certificate::new_key()?.serialize_pem())
    }

    fn source(&self) -> Result<Source, ApiError> {
        let Settings { data, name, peer_listen, peer_advertise, .. } = &self.settings;
        let SecuritySettings { tls_ca, tls_ca_key, tls_cert, tls_key, certificate_lifetime, .. } =
            self.security.clone();
        let (ca_key, hosts) = (tls_ca_key.unwrap_or_else(|| data.join(files::CA_KEY)), self.hosts()?);
        let issued = CertificateSource::Issued { ca_key, name: name.clone(), hosts, lifetime: certificate_lifetime };
        Ok(Source {
            ca: tls_ca.unwrap_or_else(|| data.join(files::CA)),
            key: tls_key.unwrap_or_else(|| data.join(files::NODE_KEY)),
            certificate: tls_cert.map_or(issued, CertificateSource::File),
            peer: peer_advertise.as_ref().unwrap_or(peer_listen).to_string(),
        })
    }

    /// Returns the names under which this node is reached.
    fn hosts(&self) -> Result<Vec<String>, ApiError> {
        let Settings { listen, peer_listen, advertise, peer_advertise, allowed_hosts, .. } = &self.settings;
        let is_name = |host: &str| ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok();
        if let Some(wrong) = self.security.tls_names.iter().find(|name| !is_name(name)) {
            let why = format!("security.tls_names has {wrong:?}: it must be a host name or IP address, without a port");
            return Err(ApiError::new(&codes::BAD_SETTING, why));
        }
        let addresses = [listen, peer_listen].into_iter().chain(advertise).chain(peer_advertise);
        let mut hosts = BTreeSet::from(["localhost", "127.0.0.1", "::1"]);
        hosts.extend(addresses.filter(|address| !address.is_wildcard()).map(Address::host));
        hosts.extend(allowed_hosts.iter().chain(&self.security.tls_names).map(String::as_str));
        Ok(hosts.into_iter().filter(|host| is_name(host)).map(|host| host.trim_end_matches('.').into()).collect())
    }
}

/// Creates a CA, unless an earlier start has: the log may already have that one.
fn create_ca(data: &Path) -> Result<(), String> {
    if data.join(files::CA).exists() { Ok(()) } else { Ca::new()?.save_first(data) }
}

fn unusable(why: String) -> ApiError {
    ApiError::new(&codes::CREDENTIALS, why)
}
