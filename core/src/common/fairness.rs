//! The division of a bounded resource, such as the places in a queue, among the tenants of a node.
//!
//! One tenant may use all of it, so that nothing lies idle. A reserve of the same size then still admits the tenants
//! that hold little, so that one cannot starve the others.

use alloc::collections::BTreeMap;

use crate::common::hash::xxh64;

/// A tenant that holds at most one part in this many of the limit may use the reserve.
const MODEST_PARTS: usize = 16;

/// On whose behalf work is done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tenant {
    /// The node itself, and the program that embeds it.
    #[default]
    Node,
    /// All clients without an access token.
    Anonymous,
    /// The holders of the access token whose name has this hash.
    Token(u64),
}

impl Tenant {
    /// Returns the tenant of a client whose access token has this name.
    #[must_use]
    pub fn of_client(token: Option<&str>) -> Self {
        token.map_or(Self::Anonymous, |name| Self::Token(xxh64(name.as_bytes(), 0)))
    }
}

/// What the tenants hold of one resource.
#[derive(Debug, Default)]
pub struct Usage {
    held: BTreeMap<Tenant, usize>,
    ordinary: usize,
    reserve: usize,
}

/// A part of a resource that a tenant holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "it has to be released"]
pub struct Grant {
    tenant: Tenant,
    amount: usize,
    is_of_reserve: bool,
}

impl Usage {
    /// Grants an amount of a resource with the limit `max`, if there is room for this tenant.
    pub fn admit(&mut self, tenant: Tenant, amount: usize, max: usize) -> Option<Grant> {
        if self.ordinary + amount <= max {
            return Some(self.force(tenant, amount));
        }
        let is_modest = self.held.get(&tenant).unwrap_or(&0) + amount <= max / MODEST_PARTS;
        (is_modest && self.reserve + amount <= max).then(|| self.hold(Grant { tenant, amount, is_of_reserve: true }))
    }

    /// Grants an amount beyond any limit, for work that is bounded elsewhere.
    pub fn force(&mut self, tenant: Tenant, amount: usize) -> Grant {
        self.hold(Grant { tenant, amount, is_of_reserve: false })
    }

    /// Takes a grant back.
    pub fn release(&mut self, Grant { tenant, amount, is_of_reserve }: Grant) {
        *(if is_of_reserve { &mut self.reserve } else { &mut self.ordinary }) -= amount;
        let held = self.held.entry(tenant).or_default();
        *held -= amount;
        if *held == 0 {
            self.held.remove(&tenant);
        }
    }

    /// Returns what all tenants hold.
    #[must_use]
    pub const fn total(&self) -> usize {
        self.ordinary + self.reserve
    }

    fn hold(&mut self, grant: Grant) -> Grant {
        *(if grant.is_of_reserve { &mut self.reserve } else { &mut self.ordinary }) += grant.amount;
        *self.held.entry(grant.tenant).or_default() += grant.amount;
        grant
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn p10_one_tenant_may_reach_the_limit_and_others_are_still_admitted() {
        let mut usage = Usage::default();
        let mut fill = |nth| core::iter::from_fn(|| usage.admit(Tenant::Token(nth), 1, 64)).collect::<Vec<_>>();
        let grants: Vec<_> = (0..20).map(&mut fill).collect();
        let counts: Vec<_> = grants.iter().map(Vec::len).collect();
        assert_eq!(counts, [&[64][..], &[4; 16], &[0; 3]].concat());
        assert_eq!(usage.total(), 128);
        grants.into_iter().flatten().for_each(|grant| usage.release(grant));
        assert_eq!((usage.total(), usage.held.len()), (0, 0));
    }
}
