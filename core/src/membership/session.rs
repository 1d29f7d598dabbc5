//! A session: the one lease of a node. Renewals stay in the leader's memory; only the beginning and the end of a
//! session are entries.
//!
//! Released builds store more than processors in [`Session::capabilities`], under names that begin with a slash. Only
//! this module writes and reads those names. Their list is closed: a new value needs a field and a feature level.

use alloc::{collections::BTreeMap, format, string::String, vec, vec::Vec};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    command::Announcement,
    common::{LogIndex, NodeId, ProcessorId, SessionId},
};

/// The capability of a process that runs the programs of `exec` handlers. No processor can have this name.
pub const RUNS_PROGRAMS: &str = "/exec";
/// The capability of a process that may send webhooks to some host. No processor can have this name.
pub const SENDS_WEBHOOKS: &str = "/webhook";

/// The capability of a process that takes a limited number of segments, which it has as its only version. No processor
/// can have this name.
pub const TAKES_SEGMENTS: &str = "/segments";
/// The prefix of the capability that names the zone of a process.
pub const IN_ZONE: &str = "/zone/";
/// The capability of a process with connected workers. Its numbers are pairs: a processor, and how many it has.
const HAS_WORKERS: &str = "/workers";
/// The prefix of the capability, followed by a processor's number, of a process with hung workers. Its numbers are the
/// stand-ins, and then the overdue instances.
const HAS_HUNG: &str = "/hung/";

/// One run of a node's process, as the log knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The node.
    pub node: NodeId,
    /// The session's number; a later session has a greater one.
    pub session: SessionId,
    /// The entry that began it.
    pub since: LogIndex,
    /// Processors (by name) and their versions that this process can run, and what it can do for processors without
    /// Rust code, which are not listed.
    pub capabilities: BTreeMap<String, Vec<u32>>,
    /// Its share, relative to others; 1 by default.
    pub weight: u32,
    /// Drawn by the process: the same beginning, proposed twice, is one session.
    pub nonce: Uuid,
    /// Whether the node is leaving: it is given nothing more, and hands over what it has.
    pub draining: bool,
}

/// What the settings of a process add to its capabilities.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// Whether it runs the programs of `exec` handlers.
    pub runs_programs: bool,
    /// Whether it may send webhooks to some host.
    pub sends_webhooks: bool,
    /// The most segments that it takes, over all processors.
    pub segments_max: Option<u32>,
    /// Its zone.
    pub zone: Option<String>,
}

impl Profile {
    /// Converts it to entries of [`Session::capabilities`].
    pub fn into_capabilities(self) -> impl Iterator<Item = (String, Vec<u32>)> {
        let entries: [Option<(String, Vec<u32>)>; 4] = [
            self.runs_programs.then(|| (RUNS_PROGRAMS.into(), vec![1])),
            self.sends_webhooks.then(|| (SENDS_WEBHOOKS.into(), vec![1])),
            self.segments_max.map(|max| (TAKES_SEGMENTS.into(), vec![max])),
            self.zone.map(|zone| (format!("{IN_ZONE}{zone}"), Vec::new())),
        ];
        entries.into_iter().flatten()
    }
}

impl Session {
    /// Returns whether this process runs the programs of `exec` handlers.
    pub(crate) fn runs_programs(&self) -> bool {
        self.capabilities.contains_key(RUNS_PROGRAMS)
    }

    /// Returns whether this process may send webhooks.
    pub(crate) fn sends_webhooks(&self) -> bool {
        self.capabilities.contains_key(SENDS_WEBHOOKS)
    }

    /// Returns how many workers of a processor are connected to this process.
    #[must_use]
    pub fn workers(&self, processor: ProcessorId) -> u32 {
        self.all_workers().find(|[id, _]| *id == processor.0).map_or(0, |[_, workers]| workers)
    }

    /// Returns what this process has last announced of the workers of a processor.
    #[must_use]
    pub fn announced(&self, processor: ProcessorId) -> Announcement {
        let hung = self.capabilities.get(&format!("{HAS_HUNG}{}", processor.0));
        let (stand_ins, overdue) = hung.and_then(|numbers| numbers.split_first()).unwrap_or((&0, &[]));
        Announcement { workers: self.workers(processor) as u16, stand_ins: *stand_ins as u16, overdue: overdue.into() }
    }

    /// Records a processor's workers, and forgets those of processors that no longer exist.
    pub(crate) fn announce(
        &mut self,
        processor: ProcessorId,
        new: &Announcement,
        exists: impl Fn(ProcessorId) -> bool,
    ) {
        let is_outdated = |id: &str| id.parse().is_ok_and(|id| id == processor.0 || !exists(ProcessorId(id)));
        self.capabilities.retain(|name, _| !name.strip_prefix(HAS_HUNG).is_some_and(is_outdated));
        if new.stand_ins > 0 || !new.overdue.is_empty() {
            let numbers = [new.stand_ins.into()].into_iter().chain(new.overdue.iter().copied());
            self.capabilities.insert(format!("{HAS_HUNG}{}", processor.0), numbers.collect());
        }
        let others = self.all_workers().filter(|[id, _]| *id != processor.0 && exists(ProcessorId(*id)));
        let all = others.chain([[processor.0, new.workers.into()]]).flatten().collect();
        self.capabilities.insert(HAS_WORKERS.into(), all);
    }

    fn all_workers(&self) -> impl Iterator<Item = [u32; 2]> {
        self.capabilities.get(HAS_WORKERS).into_iter().flat_map(|numbers| numbers.as_chunks().0).copied()
    }

    /// Returns the names of the processors that this process has the handlers of.
    pub fn embedded(&self) -> impl Iterator<Item = &String> {
        processors_in(&self.capabilities)
    }

    /// Returns the most segments that this process takes, over all processors; `None` if it has no limit.
    #[must_use]
    pub fn segments_max(&self) -> Option<u32> {
        self.capabilities.get(TAKES_SEGMENTS)?.first().copied()
    }
}

/// Returns the names of the processors among these capabilities.
pub(crate) fn processors_in(capabilities: &BTreeMap<String, Vec<u32>>) -> impl Iterator<Item = &String> {
    capabilities.keys().filter(|name| !name.starts_with('/'))
}

/// Returns the zone that these capabilities name.
pub(crate) fn zone_in(capabilities: &BTreeMap<String, Vec<u32>>) -> Option<&str> {
    capabilities.keys().find_map(|name| name.strip_prefix(IN_ZONE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_keep_their_released_encoding() {
        let profile =
            Profile { runs_programs: true, sends_webhooks: true, segments_max: Some(7), zone: Some("a".into()) };
        let (node, session, since, nonce) = (NodeId(1), SessionId(1), LogIndex(1), Uuid::nil());
        let capabilities = profile.into_capabilities().collect();
        let mut session = Session { node, session, since, capabilities, weight: 1, nonce, draining: false };
        session.announce(ProcessorId(5), &Announcement { workers: 3, stand_ins: 2, overdue: [9].into() }, |_| true);
        assert_eq!(
            format!("{:?}", session.capabilities),
            r#"{"/exec": [1], "/hung/5": [2, 9], "/segments": [7], "/webhook": [1], "/workers": [5, 3], "/zone/a": []}"#
        );
        assert!(session.runs_programs() && session.sends_webhooks());
        assert_eq!((session.segments_max(), zone_in(&session.capabilities)), (Some(7), Some("a")));
        assert_eq!(session.embedded().count(), 0);
        assert_eq!(Profile::default().into_capabilities().count(), 0);
    }
}
