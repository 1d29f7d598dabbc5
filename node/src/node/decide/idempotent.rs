//! Decisions with an idempotency key.

use evener_core::events::{append::Appended, context};

use super::{OfStream, OfTags, decide_on};
use crate::{
    aggregate::{Aggregate, Decide, Decision, DecisionError},
    api::FindDecision,
    node::{ContextHandle, DEFAULT, Node},
};

/// Makes a decision once, however often its request is repeated: see [`Node::idempotent`].
#[derive(Clone)]
#[must_use]
pub struct Idempotent {
    context: ContextHandle,
    key: String,
    fingerprint: Option<String>,
}

impl Node {
    /// Gives a decision an idempotency key: `node.idempotent(key).fingerprint(body).decide(…)`.
    ///
    /// If the context has a decision with this key, its result is returned as `repeated`, and the function is not
    /// called. Of concurrent decisions one is stored, and all return its result. A refusal is not remembered.
    pub fn idempotent(&self, key: impl Into<String>) -> Idempotent {
        self.context(DEFAULT).idempotent(key)
    }
}

impl ContextHandle {
    /// Gives a decision an idempotency key as [`Node::idempotent`] does.
    pub fn idempotent(&self, key: impl Into<String>) -> Idempotent {
        Idempotent { context: self.clone(), key: key.into(), fingerprint: None }
    }
}

impl Idempotent {
    /// Adds any text that stands for the request's content, such as its body or a hash of it. If the key was used with
    /// another fingerprint, the decision fails with `EV0211` instead of returning the other request's result.
    ///
    /// Every key needs one. If the key alone determines the content, pass the key again.
    pub fn fingerprint(self, fingerprint: impl Into<String>) -> Self {
        Self { fingerprint: Some(fingerprint.into()), ..self }
    }

    /// Decides as [`Node::decide`] does.
    ///
    /// # Errors
    /// Those of [`Node::decide`], `EV0211` if the key was used for another decision, and `EV0114` without a
    /// [fingerprint](Self::fingerprint).
    pub async fn decide<A: Aggregate, D: Decision>(
        self,
        stream: impl Into<String>,
        decide: impl Fn(&A) -> D,
    ) -> Result<Appended, DecisionError<D::Refusal>> {
        let stream = stream.into();
        let (key, model) = (self.on([stream.clone()]), OfStream::new(context::of(&self.context.name), stream));
        decide_on(&self.context, model, Some(&key), |model| decide(model.state())).await
    }

    /// Decides as [`Node::decide_by_tags`] does.
    ///
    /// # Errors
    /// Those of [`Node::decide_by_tags`], `EV0211` if the key was used for another decision, and `EV0114` without a
    /// [fingerprint](Self::fingerprint).
    pub async fn decide_by_tags<F: Decide<Shape, N>, Shape, const N: usize>(
        self,
        tags: [impl Into<String>; N],
        decide: F,
    ) -> Result<Appended, DecisionError<<F::Decision as Decision>::Refusal>> {
        let tags = tags.map(Into::into);
        let (key, model) = (self.on(tags.clone()), OfTags::<F::States, N>::new(context::of(&self.context.name), tags));
        decide_on(&self.context, model, Some(&key), |model| decide.decide(model.states())).await
    }

    fn on<const N: usize>(&self, names: [String; N]) -> FindDecision {
        FindDecision {
            context: Some(self.context.name.clone()),
            key: self.key.clone(),
            on: Some(names.into()),
            fingerprint: self.fingerprint.clone(),
        }
    }
}
