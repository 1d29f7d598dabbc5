//! Bit rot and misdirected or stale files on one node, at rest or while it runs.

use std::{sync::Arc, time::Duration};

use evener_cluster::Config;
use evener_store::{
    Disk,
    disk::{DiskImage, Op},
    format::chunk::{CHUNK_DIR, CHUNK_HEADER_BYTES, chunk_file},
};
use tokio::time::sleep;

use super::{
    FaultInjector,
    aftermath::{Aftermath, is_whole},
    voters::Voters,
};
use crate::{
    fault_kind::{FaultKind, Recovery},
    machine::{DataLoss, Machine},
    sim_cluster::{poll, until},
    sim_rng::SimRng,
};

/// The time within which a node syncs its watermark. Before that, a power cut would make damage near the end of the
/// log look like entries that were never written: a second fault in the same data.
const WATERMARK_WAIT: Duration = Duration::from_millis(1_500);

/// The files that are damaged: their directory, a part of their names, and their repair. Chunks are drawn twice as
/// often.
const TARGETS: [(&str, &str, Recovery); 4] = [
    (CHUNK_DIR, ".chunk", Recovery::ChunkRepair),
    (CHUNK_DIR, ".chunk", Recovery::ChunkRepair),
    ("index", ".index", Recovery::IndexRepair),
    ("", "checkpoint", Recovery::CheckpointRepair),
];

impl FaultInjector {
    pub(super) async fn damage(&mut self, kind: FaultKind, voters: &Voters) -> Option<Aftermath> {
        let machine = self.rng.pick(&voters.all());
        let earlier = machine.disk().image();
        if kind == FaultKind::StaleFile {
            self.pause(200, 2_000).await;
        }
        let (directory, name, repair) = self.rng.pick(&TARGETS);
        let file = machine.disk().corrupt(|image| corrupt(kind, image, &earlier, directory, name, &mut self.rng))?;
        self.cluster.trace.record(format_args!("{kind:?} in {file} of {}", machine.name));
        machine.set_data_loss(Some(DataLoss::Damage));
        let recovery = (!is_whole(&machine)).then_some(repair);
        // No virtual time has passed, so this is damage at rest.
        if self.rng.once_in(2) {
            machine.kill();
            self.pause(10, 1_000).await;
            self.cluster.start(&machine);
        }
        sleep(WATERMARK_WAIT).await;
        Some(Aftermath { machine, recovery })
    }

    pub(super) async fn lost_files(&mut self, voters: &Voters) -> Option<Aftermath> {
        let machine = self.rng.pick(&voters.all());
        let node = machine.process()?.cluster;
        let open = node.chunks().pop().filter(|it| it.hash.is_none() && Some(it.first) < node.status().durable)?;
        machine.kill();
        let disk = machine.disk();
        let checkpoints = disk.list("").ok()?.into_iter().filter(|file| file.contains("checkpoint"));
        disk.perform(checkpoints.map(|file| Op::Remove { file }).collect()).unwrap();
        disk.corrupt(|image| image.flip(&chunk_file(open.first), open.bytes / 2, 0));
        self.start_damaged(&machine).await;
        Some(Aftermath { machine, recovery: Some(Recovery::ChunkRepair) })
    }

    /// Starts a damaged node without addresses to join. It must repair itself at the first attempt.
    pub(super) async fn start_damaged(&self, machine: &Arc<Machine>) {
        let exits = machine.exits();
        machine.set_data_loss(Some(DataLoss::Damage));
        self.cluster.start_with(machine, Config { join: Vec::new(), ..self.cluster.config.clone() });
        until(|| machine.process().is_some() || machine.exits() > exits).await;
        if machine.exits() > exits {
            self.report("P8", format!("{} does not repair its log", machine.name));
        }
    }

    /// The first machine asks the second for a copy, and must not take over its damage.
    pub(super) async fn shared_rot(&mut self, voters: &Voters) -> Option<Aftermath> {
        let pair = [0, 1].map(|nth| self.cluster.machines[nth].clone());
        self.fill_chunks(&voters.all(), 2).await;
        // Otherwise they would repair it from their memory.
        for machine in &pair {
            self.pause(100, 300).await;
            machine.kill();
            self.cluster.start(machine);
            until(|| Voters::if_healthy(&self.cluster).is_some()).await;
        }
        let (nodes, disks) =
            ([pair[0].process()?.cluster, pair[1].process()?.cluster], pair.each_ref().map(|it| it.disk()));
        let chunk = nodes[0].chunks()[0];
        let (file, offsets) = (chunk_file(chunk.first), [CHUNK_HEADER_BYTES as u64, nodes[0].chunk_bytes() - 1]);
        let bytes_on = |nth: usize| offsets.map(|offset| disks[nth].read(&file, offset, 1).ok());
        let intact = bytes_on(0);
        for nth in 0..2 {
            pair[nth].set_data_loss(Some(DataLoss::Damage));
            disks[nth].corrupt(|image| image.flip(&file, offsets[nth], 0));
        }
        for nth in 0..2 {
            let repaired = poll(Duration::from_millis(1), || Some(bytes_on(nth)).filter(|it| it[nth] == intact[nth]));
            let (bytes, _) = tokio::join!(repaired, nodes[nth].verify_chunk_queued(Some(chunk.first), 0, chunk.last));
            if bytes != intact {
                self.report("P8", format!("{} has replaced intact bytes of {file} with damaged ones", pair[nth].name));
            }
        }
        pair[0].set_data_loss(None);
        Some(Aftermath { machine: pair[1].clone(), recovery: Some(Recovery::ChunkRepair) })
    }
}

/// Damages a file of `directory` that has `name` in its name, and returns it; `None` if none could be changed.
fn corrupt(
    kind: FaultKind,
    image: &mut DiskImage,
    earlier: &DiskImage,
    directory: &str,
    name: &str,
    rng: &mut SimRng,
) -> Option<String> {
    let path = |file| if directory.is_empty() { file } else { format!("{directory}/{file}") };
    let all: Vec<_> = image.list(directory).into_iter().map(path).collect();
    let mut files: Vec<_> = all.iter().filter(|file| file.contains(name)).cloned().collect();
    // The newest file has the most ways to go wrong.
    let newest = files.len().checked_sub(1)?;
    files.rotate_left(if rng.once_in(3) { newest } else { rng.between(0, newest as u64) as usize });
    files.into_iter().find(|file| match kind {
        FaultKind::StaleFile => image.revert(file, earlier),
        FaultKind::MisdirectedFile => image.misdirect(file, &rng.pick(&all)),
        _ => flip_bit(image, file, rng).is_some(),
    })
}

/// Flips a bit before the preallocated zeros at the end of a file.
fn flip_bit(image: &mut DiskImage, file: &str, rng: &mut SimRng) -> Option<()> {
    let bytes = image.read(file, 0, image.len(file)? as usize).ok()?;
    let last = bytes.iter().rposition(|byte| *byte != 0)?;
    image.flip(file, rng.between(0, last as u64), rng.between(0, 7) as u8);
    Some(())
}
