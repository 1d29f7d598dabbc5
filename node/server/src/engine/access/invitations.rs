//! Creates invitations, and audits their use.

use evener_api::internal::Answer;
use evener_core::{
    access::{AccessChange, AccessRefusal, Authority},
    command::RefusalReason,
};

use super::tokens::expiry;
use crate::{
    api::{Invitation, Invite},
    engine::local::Engine,
    error::ApiError,
    security::{Audit, InvitationSecret},
    text::describe::time_text,
};

impl Answer<Invite> for Engine {
    async fn answer(&self, Invite { expires, dry_run, .. }: &Invite) -> Result<Invitation, ApiError> {
        let expires = expiry(self.cluster().log_time(), expires.as_deref().unwrap_or("1h"))?;
        let Some(ca) = self.cluster().state().access.authority.and_then(Authority::own) else {
            return Err(RefusalReason::Access(AccessRefusal::NoOwnAuthority).into());
        };
        let secret = InvitationSecret::new(ca);
        self.change_access(AccessChange::Invite(secret.id(), expires), *dry_run).await?;
        Ok(Invitation { secret: (!dry_run).then(|| secret.line()), expires: time_text(expires) })
    }
}

impl Audit for Engine {
    async fn record(&self, kind: &str, data: serde_json::Value) {
        self.audit(kind, data).await;
    }
}
