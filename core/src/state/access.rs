//! The rules of tokens, invitations and the keys of members.

pub(super) mod permits;

use alloc::collections::VecDeque;

use super::State;
use crate::{
    access::{
        ADMIN, Access, AccessChange, AccessRefusal, AccessToken, Authority, Grant, INVITATIONS_MAX, Invitation,
        REVOCATIONS_MAX, Sha256, TOKEN_NAME_BYTES_MAX, TOKENS_MAX,
    },
    command::{Outcome, RefusalReason},
    common::{Incarnation, LogIndex, NodeId, name},
};

impl State {
    /// Returns whether applying a change now would change anything.
    ///
    /// # Errors
    ///
    /// Why it would be refused.
    pub fn check_access(&self, change: &AccessChange) -> Result<bool, AccessRefusal> {
        use AccessChange::{
            ActivateCa, CreateToken, Enrol, Establish, Invite, Pin, PrepareCa, RecoverAdmin, RevokeToken,
        };
        let Access { tokens, revoked_tokens, authority, invitations, keys, removed_keys, .. } = &self.access;
        let unless = |is_refused: bool, refusal| if is_refused { Err(refusal) } else { Ok(true) };
        let (own, next) = (authority.and_then(Authority::own), authority.and_then(Authority::next));
        match change {
            CreateToken(hash, _) | RecoverAdmin(hash) if tokens.contains_key(hash) => Ok(false),
            CreateToken(hash, _) | RecoverAdmin(hash) if revoked_tokens.contains(hash) => Err(AccessRefusal::Revoked),
            CreateToken(_, token) => {
                unless(!is_valid(token), AccessRefusal::InvalidToken)?;
                unless(self.access.token_named(&token.name).is_some(), AccessRefusal::NameInUse)?;
                unless(tokens.len() >= TOKENS_MAX, AccessRefusal::TooManyTokens)
            }
            RecoverAdmin(_) => Ok(true),
            RevokeToken(hash) => Ok(tokens.contains_key(hash)),
            Establish(wanted, _) if *authority == Some(*wanted) => Ok(false),
            Establish(..) => unless(authority.is_some(), AccessRefusal::OtherAuthority),
            Invite(key, _) if invitations.contains_key(key) => Ok(false),
            Invite(..) => {
                unless(own.is_none(), AccessRefusal::NoOwnAuthority)?;
                unless(invitations.len() >= INVITATIONS_MAX, AccessRefusal::TooManyInvitations)
            }
            Enrol { incarnation, key, .. } | Pin(incarnation, key) if keys.get(incarnation) == Some(key) => Ok(false),
            Enrol { key, .. } | Pin(_, key) if removed_keys.contains(key) => Err(AccessRefusal::RemovedKey),
            Enrol { invitation, .. } => {
                let invitation = invitations.get(invitation).ok_or(AccessRefusal::UnknownInvitation)?;
                unless(invitation.used_by.is_some(), AccessRefusal::UsedInvitation)
            }
            Pin(incarnation, _) => {
                unless(authority.is_none() || !self.has_member(*incarnation), AccessRefusal::NotEnrolled)
            }
            PrepareCa(..) | ActivateCa(_) if own.is_none() => Err(AccessRefusal::NoOwnAuthority),
            PrepareCa(_, new) | ActivateCa(new) if own == Some(*new) => Ok(false),
            PrepareCa(_, new) if next == Some(*new) => Ok(false),
            PrepareCa(old, _) => unless(own != Some(*old), AccessRefusal::OtherAuthority),
            ActivateCa(new) => unless(next != Some(*new), AccessRefusal::OtherAuthority),
        }
    }

    /// Returns whether a member has this data directory.
    #[must_use]
    pub fn has_member(&self, incarnation: Incarnation) -> bool {
        self.members.values().any(|member| member.incarnation == incarnation)
    }

    pub(super) fn change_access(&mut self, index: LogIndex, change: &AccessChange) -> Outcome {
        match self.check_access(change) {
            Ok(true) => {}
            Ok(false) => return Outcome::Changed(0),
            Err(refusal) => return Outcome::Refused(RefusalReason::Access(refusal)),
        }
        match *change {
            AccessChange::CreateToken(hash, ref token) => _ = self.access.tokens.insert(hash, token.clone()),
            AccessChange::RevokeToken(hash) => self.revoke_token(hash),
            AccessChange::Establish(authority, admin) => {
                self.access.authority = Some(authority);
                // After a restore, the file of the first token may still have a secret that was revoked.
                if !self.access.revoked_tokens.contains(&admin) {
                    self.replace_admin(admin);
                }
            }
            AccessChange::RecoverAdmin(hash) => self.replace_admin(hash),
            AccessChange::Invite(key, expires) => {
                self.access.invitations.insert(key, Invitation { expires, used_by: None });
            }
            AccessChange::Enrol { invitation, incarnation, key } => {
                self.access.invitations.entry(invitation).and_modify(|it| it.used_by = Some(incarnation));
                self.access.keys.insert(incarnation, key);
            }
            AccessChange::Pin(incarnation, key) => _ = self.access.keys.insert(incarnation, key),
            AccessChange::PrepareCa(old, new) => self.access.authority = Some(Authority::Rotating(old, new)),
            AccessChange::ActivateCa(new) => {
                self.access.authority = Some(Authority::Own(new));
                // An invitation that has leaked with the former key would obtain the new one.
                self.access.invitations.values_mut().for_each(|invitation| invitation.expires = self.recorded);
                self.expire_invitations(index);
            }
        }
        self.latch_secure();
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    pub(super) fn revoke_token(&mut self, hash: Sha256) {
        self.access.tokens.remove(&hash);
        remember(&mut self.access.revoked_tokens, hash);
    }

    /// Ignores `tokens_max`, so that recovery works even if the table is full.
    fn replace_admin(&mut self, hash: Sha256) {
        if let Some((lost, _)) = self.access.token_named(ADMIN) {
            self.revoke_token(lost);
        }
        let (name, grant, created) = (ADMIN.into(), Grant::admin(), self.recorded);
        self.access.tokens.insert(hash, AccessToken { name, grant, rate: None, created, expires: None });
    }

    fn latch_secure(&mut self) {
        let Access { keys, is_secure, .. } = &mut self.access;
        *is_secure |= !keys.is_empty() && self.members.values().all(|member| keys.contains_key(&member.incarnation));
    }

    /// Forgets expired invitations, and the keys of nodes that have used them without joining.
    pub(super) fn expire_invitations(&mut self, index: LogIndex) {
        while let Some((&key, &Invitation { used_by, .. })) =
            self.access.invitations.iter().find(|(_, invitation)| invitation.expires <= self.recorded)
        {
            self.access.invitations.remove(&key);
            if let Some(incarnation) = used_by.filter(|incarnation| !self.has_member(*incarnation)) {
                self.access.keys.remove(&incarnation);
                self.mark_changed(index);
            }
        }
    }

    /// Checks the key of a new member. One that replaces a member without having enrolled has that member's key: its
    /// directory is an older copy.
    pub(super) fn admit_key(&mut self, new: Incarnation, replaces: Option<NodeId>) -> Result<(), AccessRefusal> {
        let Access { keys, is_secure, authority, .. } = &mut self.access;
        if let Some(&key) = replaces.and_then(|lost| keys.get(&self.members.get(&lost)?.incarnation)) {
            keys.entry(new).or_insert(key);
        }
        let needs_key = *is_secure && authority.and_then(Authority::own).is_some();
        if needs_key && !keys.contains_key(&new) { Err(AccessRefusal::NotEnrolled) } else { Ok(()) }
    }

    /// Revokes the key of a removed member, unless another member has it too.
    pub(super) fn dismiss_key(&mut self, incarnation: Incarnation) {
        if let Some(key) = self.access.keys.remove(&incarnation)
            && !self.access.keys.values().any(|other| *other == key)
        {
            remember(&mut self.access.removed_keys, key);
        }
        self.latch_secure();
    }

    /// Drops all credentials: a backup does not know which were revoked after it was made.
    pub(super) fn restore_access(&mut self) {
        let is_secure = self.access.is_secure_after_restore();
        let Access { revoked_tokens, .. } = core::mem::take(&mut self.access);
        self.access = Access { is_secure, revoked_tokens, ..Access::default() };
    }
}

fn is_valid(AccessToken { name, grant, .. }: &AccessToken) -> bool {
    name.len() <= TOKEN_NAME_BYTES_MAX && name::check(name).is_ok() && grant.check().is_ok()
}

fn remember(revoked: &mut VecDeque<Sha256>, hash: Sha256) {
    if revoked.len() >= REVOCATIONS_MAX {
        revoked.pop_front();
    }
    revoked.push_back(hash);
}
