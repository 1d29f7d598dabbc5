//! Whether a grant extends to a context or a processor.

use crate::{
    access::{Grant, Role},
    common::ContextId,
    events::context,
    processor::{Processor, version::split},
    state::State,
};

/// What a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// Whatever the caller may see: the answer is filtered.
    Anything,
    /// The whole cluster.
    Cluster,
    /// A context.
    Context(ContextId),
    /// A context by its name, which need not exist.
    ContextName(&'a str),
    /// A processor in all its versions, since a promotion changes which one the name stands for. It need not exist.
    Processor(&'a str),
}

impl State {
    /// Returns whether a grant has the role in the scope. A merged context includes every source that it ever had.
    #[must_use]
    pub fn permits(&self, grant: &Grant, role: Role, scope: Scope<'_>) -> bool {
        let permits = |context| self.permits(grant, role, Scope::Context(context));
        match scope {
            _ if !grant.has(role) => false,
            Scope::Anything => true,
            Scope::Cluster => grant.has_everywhere(role),
            Scope::Context(id) => match self.contexts.get(&id) {
                Some(known) => {
                    // A source that is deleted has left its stubs there, and has only a number.
                    grant.has_in(role, &known.name) && known.merges.iter().all(|source| permits(source.context))
                }
                None => grant.contexts.is_empty() || grant.contexts.iter().any(|name| context::of(name) == id),
            },
            Scope::ContextName(name) => grant.has_in(role, name) && permits(context::of(name)),
            Scope::Processor(name) => {
                (role != Role::Process || grant.covers_processor(name))
                    && self.all_versions(name).all(|version| permits(version.definition.context))
            }
        }
    }

    /// Returns every version of the processor of which `name` is one.
    pub fn all_versions<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s Processor> {
        self.versions(split(name).0).filter_map(|(_, id)| self.processors.get(&id))
    }
}
