//! Bit rot and misdirected or stale files on one node, at rest or while it runs.

use std::time::Duration;

use evener_store::{chunk::CHUNK_DIR, disk::DiskImage};
use tokio::time::sleep;

use super::{
    FaultInjector,
    aftermath::{Aftermath, is_whole},
    voters::Voters,
};
use crate::{
    fault_kind::{FaultKind, Recovery},
    machine::DataLoss,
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
