//! Which filters are in memory. They are most of what a long log takes there, so they have a budget. The newest files
//! come first: they are the smallest, so the budget spares the most reads.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use super::{FilePart, file_name};
use crate::{error::Damage, index::Index};

/// The default budget: the filters of about a billion events.
pub const FILTER_BYTES_MAX: u64 = 2 << 30;

impl Index {
    /// Loads the filters that fit the budget, after it has freed the others. `added` is a file that is about to replace
    /// the parts for its entries.
    pub(in crate::index) fn fit_filters(&self, added: Option<&Arc<FilePart>>) -> io::Result<()> {
        let Some(files) = &self.0.files else { return Ok(()) };
        if self.0.rebuilds.is_some() {
            // The other files belong to the index that is repaired.
            return added.map_or(Ok(()), |file| file.load_filters());
        }
        let _one_at_a_time = self.0.fitting.lock();
        let mut all = self.written();
        if let Some(added) = added {
            all.retain(|file| !(added.contents.first..added.contents.next).contains(&file.contents.first));
            all.insert(all.partition_point(|file| file.contents.first < added.contents.first), added.clone());
        }
        let mut left = files.sizes.filter_bytes_max;
        let fits = |file: &&Arc<FilePart>| left.checked_sub(file.filter_bytes()).inspect(|rest| left = *rest).is_some();
        let (kept, freed): (Vec<_>, Vec<_>) = all.iter().rev().partition(fits);
        for file in freed {
            if !file.is_beyond_budget.swap(true, Relaxed) {
                let (name, bytes) = (file_name(file.contents.first, file.contents.next), file.filter_bytes());
                tracing::warn!(
                    file = name,
                    bytes,
                    "its filters exceed store.filter_bytes, so appends read this index file"
                );
            }
            file.unload_filters();
        }
        kept.into_iter().try_for_each(|file| {
            // As damage, a sector that cannot be read has the file built again.
            let name = || file_name(file.contents.first, file.contents.next);
            file.load_filters()
                .map_err(|error| Damage::new(name(), 0, format!("its filters cannot be read: {error}")))?;
            file.is_beyond_budget.store(false, Relaxed);
            Ok(())
        })
    }
}
