//! The lists of streams and types.

use std::collections::BTreeMap;

use super::*;
use crate::rebuild::derived;

/// Returns all pages, and builds the catalogs that they need.
fn listed(index: &Index, mut listing: Listing) -> Vec<(String, u64)> {
    let mut all = Vec::new();
    loop {
        let Some(page) = index.list(&listing).unwrap() else {
            index.build_catalogs().unwrap();
            continue;
        };
        assert!(page.len() <= listing.limit);
        let is_last = page.len() < listing.limit;
        listing.after = page.last().map(|(name, _)| name.clone());
        all.extend(page);
        if is_last {
            return all;
        }
    }
}

#[test]
fn names_are_listed_on_a_large_disk_with_a_small_share_free() {
    let (log, disk) = (one_by_one(27, |_| vec![]), MemoryDisk::new());
    disk.set_capacity(Some(10 << 40));
    disk.set_used_by_others((10 << 40) - (5 << 30));
    let listing =
        Listing { context: ContextId::DEFAULT, listed: Listed::Types, prefix: String::new(), after: None, limit: 9 };
    let index = open_small(Arc::new(disk), CLUSTER, &log.journal()).unwrap();
    assert_eq!(listed(&index, listing).len(), 1);
}

proptest! {
    #[test]
    fn the_lists_equal_a_naive_count_whatever_happens_to_the_catalogs(
        entries in samples::entries(),
        (context, limit, prefix_of, prefix_bytes) in (0..2_u32, 1..4_usize, 0..9_usize, 0..3_usize),
        (is_of_streams, start) in (any::<bool>(), prop_oneof![Just(0), 0..20_usize]),
    ) {
        let (log, mut expected) = (Log::new(entries), BTreeMap::<String, u64>::new());
        let start = start.min(log.history[context as usize].len());
        for logged in &log.history[context as usize][start..] {
            let name = if is_of_streams { logged.event.stream.clone() } else { Some(logged.event.kind.clone()) };
            name.into_iter().for_each(|name| *expected.entry(name).or_default() += 1);
        }
        let prefix: String = expected.keys().nth(prefix_of).iter().flat_map(|it| it.chars()).take(prefix_bytes).collect();
        let expected = expected.into_iter().filter(|(name, _)| name.starts_with(&prefix));
        let expected: Vec<_> = expected.map(|(name, count)| (name, count - u64::from(is_of_streams))).collect();
        let kind = if is_of_streams { Listed::Streams } else { Listed::Types };
        let listing = Listing { context: ContextId(context), listed: kind, prefix, after: None, limit };

        let (index, disk, _) = in_files(&log);
        for index in [&index, &log.index()] {
            index.set_starts([(ContextId(context), Position(start as u64))].into());
            prop_assert!(index.list(&listing).unwrap().is_some(), "catalogs are written with their files");
            prop_assert_eq!(&listed(index, listing.clone()), &expected);
        }
        let catalogs = derived::catalogs(&*disk).unwrap();
        prop_assert_eq!(catalogs.len(), derived::index_files(&*disk).unwrap().len());
        let harm = |(nth, file)| match nth % 2 {
            0 => Op::Remove { file },
            _ => Op::Write { file, offset: 40, bytes: vec![0xAA; 4].into() },
        };
        disk.perform(catalogs.into_iter().enumerate().map(harm).collect()).unwrap();
        prop_assert_eq!(&listed(&index, listing), &expected);
    }
}
