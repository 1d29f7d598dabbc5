//! The change of one replicated limit.

use evener_core::{
    command::{self, Preview},
    common::{FeatureLevel, LimitName, Limits},
};

use super::{Done, perform};
use crate::{api::Change, codes, engine::local::Engine, error::ApiError, settings::nearest};

/// Changes one limit.
pub(super) async fn set_limit(engine: &Engine, name: &str, value: u32, change: &Change) -> Result<Done, ApiError> {
    // This node may not have applied the last change of another limit yet.
    engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    let mut limits = engine.cluster().state().limits;
    let (limit, before, ..) = limits.rows().find(|(limit, ..)| limit.name() == name).ok_or_else(|| unknown(name))?;
    // A node that exceeds one of these gets no session, and without a majority the limit could not be raised again.
    if value < before && matches!(limit, LimitName::NameBytes | LimitName::Processors) {
        let why = format!("{name} is {before} and can only be raised: nodes that exceed it could not start any more");
        return Err(ApiError::new(&codes::INVALID_CHANGE, why));
    }
    limits.set(limit.number(), value);
    // Older members know only the command with all limits.
    let command = match engine.cluster().state().level >= FeatureLevel::SAFE_DEFAULTS {
        true => command::Change::SetLimit(limit.number(), value),
        false => command::Change::SetLimits(limits),
    };
    let done = perform(engine, command, None, Preview::default(), change).await?;
    let why = match change.dry_run {
        true => format!("{name} would change from {before} to {value}; nothing was changed"),
        false => format!("{name} is {value}"),
    };
    Ok(Done { why: Some(why), ..done })
}

fn unknown(name: &str) -> ApiError {
    let names = Limits::DEFAULT.rows().map(|(limit, ..)| limit.name().to_owned());
    let near = nearest(name, names).map(|near| format!("did you mean {near}? ")).unwrap_or_default();
    ApiError::new(&codes::INVALID_CHANGE, format!("there is no limit {name}"))
        .hint(format!("{near}`evener cluster limits` lists the limits"))
}
