//! Where the cluster runs whose backups a target holds.
//!
//! A clone that was made after the latest backup has the same id, and its log continues that backup. If it were backed
//! up there, its erasures would reach the original's backups, `--keep` would delete them, and the original would be
//! refused as another history. Only its [`Location`] tells it apart.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use evener_api::internal::Service;

use super::{BackupOptions, Damage, Report, location::Location};
use crate::{
    api::{Ask, Member, ask},
    codes,
    error::ApiError,
};

/// The beginning of the name of its file, which the id of the cluster follows.
pub(super) const ORIGIN: &str = ".origin-";

const AFTER_DAMAGE: &str = "the backups can still be restored; check that the server is the original cluster, and back \
                            it up once with --moved";

/// Where a cluster is now.
pub(super) struct BackupOrigin {
    /// The file in the target that records it.
    pub file: String,
    location: Location,
    members: Vec<Member>,
    has_servers: bool,
    has_moved: bool,
}

impl BackupOrigin {
    /// Asks the cluster; returns `None` if neither its answer nor the options locate it.
    pub(super) async fn of(
        service: &dyn Service,
        options: &BackupOptions,
        is_for_bucket: bool,
    ) -> Result<Option<Self>, ApiError> {
        let (report, has_servers) = (*ask::ClusterStatus.send(service).await?, !options.servers.is_empty());
        if !has_servers && report.directories.is_empty() {
            return Ok(None);
        }
        let (file, members) = (format!("{ORIGIN}{}", report.cluster), report.members);
        let hosts = members.iter().flat_map(|member| [member.http.as_str(), member.peer.as_str()]);
        // Many machines reach a bucket, and each has its own loopback addresses.
        let machine = fs::read_to_string("/proc/sys/kernel/hostname").ok().filter(|_| is_for_bucket);
        let addresses = addresses(&options.servers, hosts, machine.as_deref());
        let directory = |member: &Member| Some((member.id, report.directories.get(&member.name)?.clone()));
        let directories = members.iter().filter_map(directory).collect();
        let location = Location { addresses, directories, site: report.site };
        Ok(Some(Self { file, location, members, has_servers, has_moved: options.has_moved }))
    }

    /// Checks it against the `recorded` file of a target. Returns the new content of that file, if it changes.
    pub(super) fn check(&self, recorded: Option<&[u8]>, target: &str) -> Result<Option<Vec<u8>>, ApiError> {
        let mut now = self.location.clone();
        if let Some(recorded) = recorded.filter(|_| !self.has_moved) {
            let Some(before) = Location::decode(recorded) else {
                let message = format!("{} in {target} is damaged, so a clone would not be recognized", self.file);
                return Err(ApiError::new(&codes::BACKUP_DAMAGED, message).hint(AFTER_DAMAGE));
            };
            if let Some(difference) = self.difference(&before) {
                let hint = "give a copy of a cluster its own directory or prefix; if the cluster itself has \
                            moved, add --moved";
                let message = format!("{target} has backups of the cluster {difference}");
                return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint(hint));
            }
            if !self.has_servers && !before.addresses.is_empty() {
                // They were not checked, and may have the only address under which a schedule reaches the cluster.
                now.addresses = before.addresses;
            }
            // Members that are down report neither.
            now.site = now.site.or(before.site);
            for (id, directory) in before.directories {
                if self.members.iter().any(|member| member.id == id) {
                    now.directories.entry(id).or_insert(directory);
                }
            }
        }
        Ok(Some(now.encode()).filter(|now| recorded != Some(now)))
    }

    /// Describes what shows that this cluster is not the one that was at a location.
    fn difference(&self, before: &Location) -> Option<String> {
        let now = &self.location;
        if let Some((before, now)) = before.site.as_ref().zip(now.site.as_ref()).filter(|(before, now)| before != now) {
            return Some(format!("in {before}, and this one is in {now}"));
        }
        let is_elsewhere =
            self.has_servers && !before.addresses.is_empty() && before.addresses.is_disjoint(&now.addresses);
        if is_elsewhere || self.members.iter().any(|it| before.is_other_domain(&it.peer, &address(&it.http))) {
            let [before, now] = [before, now].map(|it| Vec::from_iter(it.addresses.clone()).join(", "));
            return Some(format!("at {before}, and this one is at {now}"));
        }
        now.is_copy_of(before).then(|| "from which the data directories of this one were copied".into())
    }

    /// Checks it against a directory, and then records it there unless this is a dry run.
    pub(super) fn claim(&self, directory: &Path, dry_run: bool) -> Result<(), ApiError> {
        let (path, new) = (directory.join(&self.file), directory.join(format!("{}.new", self.file)));
        let changed = self.check(read(&path)?.as_deref(), &directory.display().to_string())?;
        let Some(content) = changed.filter(|_| !dry_run) else { return Ok(()) };
        let replace = || {
            let mut file = File::create(&new)?;
            file.write_all(&content)?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            File::open(directory)?.sync_all()
        };
        replace().map_err(|error| ApiError::new(&codes::FILE, format!("failed to write {}: {error}", path.display())))
    }
}

/// Reads the file of a directory, which the backups of releases before 0.3.0 lack.
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, ApiError> {
    match fs::read(path) {
        Ok(recorded) => Ok(Some(recorded)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(ApiError::new(&codes::FILE, format!("failed to read {}: {error}", path.display()))),
    }
}

/// Adds the damage of a `recorded` file to the report of a backup.
pub(super) fn verify(file: String, recorded: Option<&[u8]>, report: &mut Report) {
    if recorded.is_some_and(|recorded| Location::decode(recorded).is_none()) {
        let found = "its content does not match its hash".into();
        report.damage.push(Damage { file, offset: 0, entry: None, found, positions: None, next: AFTER_DAMAGE });
        report.ok = false;
    }
}

/// Returns the hosts, ports and paths that identify a cluster. A loopback address counts only on the machine itself.
fn addresses<'a>(
    servers: &[String],
    members: impl Iterator<Item = &'a str>,
    machine: Option<&str>,
) -> BTreeSet<String> {
    let is_local =
        |host: &str| ["localhost:", "127.", "0.0.0.0:", "[::1]", "[::]"].iter().any(|it| host.starts_with(it));
    let servers: Vec<String> = servers.iter().map(|url| address(url)).collect();
    let is_here = servers.is_empty() || servers.iter().any(|host| is_local(host));
    let hosts = members.map(address).chain(servers).filter(|host| !host.is_empty() && (is_here || !is_local(host)));
    let qualified = |host: String| match machine.filter(|_| is_local(&host)) {
        Some(machine) => format!("{host} on {}", machine.trim()),
        None => host,
    };
    hosts.map(qualified).collect()
}

/// Returns a URL without its scheme and user. The path stays, because a proxy may serve several clusters.
fn address(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest).trim();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{host}{}", path.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_without_servers_keeps_the_recorded_addresses() {
        let at = |address: &str| Location { addresses: [address.into()].into(), ..Location::default() };
        let (file, members) = Default::default();
        let origin =
            BackupOrigin { file, location: at("127.0.0.1:4750"), members, has_servers: false, has_moved: false };
        assert_eq!(origin.check(Some(&at("db:4750").encode()), "target").unwrap(), None);
    }

    #[test]
    fn the_paths_of_a_proxy_are_different_addresses() {
        let of = |server: &str| Vec::from_iter(addresses(&[server.into()], std::iter::empty(), None));
        assert_eq!(of("https://user:secret@example.com/prod/"), ["example.com/prod"]);
        assert_eq!(of("example.com/clone@2"), ["example.com/clone@2"]);
    }

    #[test]
    fn loopback_addresses_of_different_machines_differ() {
        let of = |server: &str, machine| addresses(&[server.into()], ["127.0.0.1:4751"].into_iter(), Some(machine));
        assert_eq!(of("https://user:secret@production:4750/", "a"), ["production:4750".to_owned()].into());
        assert!(of("http://localhost:4750", "a").is_disjoint(&of("http://localhost:4750", "b")));
        assert!(!of("http://localhost:4750", "a").is_disjoint(&of("http://127.0.0.1:4760", "a")));
    }
}
