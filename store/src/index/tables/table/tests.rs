//! Tests of tables against sorted lists.

use std::sync::atomic::AtomicBool;

use proptest::prelude::*;

use super::*;
use crate::disk::{Disk, MemoryDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample(Columns);

impl Record for Sample {
    const COLUMNS: usize = 4;

    fn columns(&self) -> Columns {
        self.0
    }

    fn from_columns(columns: Columns) -> Self {
        Self(columns)
    }
}

/// Returns these records as a table in a file, after a few other bytes.
fn written(records: &[Sample]) -> Table<Sample> {
    let (disk, stopped): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), AtomicBool::new(false));
    let mut out = PageWriter::create(&*disk, &stopped, "index/table".into()).unwrap();
    out.put(b"before").unwrap();
    let mut table = TableWriter::new(&mut out);
    records.iter().for_each(|record| table.push(*record).unwrap());
    let extent = table.finish().unwrap();
    out.finish().unwrap();
    Table::open(&Arc::new(PageFile::open(disk, "index/table".into()).unwrap()), extent).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_table_equals_a_sorted_list(
        (seed, len, shifts) in (any::<u64>(), 0..4_000_u64, [0..=64_u32, 0..=64_u32, 0..=64_u32, 0..=64_u32]),
        searches in prop::collection::vec((any::<[prop::sample::Index; 2]>(), -1..=1_i64), 40),
        stride in 1..6_usize,
    ) {
        let random = |nth: u64, column: usize| {
            let number = xxhash_rust::xxh3::xxh3_64_with_seed(&nth.to_le_bytes(), seed ^ column as u64);
            number.checked_shr(shifts[column]).unwrap_or_default()
        };
        let mut records: Vec<_> = (0..len).map(|nth| Sample(std::array::from_fn(|at| random(nth, at)))).collect();
        records.sort_by_key(|record| record.0[0]);
        let dense = written(&records);
        let table = Table::<Sample>::with_stride(&dense.file, dense.extent, stride).unwrap();
        prop_assert_eq!(table.fences.kept.len(), dense.fences.kept.len().div_ceil(stride));
        prop_assert_eq!(table.len(), len);
        let mut all = Vec::new();
        table.records().try_for_each(|record| { all.push(record); Ok(()) }).unwrap();
        prop_assert_eq!(&all, &records);
        let mut list = table.list();
        for ([one, other], more) in searches.into_iter().filter(|_| !records.is_empty()) {
            let (one, other) = (one.index(records.len()), other.index(records.len()));
            prop_assert_eq!(list.get(one as u64).unwrap(), records[one]);
            let (low, high) = (one.min(other), one.max(other));
            let key = records[(one * 7 + other) % records.len()].0[0].saturating_add_signed(more);
            let expected = low + records[low..high].partition_point(|record| record.0[0] < key);
            prop_assert_eq!(list.lower_bound(low as u64, high as u64, key).unwrap(), expected as u64);
            let (mut part, len) = (table.part(low as u64, high as u64), (high - low) as u64);
            prop_assert_eq!(part.lower_bound(0, len, key).unwrap(), (expected - low) as u64);
        }
    }

    #[test]
    fn fences_are_found_however_their_keys_are_distributed(
        mut keys in prop::collection::vec(any::<u64>(), 0..200),
        shifts in prop_oneof![Just(1_u64), Just(64)],
    ) {
        keys.iter_mut().for_each(|key| *key >>= *key % shifts);
        keys.sort_unstable();
        let fences: Vec<_> = keys.iter().map(|key| Fence { nth: 0, key: *key }).collect();
        for key in keys.iter().flat_map(|key| [*key, key.wrapping_add(1)]).chain([0, u64::MAX]) {
            prop_assert_eq!(fences::before_key(&fences, key), keys.partition_point(|other| *other < key));
        }
    }

    #[test]
    fn a_search_near_the_ends_equals_one_of_all(from in 0..100_u64, len in 0..100_u64, first in 0..220_u64) {
        let expected = first.clamp(from, from + len);
        prop_assert_eq!(search(from, from + len, |nth| nth < first), expected);
    }
}

#[test]
fn a_block_that_contradicts_its_extent_is_damage() {
    let table = written(&(0..1_000).map(|nth| Sample([nth, nth << 40, 7, 0])).collect::<Vec<_>>());
    assert!(table.fences.kept.len() > 1);
    let extent = TableExtent { offset: table.extent.offset + 1, ..table.extent };
    let other = Table::<Sample>::open(&table.file, extent).unwrap();
    assert!(other.list().get(0).is_err());
    let extent = TableExtent { bytes: u64::MAX - 5, ..table.extent };
    assert!(Table::<Sample>::open(&table.file, extent).is_err());
}

#[test]
fn a_block_of_the_same_length_from_another_place_is_damage() {
    let mut table = written(&(0..20_000).map(|nth| Sample([nth, 0, 0, 0])).collect::<Vec<_>>());
    assert_eq!(table.fences.kept[1].nth, table.fences.kept[2].nth - table.fences.kept[1].nth);
    table.extent.offset += CONTENT_BYTES as u64;
    assert!(table.list().get(0).is_err() && table.list().lower_bound(0, 20_000, 5).is_err());
}

#[test]
fn p10_the_fences_of_a_large_file_take_a_hundredth_of_the_memory() {
    let pages = |mib: u64| (mib << 20) / PAGE_BYTES as u64;
    assert_eq!([512, 513].map(|mib| Fences::stride_for(pages(mib))), [1, 128]);
    // More fences than one read has.
    let record = |nth: u64| Sample([nth, nth.reverse_bits(), !nth.reverse_bits(), nth.reverse_bits()]);
    let dense = written(&(0..200_000).map(record).collect::<Vec<_>>());
    assert!(dense.fences.kept.len() > 1_024);
    for stride in [2, 128] {
        let table = Table::<Sample>::with_stride(&dense.file, dense.extent, stride).unwrap();
        assert_eq!(table.fences.kept.len(), dense.fences.kept.len().div_ceil(stride));
        for nth in (0..200_000).step_by(997) {
            assert_eq!(table.list().lower_bound(0, 200_000, nth).unwrap(), nth);
            assert_eq!(table.list().get(nth).unwrap(), record(nth));
        }
    }
}
