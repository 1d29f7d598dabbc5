//! Loops over items that each need another line of the processor's cache. One after the other, these loads would take
//! several times as long as the work on the items.

/// The prefetch distance in items: about the number of cache misses that a CPU can have outstanding.
pub(in crate::index) const AHEAD: usize = 16;

/// Returns the items, after it has passed each to `prefetch` a few items earlier.
#[inline]
pub(in crate::index) fn prefetched<T>(items: &[T], prefetch: impl Fn(&T)) -> impl Iterator<Item = &T> {
    let (first, later) = items.split_at(AHEAD.min(items.len()));
    first.iter().for_each(&prefetch);
    let mut later = later.iter();
    items.iter().inspect(move |_| later.next().map_or((), &prefetch))
}
