//! The open subscription queries. Each is known to every handler of its query, since any of them may emit updates.

use std::{collections::HashMap, sync::Arc};

use evener::ContextId;
use parking_lot::Mutex;
use prost::Message;

use super::{
    gather::{QueryHandler, Router, about_subscription},
    mailbox::Mailbox,
};
use crate::proto::query::{
    QueryProviderInbound, QuerySubscription, SubscriptionQuery, SubscriptionQueryResponse,
    subscription_query_request::Request as Subscribing,
};

type Updates = Arc<Mailbox<SubscriptionQueryResponse>>;
type Key = (ContextId, String);

/// See the [module](self).
pub(super) struct Subscriptions {
    pub router: Arc<Router>,
    /// Also locked while a handler subscribes or unsubscribes, so that it is told of each query exactly once.
    open: Mutex<HashMap<Key, (SubscriptionQuery, Updates)>>,
}

/// An open subscription query. Dropping this closes it.
pub(super) struct Registration {
    pub updates: Updates,
    all: Arc<Subscriptions>,
    key: Key,
}

impl Subscriptions {
    pub(super) fn new(router: Router) -> Self {
        Self { router: Arc::new(router), open: Mutex::default() }
    }

    /// Opens a subscription query, unless its id is in use.
    pub(super) fn open(self: &Arc<Self>, context: ContextId, query: &SubscriptionQuery) -> Option<Registration> {
        let (mut open, key) = (self.open.lock(), (context, query.subscription_identifier.clone()));
        if open.contains_key(&key) {
            return None;
        }
        self.router.handlers.of(context, name_of(query)).iter().for_each(|handler| handler.notify(subscribe(query)));
        let updates = self.router.admission.mailbox();
        open.insert(key.clone(), (query.clone(), updates.clone()));
        Some(Registration { updates, all: self.clone(), key })
    }

    /// Subscribes a handler. A client does so once for each result type of a query.
    pub(super) fn add_handler(&self, context: ContextId, handler: &QueryHandler, to: QuerySubscription) {
        let open = self.open.lock();
        if handler.load_factor(&to.query).is_none() {
            named(&open, context, &to.query).for_each(|query| handler.notify(subscribe(query)));
            handler.subscribe(to.query, 1, to.client_id, to.component_name);
            self.router.handlers.subscribed.notify_waiters();
        }
    }

    /// Unsubscribes a handler from all result types: the Java connector names only one, when its last handler goes.
    pub(super) fn remove_handler(&self, context: ContextId, handler: &QueryHandler, name: &str) {
        let open = self.open.lock();
        if handler.load_factor(name).is_some() {
            handler.unsubscribe(name);
            named(&open, context, name).for_each(|query| handler.notify(unsubscribe(query)));
        }
    }

    /// Passes on an update, or the end of the updates.
    pub(super) fn relay(&self, context: ContextId, handler: &QueryHandler, update: SubscriptionQueryResponse) {
        let (key, bytes) = ((context, update.subscription_identifier.clone()), update.encoded_len());
        // A handler that is shutting down must not end a query that other instances still serve.
        if let Some((query, updates)) = self.open.lock().get(&key)
            && handler.load_factor(name_of(query)).is_some()
        {
            updates.push(update, bytes);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut open = self.all.open.lock();
        if let Some((query, _)) = open.remove(&self.key) {
            let handlers = self.all.router.handlers.of(self.key.0, name_of(&query));
            handlers.iter().for_each(|handler| handler.notify(unsubscribe(&query)));
        }
    }
}

pub(super) fn name_of(query: &SubscriptionQuery) -> &str {
    query.query_request.as_ref().map_or("", |request| &request.query)
}

fn named<'a>(
    open: &'a HashMap<Key, (SubscriptionQuery, Updates)>,
    context: ContextId,
    name: &'a str,
) -> impl Iterator<Item = &'a SubscriptionQuery> {
    open.iter().filter(move |(key, (query, _))| key.0 == context && name_of(query) == name).map(|(_, (query, _))| query)
}

fn subscribe(query: &SubscriptionQuery) -> QueryProviderInbound {
    about_subscription(Subscribing::Subscribe(query.clone()))
}

fn unsubscribe(query: &SubscriptionQuery) -> QueryProviderInbound {
    let subscription_identifier = query.subscription_identifier.clone();
    about_subscription(Subscribing::Unsubscribe(SubscriptionQuery { subscription_identifier, ..Default::default() }))
}
