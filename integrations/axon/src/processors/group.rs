//! One processor, assembled from the reports of its instances. Time is an argument, and nothing is sent from here.

use std::{collections::BTreeMap, time::Duration};

use evener::integration::gateway::{ReportedProcessor, ReportedSegment, Segment};
use evener_core::backoff::doubled;
use tokio::time::Instant;
use uuid::Uuid;

use super::balance::{Share, plan};
use crate::{
    bounds::shortened,
    proto::control::{ClientIdentification, EventProcessorInfo, event_processor_info::SegmentStatus},
};

/// Smaller segments than one in this many are not listed.
const SEGMENTS_MAX: u32 = 4_096;
/// How long a segment may lack an owner. By default, a claim expires after 10 s and instances poll every 5 s.
const CLAIM_WAIT: Duration = Duration::from_secs(20);
/// How long the claims must be unchanged before they are balanced.
const SETTLE_WAIT: Duration = Duration::from_secs(2);
/// The pause after balancing, in which instances avoid what they have released. It doubles while moves have no effect.
const BALANCE_PAUSE: Duration = Duration::from_secs(15);
const DOUBLINGS_MAX: u32 = 8;

/// See the [module](self).
pub(super) struct Group {
    pub application: String,
    pub mode: String,
    pub members: BTreeMap<Uuid, Member>,
    /// Whether its segments are balanced automatically.
    pub balances: bool,
    /// By id. They cover all hashes, so a segment that no instance reports is here too.
    claims: BTreeMap<u32, Claim>,
    /// The head, and the highest token that was beyond it.
    beyond_head: Option<(u64, u64)>,
    balance_after: Instant,
    /// The attempts to balance since it was last balanced.
    attempts: u32,
}

/// An instance that has the processor.
pub(super) struct Member {
    pub client: String,
    pub is_running: bool,
    pub spare: usize,
    has_failed: bool,
}

#[derive(Clone)]
struct Claim {
    last: ReportedSegment,
    owner: Option<Uuid>,
    /// When it last had an owner, or needed none.
    seen: Instant,
}

impl Group {
    pub(super) fn new(now: Instant) -> Self {
        let mut last = ReportedSegment::default();
        last.is_assumed = true;
        Self {
            application: String::new(),
            mode: String::new(),
            members: BTreeMap::new(),
            balances: true,
            claims: [(0, Claim { last, owner: None, seen: now })].into(),
            beyond_head: None,
            balance_after: now,
            attempts: 0,
        }
    }

    /// Takes the report of an instance. `head` must have been read after the report was made.
    pub(super) fn report(
        &mut self,
        now: Instant,
        from: Uuid,
        client: &ClientIdentification,
        info: &EventProcessorInfo,
        head: u64,
        overrun: Option<(u64, u64)>,
    ) {
        let before = self.owners();
        if self.members.values().all(|it| !it.is_running) {
            self.claims.values_mut().for_each(|claim| claim.seen = now);
        }
        (self.application, self.mode) = (shortened(&client.component_name), shortened(&info.mode));
        // A pooled processor never gives up, and keeps its error flag until it has claimed a segment again.
        let has_failed = info.error && !info.running && !info.mode.starts_with("Pooled");
        let (client, spare) = (shortened(&client.client_id), info.available_threads.try_into().unwrap_or(0));
        if self.members.insert(from, Member { client, is_running: info.running, spare, has_failed }).is_none() {
            (self.balance_after, self.attempts) = (self.balance_after.clamp(now + SETTLE_WAIT, now + BALANCE_PAUSE), 0);
        }
        self.release(now, from);
        let reported: Vec<_> = info.segment_status.iter().filter_map(|status| segment(status, head)).collect();
        self.check_tokens(&reported, head, overrun);
        reported.into_iter().for_each(|last| self.insert(Claim { last, owner: Some(from), seen: now }));
        if self.owners() != before {
            self.postpone_balancing(now + SETTLE_WAIT);
        }
    }

    pub(super) fn leave(&mut self, now: Instant, instance: Uuid) {
        self.members.remove(&instance);
        self.release(now, instance);
    }

    pub(super) fn owner(&self, segment: u32) -> Option<Uuid> {
        self.claims.get(&segment)?.owner
    }

    pub(super) fn mask(&self, segment: u32) -> Option<u32> {
        self.claims.get(&segment).map(|claim| claim.last.mask)
    }

    pub(super) fn postpone_balancing(&mut self, until: Instant) {
        self.balance_after = self.balance_after.max(until);
    }

    /// Returns the moves to make now.
    pub(super) fn balance(&mut self, now: Instant) -> Vec<(u32, Uuid)> {
        if now < self.balance_after || self.claims.values().any(|it| it.owner.is_none() || it.last.error.is_some()) {
            return Vec::new();
        }
        let moves = self.moves();
        if moves.is_empty() {
            self.attempts = 0;
        } else {
            self.balance_after = now + doubled(BALANCE_PAUSE, self.attempts, Duration::MAX);
            self.attempts = DOUBLINGS_MAX.min(self.attempts + 1);
        }
        moves
    }

    pub(super) fn reported(&self, now: Instant, name: String, id: String) -> ReportedProcessor {
        let segment = |claim: &Claim| {
            let mut segment = claim.last.clone();
            segment.owner = claim.owner.and_then(|owner| self.members.get(&owner)).map(|it| it.client.clone());
            segment.is_abandoned = claim.owner.is_none() && now >= claim.seen + CLAIM_WAIT;
            segment
        };
        let mut reported = ReportedProcessor::default();
        (reported.name, reported.id) = (name, id);
        (reported.application, reported.mode) = (self.application.clone(), self.mode.clone());
        reported.instances = self.members.values().map(|it| it.client.clone()).collect();
        reported.instances.sort_unstable();
        reported.running = self.members.values().filter(|it| it.is_running).count();
        reported.has_failed = self.members.values().any(|it| it.has_failed);
        reported.is_unbalanced = !self.moves().is_empty();
        reported.beyond_head = self.beyond_head;
        reported.segments = self.claims.values().map(segment).collect();
        reported
    }

    fn moves(&self) -> Vec<(u32, Uuid)> {
        let able = self.members.iter().filter(|(_, it)| self.balances && it.is_running);
        let owned = |by| self.claims.values().filter(|it| it.owner == Some(by)).map(|it| it.last.id).collect();
        plan(able.map(|(&instance, it)| Share { instance, segments: owned(instance), spare: it.spare }).collect())
    }

    fn owners(&self) -> Vec<(u32, Option<Uuid>)> {
        self.claims.iter().map(|(id, claim)| (*id, claim.owner)).collect()
    }

    fn release(&mut self, now: Instant, instance: Uuid) {
        for claim in self.claims.values_mut().filter(|claim| claim.owner == Some(instance)) {
            (claim.owner, claim.seen) = (None, now);
        }
    }

    /// Remembers a token beyond the head until one moves back. If the head merely overtakes it, events were skipped.
    fn check_tokens(&mut self, reported: &[ReportedSegment], head: u64, overrun: Option<(u64, u64)>) {
        let highest = reported.iter().map(|it| it.token).max().unwrap_or(0);
        // The token of a stored segment trails the reported one, so a new owner alone may move it back a little.
        let is_reset = |it: &ReportedSegment, beyond: u64| {
            let has_moved_back = self.claims.get(&it.id).is_some_and(|known| it.token < known.last.token);
            has_moved_back && (it.token < beyond || it.is_replaying)
        };
        self.beyond_head = match self.beyond_head {
            None if highest > head => {
                // Segments may share a stream from their lowest token, which is beyond the head or catches up with it.
                let opened = overrun.filter(|(_, from)| reported.iter().any(|it| it.token > head && it.token <= *from));
                let follows_head = head > 1 && reported.iter().any(|it| it.token == head);
                opened.map(|(first, _)| first).or(follows_head.then_some(head)).map(|first| (first, highest))
            }
            Some((first, token)) if highest > head => Some((first, token.max(highest))),
            known => known.filter(|(_, beyond)| !reported.iter().any(|it| is_reset(it, *beyond))),
        };
    }

    /// Replaces the claims that overlap a new one. What is left of a larger one stays, without an owner.
    fn insert(&mut self, claim: Claim) {
        let new = claim.last.segment();
        if self.mask(new.id) != Some(new.mask) {
            let larger = self.claims.values().find(|it| it.last.segment().covers(new)).cloned();
            self.claims.retain(|_, it| !it.last.segment().overlaps(new));
            let mut part = new;
            while let Some(larger) = larger.as_ref().filter(|it| it.last.mask < part.mask)
                && let Some(sibling @ Segment { id, mask }) = part.sibling()
            {
                let mut last = larger.last.clone();
                (last.id, last.mask, last.token, last.is_assumed) = (id, mask, claim.last.token, true);
                self.claims.insert(id, Claim { last, owner: None, seen: claim.seen });
                part = part.merge(sibling).expect("siblings can be merged");
            }
        }
        self.claims.insert(new.id, claim);
    }
}

/// Returns the position after a reported one. Position 0 also stands for a missing token.
pub(super) fn token(status: &SegmentStatus, head: u64) -> u64 {
    u64::try_from(status.token_position).map_or(0, |last| if last == 0 { head.min(1) } else { last + 1 })
}

fn segment(status: &SegmentStatus, head: u64) -> Option<ReportedSegment> {
    let parts = u32::try_from(status.one_part_of).ok().filter(|it| it.is_power_of_two() && *it <= SEGMENTS_MAX)?;
    let mut segment = ReportedSegment::default();
    segment.id = u32::try_from(status.segment_id).ok().filter(|id| *id < parts)?;
    (segment.mask, segment.token, segment.is_replaying) = (parts - 1, token(status, head), status.replaying);
    segment.error = Some(shortened(&status.error_state)).filter(|it| !it.is_empty());
    Some(segment)
}
