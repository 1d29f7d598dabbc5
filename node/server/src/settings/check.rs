//! The checks that settings must pass before a node starts with them.

use std::{path::Path, time::Duration};

use super::{Address, OperatingSettings, SecuritySettings, Settings, Size};
use crate::{codes, error::ApiError};

/// A chunk must hold the largest entry with its header and footer.
const CHUNK_BYTES_MIN: u64 = 64 << 10;
/// Offsets within a chunk have 32 bits.
const CHUNK_BYTES_MAX: u64 = 1 << 30;

/// Certificates have whole seconds, and are checked for renewal once per second.
const CERTIFICATE_LIFETIME_MIN: Duration = Duration::from_secs(6);
/// Apple's systems refuse certificates that last longer than 825 days.
const CERTIFICATE_LIFETIME_MAX: Duration = Duration::from_secs(800 * 86_400);

/// The length of a label in Kubernetes.
const ZONE_BYTES_MAX: usize = 63;
/// The balancer and the scaler take tokens that are several seconds old for lag.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(2);
/// A node takes 360 samples in this time.
const HEALTH_WINDOW_MIN: Duration = Duration::from_secs(10);
/// The time in which a running copy of the cluster notices a fence in the archive, and objects.
const ARCHIVE_GRACE_MIN: Duration = Duration::from_secs(5);

/// At a lower rate, an erasure would seem never to end.
const REWRITE_BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// Every change of the cluster waits that long too.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(100);

/// More threads of one kind are a mistake, and could fail to start.
const THREADS_MAX: u32 = 1_024;

impl OperatingSettings {
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), ApiError> {
        let is_bad = |zone: &String| zone.len() > ZONE_BYTES_MAX || evener_core::common::name::check(zone).is_err();
        for (name, count) in [
            ("node.cpus", self.cpus),
            ("node.request_threads", self.request_threads),
            ("node.actor_threads", self.actor_threads),
            ("node.search_threads", self.search_threads),
            ("cluster.threads", self.cluster_threads),
        ] {
            if let Some(count) = count.filter(|count| count.get() > THREADS_MAX) {
                return Err(bad(format!("{name} is {count}, but must be at most {THREADS_MAX}")));
            }
        }
        let why = if self.zone.as_ref().is_some_and(is_bad) {
            "node.zone must be one word of at most 63 bytes, without slashes or commas"
        } else if self.axon_advertise.is_some() && self.axon_listen.is_none() {
            "--axon-advertise has no effect without --axon-listen"
        } else if self.commit_delay > COMMIT_DELAY_MAX {
            "cluster.commit_delay must be at most 100ms"
        } else if self.progress_wait > PROGRESS_WAIT_MAX {
            "processing.progress_wait must be at most 2s"
        } else if (1..REWRITE_BYTES_PER_SECOND_MIN).contains(&self.rewrite_bytes_per_second.0) {
            "store.rewrite_bytes_per_second must be at least 64KiB, or 0 for no limit"
        } else if self.archive_grace < ARCHIVE_GRACE_MIN {
            "store.archive_grace must be at least 5s"
        } else if self.health_window < HEALTH_WINDOW_MIN {
            "health.window must be at least 10s"
        } else {
            return Ok(());
        };
        Err(bad(why.into()))
    }
}

impl SecuritySettings {
    /// The file that the data directory of every secure node has.
    pub(crate) const ROSTER: &str = "tls/members.json";

    /// Returns whether they ask for TLS and tokens.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.secure || self.invite_file.is_some() || self.tls_ca.is_some()
    }

    /// Returns whether the node with this data directory is secure. One that has been secure stays so.
    pub(crate) fn applies_to(&self, data: &Path) -> bool {
        self.is_enabled() || data.join(Self::ROSTER).exists()
    }

    fn check(&self) -> Result<(), ApiError> {
        let files = [&self.tls_ca, &self.tls_ca_key, &self.tls_cert, &self.tls_key].map(Option::is_some);
        let why = if ![[false; 4], [true, true, false, false], [true, false, true, true]].contains(&files) {
            "give --tls-ca either with --tls-cert and --tls-key, or with --tls-ca-key"
        } else if self.tls_ca.is_some() && self.invite_file.is_some() {
            "a node with --tls-ca needs no invitation: omit --invite-file"
        } else if self.admin_token_file.is_some() && !self.is_enabled() {
            "--admin-token-file has no effect without --secure"
        } else if !(CERTIFICATE_LIFETIME_MIN..=CERTIFICATE_LIFETIME_MAX).contains(&self.certificate_lifetime) {
            "security.certificate_lifetime must be 6s to 800d"
        } else if self.connections_per_address == 0 || self.handshake_wait.is_zero() {
            "security.connections_per_address and security.handshake_wait must be greater than 0"
        } else if self.token_stale_max < Duration::from_secs(1) {
            "security.token_stale_max must be at least 1s"
        } else {
            return Ok(());
        };
        Err(bad(why.into()))
    }
}

impl Settings {
    /// Refuses settings that cannot work, or that would expose the node to other machines without explicit permission.
    pub fn check(&self) -> Result<(), ApiError> {
        self.check_with(&SecuritySettings::default())
    }

    /// Checks the settings as [`Self::check`] does, for a node with these security settings.
    pub fn check_with(&self, security: &SecuritySettings) -> Result<(), ApiError> {
        security.check()?;
        let has_tls = security.applies_to(&self.data);
        self.check_client_address(security, "--", &self.listen, self.advertise.as_ref())?;
        self.check_address(
            "--peer-listen",
            &self.peer_listen,
            "--peer-advertise",
            self.peer_advertise.as_ref(),
            has_tls,
        )?;
        if self.listen == self.peer_listen && self.listen.port() != 0 {
            return Err(bad(format!(
                "--listen and --peer-listen are both {}: clients and the other nodes need separate ports",
                self.listen
            )));
        }
        self.check_times()?;
        if let Some(Size(bytes)) =
            self.chunk_bytes.filter(|size| !(CHUNK_BYTES_MIN..=CHUNK_BYTES_MAX).contains(&size.0))
        {
            return Err(bad(format!("store.chunk_bytes is {bytes}: it must be 64KiB to 1GiB")));
        }
        if self.name.len() > 64 || self.name.contains(|c: char| c.is_control() || c.is_whitespace() || c == ',') {
            return Err(bad(format!("node.name is '{}': it must be one word of at most 64 bytes", self.name)));
        }
        Ok(())
    }

    /// Returns the number of threads for handlers, unless `node.cpus` is set.
    #[must_use]
    pub fn handler_threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(2, std::num::NonZero::get).max(2);
        self.handler_threads.map_or_else(cores, |threads| threads.get() as usize)
    }

    /// Checks an address for clients, whose flags begin with `prefix`.
    #[doc(hidden)]
    pub fn check_client_address(
        &self,
        security: &SecuritySettings,
        prefix: &str,
        listen: &Address,
        advertise: Option<&Address>,
    ) -> Result<(), ApiError> {
        let needs_tokens = security.applies_to(&self.data) && !security.insecure_clients;
        self.check_address(&format!("{prefix}listen"), listen, &format!("{prefix}advertise"), advertise, needs_tokens)
    }

    fn check_address(
        &self,
        flag: &str,
        listen: &Address,
        advertise_flag: &str,
        advertise: Option<&Address>,
        is_protected: bool,
    ) -> Result<(), ApiError> {
        if !listen.is_loopback() && !is_protected && !self.insecure_listen {
            let message = format!("{flag} {listen} is reachable from other machines, without any protection");
            return Err(ApiError::new(&codes::OPEN_ADDRESS, message));
        }
        if listen.is_wildcard() && advertise.is_none_or(Address::is_wildcard) {
            let message = format!("{flag} {listen} means every address of this machine: {advertise_flag} is missing");
            return Err(ApiError::new(&codes::WILDCARD, message));
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), ApiError> {
        if self.heartbeat < Duration::from_millis(10) || self.heartbeat * 2 > self.election {
            let (heartbeat, election) = (self.heartbeat, self.election);
            return Err(bad(format!(
                "cluster.heartbeat is {heartbeat:?}: it must be 10ms to half of cluster.election ({election:?})"
            )));
        }
        if self.lease < self.heartbeat * 4 {
            let (lease, heartbeat) = (self.lease, self.heartbeat);
            return Err(bad(format!(
                "cluster.lease is {lease:?}: it must be at least four times cluster.heartbeat ({heartbeat:?})"
            )));
        }
        Ok(())
    }
}

fn bad(message: String) -> ApiError {
    ApiError::new(&codes::BAD_SETTING, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Value;

    fn code(change: impl FnOnce(&mut Settings)) -> Option<String> {
        let mut settings = Settings::default();
        change(&mut settings);
        settings.check().err().map(|error| error.code.into_owned())
    }

    fn address(text: &str) -> Address {
        Address::parse(text).unwrap()
    }

    #[test]
    fn operating_settings_are_refused_beyond_their_limits() {
        for beyond in [0, 1] {
            let (usual, step) = (OperatingSettings::default, Duration::from_millis(beyond));
            let all = [
                OperatingSettings { zone: Some("z".repeat(ZONE_BYTES_MAX + beyond as usize)), ..usual() },
                OperatingSettings { progress_wait: PROGRESS_WAIT_MAX + step, ..usual() },
                OperatingSettings { cpus: (THREADS_MAX + beyond as u32).try_into().ok(), ..usual() },
                OperatingSettings { commit_delay: COMMIT_DELAY_MAX + step, ..usual() },
                OperatingSettings { health_window: HEALTH_WINDOW_MIN - step, ..usual() },
            ];
            assert_eq!(all.map(|settings| settings.check().is_err()), [beyond == 1; 5]);
        }
    }

    #[test]
    fn an_open_address_must_be_allowed_explicitly() {
        assert_eq!(code(|_| ()), None);
        assert_eq!(code(|s| s.listen = address("10.0.0.1:4750")).as_deref(), Some("EV0503"));
        assert_eq!(code(|s| s.peer_listen = address("10.0.0.1:4751")).as_deref(), Some("EV0503"));
        let open = |s: &mut Settings| (s.listen, s.insecure_listen) = (address("10.0.0.1:4750"), true);
        assert_eq!(code(open), None);
    }

    #[test]
    fn a_secure_node_may_listen_anywhere_if_its_settings_fit_together() {
        let passes = |change: fn(&mut SecuritySettings)| {
            let mut security = SecuritySettings { secure: true, ..SecuritySettings::default() };
            change(&mut security);
            Settings { listen: address("192.0.2.1:4750"), ..Settings::default() }.check_with(&security).is_ok()
        };
        assert!(passes(|_| ()));
        assert!(!passes(|s| s.insecure_clients = true));
        assert!(!passes(|s| s.tls_cert = Some("node.pem".into())));
        assert!(!passes(|s| s.certificate_lifetime = CERTIFICATE_LIFETIME_MIN / 2));
        assert!(!passes(|s| s.certificate_lifetime = CERTIFICATE_LIFETIME_MAX * 2));
    }

    #[test]
    fn a_wildcard_address_needs_an_advertised_one() {
        let wildcard = |s: &mut Settings| (s.listen, s.insecure_listen) = (address("0.0.0.0:4750"), true);
        assert_eq!(code(wildcard).as_deref(), Some("EV0504"));
        let advertised = |s: &mut Settings| {
            wildcard(s);
            s.advertise = Some(address("10.0.0.1:4750"));
        };
        assert_eq!(code(advertised), None);
    }

    #[test]
    fn clients_and_peers_need_separate_ports() {
        assert_eq!(code(|s| s.peer_listen = s.listen.clone()).as_deref(), Some("EV0501"));
        assert_eq!(code(|s| (s.listen, s.peer_listen) = (address("127.0.0.1:0"), address("127.0.0.1:0"))), None);
    }

    #[test]
    fn invalid_sizes_and_durations_are_refused() {
        assert_eq!(code(|s| s.chunk_bytes = Some(Size(1))).as_deref(), Some("EV0501"));
        assert_eq!(code(|s| s.chunk_bytes = Some(Size(64 << 10))), None);
        assert_eq!(code(|s| s.heartbeat = Duration::from_secs(1)).as_deref(), Some("EV0501"));
        assert_eq!(code(|s| s.lease = Duration::from_millis(500)).as_deref(), Some("EV0501"));
        assert_eq!(code(|s| s.name = "two words".into()).as_deref(), Some("EV0501"));
    }

    #[test]
    fn a_secure_directory_needs_no_flag_and_tokens_need_some_time() {
        let data = tempfile::tempdir().unwrap();
        let settings =
            Settings { data: data.path().into(), listen: "n1.invalid:1".parse().unwrap(), ..Settings::default() };
        assert!(settings.check().unwrap_err().is(&codes::OPEN_ADDRESS));
        std::fs::create_dir_all(data.path().join(SecuritySettings::ROSTER)).unwrap();
        assert_eq!(settings.check(), Ok(()));
        assert!(SecuritySettings { token_stale_max: Duration::ZERO, ..SecuritySettings::default() }.check().is_err());
    }
}
