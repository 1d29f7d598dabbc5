//! Replaces the cluster's own CA in two steps, between which the clients get the new certificate.

use std::time::Duration;

use evener_api::internal::Answer;
use evener_core::access::AccessChange;
use tokio::time::{Instant, sleep};

use crate::{
    api::{RotateCa, RotatedCa},
    codes,
    engine::local::Engine,
    error::ApiError,
};

/// How long the members may take to fetch a CA that was just prepared.
const FETCH_WAIT: Duration = Duration::from_secs(4);

impl Answer<RotateCa> for Engine {
    async fn answer(&self, RotateCa { finish, dry_run, .. }: &RotateCa) -> Result<RotatedCa, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let refused = |why: &str, hint: &str| Err(ApiError::new(&codes::INVALID_CHANGE, why).hint(hint));
        let Some(files) = self.own_ca() else {
            return refused("this cluster has no CA of its own", "replace the files of --tls-ca; nodes reread them");
        };
        let _turn = files.turn().await;
        let (authority, is_secure, members) =
            self.cluster().with_state(|state, _| (state.access.authority, state.access.is_secure, state.members.len()));
        let Some((own, next)) = authority.filter(|_| is_secure).and_then(|it| Some((it.own()?, it.next()))) else {
            return refused("some members have no certificate", "secure them first");
        };
        let failed = |why| ApiError::new(&codes::CREDENTIALS, why).hint("see `evener doctor`, and repeat the command");
        let mut certificates = files.certificate(own).await.map_err(failed)?;
        let prepared = match next {
            Some(next) => files.certificate(next).await.ok(),
            None => None,
        };
        match (finish, next, prepared) {
            (true, Some(next), Some(prepared)) => {
                let begun = Instant::now();
                while files.holders(next).await * 2 <= members {
                    if begun.elapsed() > FETCH_WAIT {
                        let why = "no majority of the members has the new CA yet";
                        return refused(why, "start the members that are down, and repeat the command");
                    }
                    sleep(FETCH_WAIT / 10).await;
                }
                self.change_access(AccessChange::ActivateCa(next), *dry_run).await?;
                certificates = prepared;
            }
            (true, None, _) => {
                let why = "no rotation is prepared, so the CA was not replaced now";
                return refused(why, "unless you have finished one already, begin without --finish");
            }
            (true, Some(_), None) => {
                return refused("no member that answers has the new CA", "repeat the command without --finish");
            }
            (false, _, Some(prepared)) => certificates += &prepared,
            (false, _, None) if *dry_run => {}
            (false, _, None) => {
                let (next, prepared) = files.create_next().await.map_err(failed)?;
                self.change_access(AccessChange::PrepareCa(own, next), false).await?;
                certificates += &prepared;
            }
        }
        Ok(RotatedCa { certificates })
    }
}
