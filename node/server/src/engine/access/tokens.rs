//! Lists, creates and revokes access tokens.

use std::time::Duration;

use evener_api::internal::Answer;
use evener_core::{
    access::{AccessChange, AccessToken, Grant, Sha256},
    command::{Command, Outcome, RefusalReason},
    common::{Timestamp, name},
};

use crate::{
    api::{CreateToken, ListTokens, NewToken, RevokeToken, SecretText, Token},
    codes,
    engine::local::Engine,
    error::ApiError,
    settings::Value,
    text::describe::time_text,
};

/// The longest lifetime of a secret that expires.
const LIFETIME_MAX: Duration = Duration::from_secs(36_500 * 86_400);

impl Answer<ListTokens> for Engine {
    async fn answer(&self, _: &ListTokens) -> Result<Vec<Token>, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let mut tokens: Vec<Token> = self.cluster().state().access.tokens.values().map(shown).collect();
        tokens.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(tokens)
    }
}

impl Answer<CreateToken> for Engine {
    async fn answer(&self, request: &CreateToken) -> Result<NewToken, ApiError> {
        let CreateToken { name, roles, contexts, processor, expires, rate, sha256, dry_run, .. } = request.clone();
        name::check(&name).map_err(|why| invalid(format!("the name of a token {why}")))?;
        let grant = Grant { roles: roles.into_iter().collect(), contexts: contexts.into_iter().collect(), processor };
        grant.check().map_err(|why| invalid(why.to_string()))?;
        if rate == Some(0) {
            return Err(invalid("the rate must be at least 1 request per second"));
        }
        let created = self.cluster().wall_time();
        let expires = expires.map(|lifetime| expiry(created, &lifetime)).transpose()?;
        let token = AccessToken { name, grant, rate, created, expires };
        let generated = SecretText::new_token();
        let hash = sha256.as_deref().map_or(Ok(generated.sha256()), parse_hash)?;
        self.change_access(AccessChange::CreateToken(hash, token.clone()), dry_run).await?;
        let stored = self.cluster().state().access.tokens.get(&hash).cloned();
        match stored.or_else(|| dry_run.then(|| token.clone())) {
            Some(stored) if (&stored.name, &stored.grant) == (&token.name, &token.grant) => {
                Ok(NewToken { secret: (sha256.is_none() && !dry_run).then_some(generated), token: shown(&stored) })
            }
            _ => Err(invalid("this secret belongs to another token, or to a revoked one")),
        }
    }
}

impl Answer<RevokeToken> for Engine {
    async fn answer(&self, RevokeToken { name, dry_run, .. }: &RevokeToken) -> Result<Token, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let is_meant = |(hash, token): (&Sha256, &AccessToken)| (token.name == *name).then(|| (*hash, shown(token)));
        let found = self.cluster().state().access.tokens.iter().find_map(is_meant);
        let (hash, token) =
            found.ok_or_else(|| ApiError::new(&codes::UNKNOWN_TOKEN, format!("there is no token {name}")))?;
        self.change_access(AccessChange::RevokeToken(hash), *dry_run).await?;
        Ok(token)
    }
}

impl Engine {
    /// Makes a change and waits until this node has applied it, or only checks it.
    pub(super) async fn change_access(&self, change: AccessChange, dry_run: bool) -> Result<(), ApiError> {
        let outcome = if dry_run {
            let checked = self.cluster().state().check_access(&change);
            checked.map_or_else(|why| Outcome::Refused(RefusalReason::Access(why)), |_| Outcome::Done)
        } else {
            crate::engine::change::propose(self, Command::Access(change)).await?
        };
        let Outcome::Refused(why) = outcome else { return Ok(()) };
        let error = ApiError::from(why);
        Err(if error.is(&codes::EXISTS) { error.hint("choose another name; see `evener token list`") } else { error })
    }
}

/// Returns the end of a lifetime such as `90d`.
pub(in crate::engine) fn expiry(now: Timestamp, lifetime: &str) -> Result<Timestamp, ApiError> {
    let parsed = Duration::parse(lifetime).ok().filter(|time| (Duration::from_secs(1)..=LIFETIME_MAX).contains(time));
    let wrong =
        || invalid(format!("`expires` is {lifetime:?}: it must be a time from 1s to 36500d, such as 12h or 90d"));
    parsed.map(|lifetime| now.after(lifetime)).ok_or_else(wrong)
}

fn parse_hash(hex: &str) -> Result<Sha256, ApiError> {
    let digits: Option<Vec<u32>> = hex.chars().map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| digits.len() == 64).ok_or_else(|| invalid("`sha256` must be 64 hex digits"))?;
    Ok(std::array::from_fn(|at| (digits[2 * at] * 16 + digits[2 * at + 1]) as u8))
}

fn shown(token: &AccessToken) -> Token {
    let AccessToken { name, grant: Grant { roles, contexts, processor }, rate, created, expires } = token.clone();
    let (roles, contexts) = (roles.iter().map(|role| role.name().to_owned()).collect(), Vec::from_iter(contexts));
    Token { name, roles, contexts, processor, rate, created: time_text(created), expires: expires.map(time_text) }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, message).hint("correct the request; the command's --help describes it")
}
