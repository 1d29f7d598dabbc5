//! Carries out the changes of operators and the moves of the balancer.

use std::{sync::Arc, time::Duration};

use evener::integration::gateway::Instruction;
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{
    group::Group,
    registry::{Key, Processors},
};
use crate::proto::control::{
    EventProcessorReference, EventProcessorSegmentReference, platform_outbound_instruction::Request,
};

/// How long reports may take to show a change. An instance avoids a released segment for only 10 s.
const REPORT_WAIT: Duration = Duration::from_secs(8);
/// An instance stops reporting a segment just before it releases the claim in its database.
const RELEASE_WAIT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Processors {
    /// Carries out an instruction, and waits briefly until the reports show it.
    pub(crate) async fn instruct(&self, name: &str, instruction: Instruction) -> Result<(), String> {
        let found = self.named().into_iter().find(|(_, it)| it.name == name);
        let (key, _) = &found.ok_or("the application has moved to another node; try again")?;
        match instruction {
            Instruction::Pause | Instruction::Resume => {
                let runs = instruction == Instruction::Resume;
                let request = if runs { Request::StartEventProcessor } else { Request::PauseEventProcessor };
                self.send(key, |_| true, request(EventProcessorReference { processor_name: key.processor.clone() }))
                    .await?;
                self.until(key, |group| group.members.values().all(|it| it.is_running == runs)).await;
            }
            Instruction::Release(id) => {
                let owner = self.owner(key, id)?;
                self.send(key, |it| it == owner, Request::ReleaseSegment(segment(key, id))).await?;
                self.until(key, |group| group.owner(id) != Some(owner)).await;
            }
            Instruction::Split(id) => {
                self.reshape(key, id, Request::SplitEventProcessorSegment(segment(key, id))).await?
            }
            Instruction::Merge(id, sibling) => {
                let owner = self.owner(key, id)?;
                if self.owner(key, sibling) != Ok(owner) {
                    self.reserve(key, sibling, owner).await?;
                    if !self.until(key, |group| group.owner(sibling).is_none_or(|it| it == owner)).await {
                        return Err(format!("the owner of segment {sibling} has not released it; try again"));
                    }
                    sleep(RELEASE_WAIT).await;
                }
                self.reshape(key, id, Request::MergeEventProcessorSegment(segment(key, id))).await?;
            }
            Instruction::Forget => _ = self.groups.lock().remove(key),
            other => return Err(format!("the processors of Axon applications do not support {other:?}")),
        }
        Ok(())
    }

    /// Starts the moves that are due. A node that is not the host forgets its processors.
    pub(crate) fn balance(self: &Arc<Self>) {
        let mut groups = self.groups.lock();
        groups.retain(|_, _| self.hosting.since().is_some());
        for (key, group) in groups.iter_mut() {
            for (segment, target) in group.balance(Instant::now()) {
                let (all, key, to) = (self.clone(), key.clone(), &group.members[&target].client);
                tracing::info!(processor = ?key.processor, segment, ?to, "moving a segment of an application");
                tokio::spawn(async move {
                    if let Err(why) = all.reserve(&key, segment, target).await {
                        tracing::warn!(processor = ?key.processor, segment, ?why, "failed to move a segment");
                    }
                });
            }
        }
    }

    /// Has all instances except one release and avoid a segment, its owner last.
    async fn reserve(&self, key: &Key, id: u32, target: Uuid) -> Result<(), String> {
        let (owner, release) = (self.owner(key, id).ok(), Request::ReleaseSegment(segment(key, id)));
        self.send(key, |it| it != target && Some(it) != owner, release.clone()).await?;
        self.send(key, |it| it != target && Some(it) == owner, release).await
    }

    async fn reshape(&self, key: &Key, id: u32, request: Request) -> Result<(), String> {
        let owner = self.owner(key, id)?;
        let mask = self.groups.lock().get(key).and_then(|group| group.mask(id));
        self.send(key, |it| it == owner, request).await?;
        self.until(key, |group| group.mask(id) != mask).await;
        Ok(())
    }

    fn owner(&self, key: &Key, id: u32) -> Result<Uuid, String> {
        let owner = self.groups.lock().get(key).and_then(|group| group.owner(id));
        owner.ok_or_else(|| format!("no instance has claimed segment {id} at the moment; try again"))
    }

    /// Sends a request to some instances of a processor, and keeps the balancer from interfering.
    async fn send(&self, key: &Key, is_meant: impl Fn(Uuid) -> bool, request: Request) -> Result<(), String> {
        let members = self.groups.lock().get_mut(key).map_or_else(Vec::new, |group| {
            group.postpone_balancing(Instant::now() + REPORT_WAIT);
            group.members.keys().copied().filter(|id| is_meant(*id)).collect()
        });
        let instances: Vec<_> = members.iter().filter_map(|id| self.instances.lock().get(id).cloned()).collect();
        join_all(instances.iter().map(|it| it.instruct(request.clone()))).await.into_iter().collect()
    }

    /// Returns whether the reports meet a condition in time.
    async fn until(&self, key: &Key, holds: impl Fn(&Group) -> bool) -> bool {
        reported(|| self.groups.lock().get(key).is_none_or(&holds).then_some(())).await.is_some()
    }
}

/// Waits until `find` has a result, for as long as reports may take.
pub(super) async fn reported<T>(find: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + REPORT_WAIT;
    loop {
        let found = find();
        if found.is_some() || Instant::now() >= deadline {
            return found;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn segment(key: &Key, id: u32) -> EventProcessorSegmentReference {
    EventProcessorSegmentReference { processor_name: key.processor.clone(), segment_identifier: id.cast_signed() }
}
