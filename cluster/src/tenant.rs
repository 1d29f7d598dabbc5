//! The tenant for which a task works, and its shares of bounded resources: see [`evener_core::common::fairness`].

use std::sync::Arc;

use evener_core::common::fairness::{Grant, Tenant, Usage};
use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static TENANT: Tenant;
}

/// Makes the proposals and searches of `work` count for this tenant instead of the node.
pub fn work_for<F: Future>(tenant: Tenant, work: F) -> TaskLocalFuture<Tenant, F> {
    TENANT.scope(tenant, work)
}

/// Like [`work_for`], for work that does not wait.
pub(crate) fn do_for<T>(tenant: Tenant, work: impl FnOnce() -> T) -> T {
    TENANT.sync_scope(tenant, work)
}

/// Returns the tenant for which this task works.
pub(crate) fn current() -> Tenant {
    TENANT.try_with(|tenant| *tenant).unwrap_or_default()
}

/// A bounded resource that the tenants share. Clones are the same resource.
#[derive(Clone, Debug, Default)]
pub struct Pool(Arc<Mutex<Usage>>);

/// A part of a [`Pool`], which is released on drop.
#[derive(Debug, Default)]
pub struct PoolPermit(Pool, Grant);

impl Pool {
    /// Reserves an amount, if the limit `max` leaves room for this tenant.
    #[must_use]
    pub fn admit(&self, tenant: Tenant, amount: usize, max: usize) -> Option<PoolPermit> {
        let grant = self.0.lock().admit(tenant, amount, max)?;
        Some(PoolPermit(self.clone(), grant))
    }

    /// Reserves one unit beyond any limit.
    pub(crate) fn force(&self, tenant: Tenant) -> PoolPermit {
        PoolPermit(self.clone(), self.0.lock().force(tenant, 1))
    }

    /// Returns what all tenants have reserved.
    pub(crate) fn total(&self) -> usize {
        self.0.lock().total()
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        self.0.0.lock().release(self.1);
    }
}
