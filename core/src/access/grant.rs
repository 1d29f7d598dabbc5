//! Roles, and the contexts and the processor that they are limited to. Whatever is not granted is denied.

use alloc::{collections::BTreeSet, string::String};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{common::name, events::context, processor::version};

/// The most contexts that one token names.
const TOKEN_CONTEXTS_MAX: usize = 64;

/// A kind of access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Role {
    /// See status and metrics, but no payloads.
    Observe,
    /// Read events, snapshots and dead letters.
    Read,
    /// Append events and save snapshots.
    Append,
    /// Handle the events of processors.
    Process,
    /// Change processors, contexts and the cluster; includes `observe`.
    Operate,
    /// Copy the whole log.
    Backup,
    /// Do everything.
    Admin,
}

impl Role {
    /// All roles.
    pub const ALL: &[Self] =
        &[Self::Observe, Self::Read, Self::Append, Self::Process, Self::Operate, Self::Backup, Self::Admin];

    /// Returns its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Observe => "observe",
            Self::Read => "read",
            Self::Append => "append",
            Self::Process => "process",
            Self::Operate => "operate",
            Self::Backup => "backup",
            Self::Admin => "admin",
        }
    }
}

/// What a caller may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The roles.
    pub roles: BTreeSet<Role>,
    /// The contexts that they apply to; if there are none, all except `system`. They are names, because two names may
    /// have the same number.
    pub contexts: BTreeSet<String>,
    /// The only processor, in all its versions, that [`Role::Process`] applies to.
    pub processor: Option<String>,
}

impl Grant {
    /// Returns the grant of everything.
    #[must_use]
    pub fn admin() -> Self {
        Self { roles: [Role::Admin].into(), ..Self::default() }
    }

    /// Returns whether it has the role in at least one context.
    #[must_use]
    pub fn has(&self, role: Role) -> bool {
        self.roles.iter().any(|&own| own == role || own == Role::Admin || (own, role) == (Role::Operate, Role::Observe))
    }

    /// Returns whether it has the role and is not limited to contexts, as requests about the whole cluster need.
    #[must_use]
    pub fn has_everywhere(&self, role: Role) -> bool {
        self.has(role) && self.contexts.is_empty()
    }

    /// Returns whether it has the role in a context. `system` has the audit trail and reports on all other contexts, so
    /// access to its events must be granted by name.
    #[must_use]
    pub fn has_in(&self, role: Role, context: &str) -> bool {
        let is_implied = context != "system" || matches!(role, Role::Observe | Role::Operate) || self.has(Role::Admin);
        self.has(role) && (self.contexts.contains(context) || (self.contexts.is_empty() && is_implied))
    }

    /// Returns whether [`Role::Process`] extends to a processor of this name.
    #[must_use]
    pub fn covers_processor(&self, name: &str) -> bool {
        self.processor.as_deref().is_none_or(|own| own == version::split(name).0)
    }

    /// Checks that a new token may have it.
    ///
    /// # Errors
    ///
    /// What is wrong with it.
    pub fn check(&self) -> Result<(), GrantError> {
        let unlimited = [Role::Admin, Role::Backup].into_iter().find(|role| self.roles.contains(role));
        match (unlimited, &self.processor) {
            _ if self.roles.is_empty() => return Err(GrantError::NoRole),
            _ if self.contexts.len() > TOKEN_CONTEXTS_MAX => return Err(GrantError::TooManyContexts),
            (Some(role), processor) if processor.is_some() || !self.contexts.is_empty() => {
                return Err(GrantError::Unlimited(role));
            }
            (_, Some(_)) if !self.has(Role::Process) => return Err(GrantError::ProcessorWithoutRole),
            (_, Some(name)) if version::split(name).0 != name => return Err(GrantError::Version),
            (_, Some(name)) => name::check(name).map_err(GrantError::Processor)?,
            (_, None) => {}
        }
        self.contexts.iter().try_for_each(|name| context::check_new(name).map_err(GrantError::Context))
    }
}

/// Why a token cannot have a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GrantError {
    /// It has no role.
    NoRole,
    /// It names too many contexts.
    TooManyContexts,
    /// It limits a role that applies to the whole cluster.
    Unlimited(Role),
    /// It names a processor without [`Role::Process`].
    ProcessorWithoutRole,
    /// It names one version of a processor.
    Version,
    /// The processor's name is invalid.
    Processor(name::Error),
    /// A context's name is invalid.
    Context(context::Error),
}

impl fmt::Display for GrantError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRole => f.write_str("a token needs at least one role"),
            Self::TooManyContexts => {
                write!(f, "a token may name at most {TOKEN_CONTEXTS_MAX} contexts (token_contexts_max)")
            }
            Self::Unlimited(role) => write!(f, "the role {} covers the whole log and cannot be limited", role.name()),
            Self::ProcessorWithoutRole => f.write_str("a token that names a processor needs the role process"),
            Self::Version => f.write_str("a token covers all versions of its processor: omit the version"),
            Self::Processor(error) => write!(f, "the name of the processor {error}"),
            Self::Context(error) => write!(f, "the name of a context {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(roles: &[Role], contexts: &[&str], processor: Option<&str>) -> Grant {
        let contexts = contexts.iter().map(|&name| name.into()).collect();
        Grant { roles: roles.iter().copied().collect(), contexts, processor: processor.map(Into::into) }
    }

    #[test]
    fn a_role_applies_to_the_named_contexts_or_to_all_but_system() {
        let reads = |grant: Grant| ["default", "orders", "system"].map(|context| grant.has_in(Role::Read, context));
        assert_eq!(reads(grant(&[Role::Read], &[], None)), [true, true, false]);
        assert_eq!(reads(grant(&[Role::Read], &["orders", "system"], None)), [false, true, true]);
        assert_eq!(reads(grant(&[Role::Append, Role::Operate], &[], None)), [false; 3]);
        assert_eq!(reads(Grant::admin()), [true; 3]);
    }

    #[test]
    fn a_named_processor_includes_its_versions() {
        let grant = grant(&[Role::Process], &[], Some("mail"));
        assert_eq!(["mail", "mail@2", "mailer"].map(|name| grant.covers_processor(name)), [true, true, false]);
    }

    #[test]
    fn a_grant_that_would_mislead_is_refused() {
        let many = (0..=TOKEN_CONTEXTS_MAX).map(|n| alloc::format!("c{n}")).collect();
        for (grant, error) in [
            (grant(&[], &[], None), GrantError::NoRole),
            (grant(&[Role::Backup], &["orders"], None), GrantError::Unlimited(Role::Backup)),
            (grant(&[Role::Admin], &[], Some("p")), GrantError::Unlimited(Role::Admin)),
            (grant(&[Role::Read], &[], Some("p")), GrantError::ProcessorWithoutRole),
            (grant(&[Role::Process], &[], Some("p@2")), GrantError::Version),
            (grant(&[Role::Read], &["1"], None), GrantError::Context(context::Error::Number)),
            (Grant { contexts: many, ..grant(&[Role::Read], &[], None) }, GrantError::TooManyContexts),
        ] {
            assert_eq!(grant.check(), Err(error));
        }
    }
}
