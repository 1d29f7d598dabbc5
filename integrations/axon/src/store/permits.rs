//! The flow control of `ListEvents`: each event takes one of the permits that the client grants.

use evener::{Criteria, event::Stored};
use futures::{StreamExt, TryStreamExt, stream};
use tonic::{Status, Streaming};

use super::log::{Log, position};
use crate::{proto::event::GetEventsRequest, service::Items};

/// Returns the events from the token of the first request on, until the client closes its side.
pub(super) fn follow(log: Log, requests: Streaming<GetEventsRequest>) -> Items<Stored> {
    stream::once(begin(log, requests)).try_flatten().boxed()
}

async fn begin(log: Log, mut requests: Streaming<GetEventsRequest>) -> Result<Items<Stored>, Status> {
    let Some(first) = requests.message().await? else { return Ok(stream::empty().boxed()) };
    let events = log.follow(position(first.tracking_token), Criteria::ANY).await?;
    Ok(stream::try_unfold(Flow { requests, events, permits: first.number_of_permits.max(0) }, Flow::next).boxed())
}

struct Flow {
    requests: Streaming<GetEventsRequest>,
    events: Items<Stored>,
    permits: i64,
}

impl Flow {
    async fn next(mut self) -> Result<Option<(Stored, Self)>, Status> {
        loop {
            tokio::select! {
                biased;
                request = self.requests.message() => {
                    let Some(request) = request? else { return Ok(None) };
                    self.permits = self.permits.saturating_add(request.number_of_permits.max(0));
                }
                event = self.events.try_next(), if self.permits > 0 => {
                    self.permits -= 1;
                    return Ok(event?.map(|event| (event, self)));
                }
            }
        }
    }
}
