//! Lists where the roles of a caller apply, so that clients need not repeat the rules of access.

use evener_api::internal::Answer;
use evener_core::{
    access::{AccessToken, Grant, Role},
    state::{Scope, State},
};

use crate::{
    api::{CallerRoles, WhoAmI},
    engine::{
        applications,
        gateway::{context_of, permits},
        local::Engine,
    },
    error::ApiError,
};

/// Answers for a caller without a token. For one with a token, the gate replaces the reply.
impl Answer<WhoAmI> for Engine {
    async fn answer(&self, _: &WhoAmI) -> Result<CallerRoles, ApiError> {
        let reported = applications::reported(self).await.into_keys();
        Ok(roles_of(&self.cluster().state(), None, reported))
    }
}

/// Returns the roles of a token, or of a caller that needs none. `names` include the applications' processors.
pub(crate) fn roles_of(state: &State, token: Option<&AccessToken>, names: impl Iterator<Item = String>) -> CallerRoles {
    let grant = token.map_or_else(Grant::admin, |token| token.grant.clone());
    let name = |role: &Role| role.name().to_owned();
    let roles = |scope: Scope<'_>| -> Vec<String> {
        Role::ALL.iter().filter(|role| permits(state, &grant, **role, scope)).map(name).collect()
    };
    let entry = |name: &str, scope: Scope<'_>| {
        let is_visible = [Role::Observe, Role::Read].into_iter().any(|role| permits(state, &grant, role, scope));
        is_visible.then(|| (name.to_owned(), roles(scope)))
    };
    let contexts = state.listed_contexts().map(|(_, context)| &context.name);
    let processors = state.processors.values().map(|processor| state.address(processor));
    let processors = processors.chain(names.filter(|name| context_of(state, name).is_some()));
    CallerRoles {
        name: token.map(|token| token.name.clone()),
        roles: grant.roles.iter().map(name).collect(),
        cluster: roles(Scope::Cluster),
        contexts: contexts.filter_map(|name| entry(name, Scope::ContextName(name))).collect(),
        processors: processors.filter_map(|name| entry(&name, Scope::Processor(&name))).collect(),
    }
}
