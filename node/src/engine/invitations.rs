//! Creates invitations.

use super::local::Engine;
use crate::{
    api::{Answer, Invitation, Invite},
    error::ApiError,
};

impl Answer<Invite> for Engine {
    async fn answer(&self, _: &Invite) -> Result<Invitation, ApiError> {
        Err(ApiError::not_yet("`cluster invite`"))
    }
}
