//! Binds a state to the handlers and hooks of a processor.

use std::sync::Arc;

use super::{Processor, StoreOf};
use crate::handler::{
    batch::BatchCall,
    function_runner::{BoundBatch, BoundHandler, Call},
    reset::{HookCall, Hooks},
};

impl<S: Clone + Send + Sync + 'static> Processor<S> {
    /// Sets the state that handlers take as `State<S>`; each call receives a clone. Call it after adding the
    /// handlers, hooks and components that take the state or a `Checkpoint`: later ones do not get it.
    pub fn with_state(self, state: S) -> Processor {
        let handlers = self.handlers.into_iter().map(|BoundHandler { names, call, loader, no_replay }| {
            let state = state.clone();
            let call: Call<()> = Arc::new(move |delivery, (), number| call(delivery, &state, number));
            BoundHandler { names, call, loader, no_replay }
        });
        let hook = |call: HookCall<S>| -> HookCall<()> {
            let state = state.clone();
            Arc::new(move |reset, ()| call(reset, &state))
        };
        let hooks = Hooks { before: self.hooks.before.map(hook), after: self.hooks.after.map(hook) };
        let batch = self.batch.map(|BoundBatch { names, call, no_replay }| {
            let state = state.clone();
            let call: BatchCall<()> = Arc::new(move |deliveries, ()| call(deliveries, &state));
            BoundBatch { names, call, no_replay }
        });
        let handlers = handlers.collect();
        let stores = self.stores.into_iter().map(|store| -> StoreOf<()> {
            let store = store(&state);
            Arc::new(move |()| store.clone())
        });
        let stores = stores.collect();
        Processor {
            handlers,
            stores,
            batch,
            definition: self.definition,
            options: self.options,
            hooks,
            components: self.components.into_iter().map(|component| component.with_state(state.clone())).collect(),
        }
    }
}
