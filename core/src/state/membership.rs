//! Members and their sessions: which nodes are members, which are active, and the effect on claims and loans.

mod drained_nodes;

use alloc::{format, vec::Vec};

use super::{State, exists, invalid, not_found};
use crate::{
    claim::Motion,
    command::{Admit, Assign, Begin, Existing, Invalid, LimitReached, NotFound, Outcome, RefusalReason},
    common::{FeatureLevel, LimitName, LogIndex, NodeId, SessionId},
    membership::{
        member::Member,
        removal::{REMOVALS_MAX, Removal},
        session::{Session, processors_in, zone_in},
    },
    status::timeline::{MemberChange, MoveCause},
};

/// The greatest weight of a node relative to another's: a greater one would leave the others nothing to do.
const WEIGHT_MAX: u32 = 1_000;

impl State {
    /// Returns the zone in which a member ran last, if it has named one.
    #[must_use]
    pub fn zone_of(&self, node: NodeId) -> Option<&str> {
        zone_in(self.programs.get(&node)?)
    }

    /// Returns whether a member ran last as a program with its own handlers.
    #[must_use]
    pub fn embeds_handlers(&self, node: NodeId) -> bool {
        self.programs.get(&node).is_some_and(|it| processors_in(it).next().is_some())
    }

    /// Admits a node as a member.
    pub(super) fn admit(&mut self, index: LogIndex, admit: &Admit) -> Outcome {
        if let Err(exceeded) = admit.within(&self.limits) {
            return Outcome::Refused(exceeded.into());
        }
        let Admit { name, incarnation, peer, http, level } = admit.clone();
        if let Some(member) = self.members.values_mut().find(|member| member.incarnation == incarnation) {
            if member.name != name {
                return exists(Existing::Directory(member.name.clone()));
            }
            (member.peer, member.http, member.level) = (peer, http, level);
            return Outcome::Admitted(member.node);
        }
        let replaces = match self.member(&name) {
            Some(known) if !self.is_replaced_by(known, &peer) => return exists(Existing::MemberName(name)),
            known => known.map(|known| known.node),
        };
        let members_max = self.limits.members_max;
        if self.members.len() >= members_max as usize && replaces.is_none() {
            return Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Members, members_max)));
        }
        if let Err(refusal) = self.admit_key(incarnation, replaces) {
            return Outcome::Refused(RefusalReason::Access(refusal));
        }
        let node = self.issued.node.next();
        self.issued.node = node;
        if let Some(lost) = replaces {
            self.replace_member(index, lost, node);
        }
        self.members.insert(node, Member { node, name, incarnation, peer, http, level, leaving: false });
        self.note_member(index, node, MemberChange::Joined);
        self.mark_changed(index);
        Outcome::Admitted(node)
    }

    /// Returns whether a node with the name and the address of a member, and with another data directory, takes the
    /// place of that member: its process has ended and its directory was emptied. The member votes until the new one
    /// does, and is replaced only once: the limit of members does not apply to the new one.
    fn is_replaced_by(&self, known: &Member, peer: &str) -> bool {
        self.level >= FeatureLevel::ABILITIES
            && known.peer == peer
            && !self.sessions.contains_key(&known.node)
            && !self.replacements.contains_key(&known.node)
    }

    /// Lets a new member take the place and the name of one that lost its directory. That one remains a member until
    /// the new one has the log: its directory may have been missing only for a moment.
    fn replace_member(&mut self, index: LogIndex, lost: NodeId, by: NodeId) {
        let first = self.replacements.iter().find(|(_, known)| **known == lost).map(|(first, _)| *first);
        if let Some(first) = first {
            // It lost its directory again before it had taken the place.
            self.dismiss(index, lost);
            self.replacements.insert(first, by);
        } else if let Some(member) = self.members.get(&lost) {
            let mut name = format!("{}~{lost}", member.name);
            while self.member(&name).is_some() {
                name.push('~');
            }
            self.members.entry(lost).and_modify(|member| member.name = name);
            self.replacements.insert(lost, by);
        }
    }

    /// Ends the replacement of a member that is back with its directory.
    fn keep_replaced(&mut self, index: LogIndex, node: NodeId) {
        let Some(by) = self.replacements.remove(&node) else { return };
        let name = self.members.get(&by).map(|member| member.name.clone());
        self.end_session(index, by);
        self.dismiss(index, by);
        if let (Some(name), Some(member)) = (name, self.members.get_mut(&node)) {
            member.name = name;
        }
    }

    /// Removes a member permanently; its number is never reused.
    pub(super) fn remove(&mut self, index: LogIndex, node: NodeId) -> Outcome {
        let Some(member) = self.members.get(&node) else { return not_found(NotFound::Member(node)) };
        if self.members.len() == 1 {
            return invalid(Invalid::LastMember(member.name.clone()));
        }
        self.end_session(index, node);
        self.dismiss(index, node);
        self.mark_changed(index);
        Outcome::Done
    }

    /// Ends a membership, its drain, and all pins to the node. Only the latest removals are remembered.
    fn dismiss(&mut self, index: LogIndex, node: NodeId) {
        self.note_member(index, node, MemberChange::Left);
        self.programs.remove(&node);
        self.drained.remove(&node);
        self.replacements.retain(|lost, by| *lost != node && *by != node);
        if let Some(Member { name, incarnation, .. }) = self.members.remove(&node) {
            self.dismiss_key(incarnation);
            self.removals.insert(node, Removal { name, recorded: self.recorded });
        }
        if self.removals.len() > REMOVALS_MAX {
            self.removals.pop_first();
        }
        for record in self.processors.values_mut().flat_map(|processor| processor.segments.values_mut()) {
            record.claim.pin.take_if(|pin| pin.node == node);
        }
    }

    /// Asks a member to leave. An active one is given no more work, and ends when it has handed over.
    pub(super) fn leave(&mut self, index: LogIndex, node: NodeId) -> Outcome {
        let others_stay = self.members.values().any(|other| other.node != node && !other.leaving);
        // An operator easily forgets that the other nodes are drained.
        if others_stay
            && !self.drained.is_empty()
            && let Some(refusal) = self.refuse_as_last(node)
        {
            return refusal;
        }
        let Some(member) = self.members.get_mut(&node) else { return not_found(NotFound::Member(node)) };
        if !others_stay {
            return invalid(Invalid::LastMember(member.name.clone()));
        }
        let asked_before = core::mem::replace(&mut member.leaving, true);
        match self.sessions.get_mut(&node) {
            Some(_) if asked_before => return Outcome::Changed(0),
            Some(session) => session.draining = true,
            None => self.dismiss(index, node),
        }
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Begins a session of a member's process.
    pub(super) fn begin(&mut self, index: LogIndex, begin: &Begin) -> Outcome {
        if let Err(exceeded) = begin.within(&self.limits) {
            return Outcome::Refused(exceeded.into());
        }
        let Begin { node, incarnation, peer, http, level, capabilities, weight, nonce } = begin.clone();
        let Some(member) = self.members.get_mut(&node) else { return not_found(NotFound::Member(node)) };
        if member.incarnation != incarnation {
            return exists(Existing::Incarnation(member.name.clone()));
        }
        if let Some(session) = self.sessions.get(&node).filter(|session| session.nonce == nonce) {
            return Outcome::Begun(session.session);
        }
        (member.peer, member.http, member.level) = (peer, http, level);
        let draining = member.leaving;
        self.keep_replaced(index, node);
        self.end_session(index, node);
        let session = self.issued.session.next();
        self.issued.session = session;
        let weight = weight.clamp(1, WEIGHT_MAX);
        self.programs.insert(node, capabilities.clone());
        if self.level >= FeatureLevel::PROGRAMS {
            // The new process may be able to do what the previous one was not.
            let claims = self.processors.values_mut().flat_map(|processor| processor.segments.values_mut());
            claims.for_each(|record| record.claim.admit_again(node));
        }
        self.sessions.insert(node, Session { node, session, since: index, capabilities, weight, nonce, draining });
        self.note_member(index, node, MemberChange::Started);
        self.mark_changed(index);
        Outcome::Begun(session)
    }

    /// Drains a member's process, which is leaving.
    pub(super) fn drain(&mut self, index: LogIndex, node: NodeId, session: SessionId) -> Outcome {
        match self.sessions.get_mut(&node) {
            Some(live) if live.session == session => {
                if !live.draining {
                    live.draining = true;
                    self.mark_changed(index);
                }
                Outcome::Done
            }
            _ => Outcome::Refused(RefusalReason::Fenced),
        }
    }

    /// Ends the session of a member's process. It is named, so that a later session is not affected.
    pub(super) fn expire(&mut self, index: LogIndex, node: NodeId, session: SessionId) -> Outcome {
        if self.sessions.get(&node).is_none_or(|live| live.session != session) {
            return Outcome::Refused(RefusalReason::Fenced);
        }
        self.end_session(index, node);
        // It was asked to leave, and has ended.
        if self.members.get(&node).is_some_and(|member| member.leaving) {
            self.dismiss(index, node);
        }
        self.mark_changed(index);
        Outcome::Done
    }

    /// Ends all claims and loans of a node, in this one entry.
    pub(super) fn end_session(&mut self, index: LogIndex, node: NodeId) {
        let Some(Session { draining, since, .. }) = self.sessions.remove(&node) else { return };
        self.note_member(index, node, if draining { MemberChange::Stopped } else { MemberChange::Lost });
        self.timeline.backdate_loss(&self.name_of(node), since, self.recorded);
        self.instances.remove(&node);
        self.end_troubles(index, node);
        let (mut returned, mut reshaped, mut vacated) = (Vec::new(), Vec::new(), Vec::new());
        for processor in self.processors.values_mut() {
            if processor.segments.values().any(|record| record.reshape.is_some() && record.claim.owner == Some(node)) {
                reshaped.push(processor.id);
            }
            for record in processor.segments.values_mut() {
                if record.claim.owner == Some(node) {
                    record.claim.give(None, self.issued.next_epoch(), index);
                    vacated.push((processor.id, record.segment.name()));
                    processor.changed = index;
                } else if record.claim.motion == Motion::To(node) {
                    record.claim.motion = Motion::Stay;
                    processor.changed = index;
                }
            }
            let recalled = processor.recalled.iter().filter(|(_, loan)| loan.node == node);
            returned.extend(recalled.map(|(sequence, _)| (processor.id, sequence.clone())));
            for (sequence, set_aside) in &processor.set_aside {
                if set_aside.loan.is_some_and(|loan| loan.node == node) {
                    returned.push((processor.id, sequence.clone()));
                }
            }
        }
        let cause = if draining { MoveCause::Stopping } else { MoveCause::Lost };
        vacated.into_iter().for_each(|segment| self.note_departure(index, segment, (node, None), cause));
        for (processor, sequence) in returned {
            self.take_back(index, processor, &sequence);
            self.lend(index, processor, &sequence);
        }
        reshaped.into_iter().for_each(|processor| self.reshape(index, processor, None));
        self.release_drained(index);
    }

    /// Applies the balancer's plan.
    pub(super) fn assign(&mut self, index: LogIndex, assign: &Assign) -> Outcome {
        if assign.generation != self.generation {
            return Outcome::Refused(RefusalReason::Outdated);
        }
        let mut given = 0;
        for wanted in &assign.moves {
            let Some(processor) = self.processors.get(&wanted.processor) else { continue };
            if !self.can_run(wanted.to, processor) {
                continue;
            }
            let processor = self.processors.get_mut(&wanted.processor).expect("it was found above");
            let Some(record) = processor.segments.get_mut(&wanted.segment) else { continue };
            let owner = record.claim.owner;
            match owner {
                None => record.claim.give(Some(wanted.to), self.issued.next_epoch(), index),
                Some(owner) if owner == wanted.to => record.claim.motion = Motion::Stay,
                Some(_) => record.claim.motion = Motion::To(wanted.to),
            }
            processor.changed = index;
            given += 1;
            if owner.is_none() {
                self.note_arrival(index, (wanted.processor, wanted.segment), wanted.to);
            }
        }
        if given > 0 {
            self.mark_changed(index);
        }
        Outcome::Changed(given)
    }

    /// Returns whether the log accepts this level although some members have a lower one. No release that had to wait
    /// for all members proposes such a level, so their logs replay as before.
    pub(crate) fn majority_may_raise(&self, level: FeatureLevel) -> bool {
        self.level < FeatureLevel::BLAME && level >= FeatureLevel::SAFE_DEFAULTS
    }

    /// Raises the level that members must understand.
    pub(super) fn raise_level(&mut self, index: LogIndex, level: FeatureLevel) -> Outcome {
        if !self.majority_may_raise(level) && self.members.values().any(|member| member.level < level) {
            return Outcome::Refused(RefusalReason::Outdated);
        }
        if self.level < level {
            if self.level < FeatureLevel::SAFEGUARDS && level >= FeatureLevel::SAFEGUARDS {
                self.release_deleted_names(index);
            }
            if self.level < FeatureLevel::PROCESSES && level >= FeatureLevel::PROCESSES {
                self.presume_managers();
                self.begin_all_skips();
            }
            if self.level < FeatureLevel::SAFE_DEFAULTS && level >= FeatureLevel::SAFE_DEFAULTS {
                self.conceal_earlier_erasures();
            }
            self.level = level;
            self.mark_changed(index);
        }
        Outcome::Done
    }
}
