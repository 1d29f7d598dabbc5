//! The links as Raft uses them.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use evener_core::common::NodeId;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use tokio_util::task::AbortOnDropHandle;

use super::Links;
use crate::{
    net::link::Link,
    raft::{Answers, Call, ConnectionClass, Peers},
};

impl Links {
    /// Returns the link to a member: see [`link`](Self::link). Raft soon drops a request that is not answered; the link
    /// is opened further, or no request would ever reach a distant peer.
    async fn link_for_raft(self: Arc<Self>, to: NodeId, class: ConnectionClass) -> io::Result<Link> {
        let (address, slot) =
            (self.address(to), self.slots.lock().get(&(to, class == ConnectionClass::Urgent)).cloned());
        let opened = slot.and_then(|slot| {
            let (at, link) = slot.0.try_lock().ok()?.link.clone()?;
            (Some(at) == address && !link.is_closed()).then_some(link)
        });
        match opened {
            Some(link) => Ok(link),
            None => {
                let opening = tokio::spawn(async move { self.link(to, class).await });
                opening.await.map_err(io::Error::other)?.map_err(io::Error::other)
            }
        }
    }
}

impl Peers for Links {
    fn request(
        self: Arc<Self>,
        to: NodeId,
        class: ConnectionClass,
        call: Call,
        body: Bytes,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        Box::pin(async move {
            let link = self.link_for_raft(to, class).await?;
            // Raft sets the deadline by dropping this future.
            link.call(call.kind(), body, Duration::from_secs(60)).await.map_err(io::Error::other)
        })
    }

    fn stream(
        self: Arc<Self>,
        to: NodeId,
        class: ConnectionClass,
        call: Call,
        mut questions: BoxStream<'static, Bytes>,
    ) -> Answers {
        Box::pin(async move {
            let link = self.link_for_raft(to, class).await?;
            let opened = link.open(call.kind(), Bytes::new()).await;
            let (mut sender, receiver) = opened.map_err(io::Error::other)?;
            // Send requests while answers arrive. Ends with either side: the end of the answers drops the receiver,
            // which stops the sender.
            let asking = tokio::spawn(async move {
                while let Some(question) = questions.next().await {
                    if sender.send(question).await.is_err() {
                        return;
                    }
                }
            });
            let asking = AbortOnDropHandle::new(asking);
            let answers = receiver.map(move |answer| {
                let _held = &asking;
                answer.map_err(io::Error::other)
            });
            Ok(answers.boxed())
        })
    }
}
