//! A cluster of one whole node, with its simulated disk and bucket.

use std::{sync::Arc, time::Duration};

use evener::{
    Node, Processor,
    node::Environment,
    settings::{Settings, Size},
};
use evener_cluster::sim_wire::{self, SimClock, SimNet};
use evener_store::{
    archive::MemoryBucket,
    disk::{DiskImage, MemoryDisk},
};
use tokio::runtime::Handle;

use super::Fallible;

pub(super) const CHUNK_BYTES: u64 = 64 << 10;

pub(super) struct Site {
    pub(super) node: Node,
    pub(super) disk: MemoryDisk,
    pub(super) bucket: Option<Arc<MemoryBucket>>,
}

impl Site {
    pub(super) async fn start(
        image: DiskImage,
        bucket: Option<Arc<MemoryBucket>>,
        processors: Vec<Processor>,
        clock: &SimClock,
        seed: u64,
    ) -> Fallible<Self> {
        let runtime = Handle::current();
        let disk = MemoryDisk::with(image, Arc::new(move |job| drop(runtime.spawn(async move { job() }))));
        let transport = Arc::new(SimNet::new(sim_wire::Settings::seeded(seed)).host("127.0.0.1"));
        let environment = Environment { disk: Arc::new(disk.clone()), transport, clock: Arc::new(clock.clone()), seed };
        let (name, chunk_bytes) = ("shop".into(), Some(Size(CHUNK_BYTES)));
        let settings = Settings { name, bootstrap: true, chunk_bytes, scrub_rate: Size(0), ..Settings::default() };
        let mut builder = Node::with(settings).with_environment(environment);
        if let Some(bucket) = bucket.clone() {
            builder = builder.object_storage(|_| Ok(bucket)).operating(|settings| {
                settings.archive = Some("s3://simulated/archive".into());
                settings.archive_local_bytes = Size(0);
                settings.archive_grace = Duration::from_secs(5);
            });
        }
        let node = processors.into_iter().fold(builder, evener::node::NodeBuilder::processor).start().await?;
        Ok(Self { node, disk, bucket })
    }

    /// Returns the names and bytes of all files and objects.
    pub(super) fn stored(&self) -> Vec<(String, Vec<u8>)> {
        let objects = self.bucket.iter().flat_map(|bucket| bucket.objects.lock().clone());
        let objects = objects.map(|(name, bytes)| (format!("the object {name}"), bytes.to_vec()));
        self.disk.image().files().into_iter().chain(objects).collect()
    }
}
