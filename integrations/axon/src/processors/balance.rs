//! Plans the fewest moves that spread the segments of a processor evenly over its instances.

/// The share of one running instance.
pub(super) struct Share<I> {
    pub instance: I,
    pub segments: Vec<u32>,
    /// How many more segments it can claim.
    pub spare: usize,
}

/// Returns the segments to move, each with its next owner.
pub(super) fn plan<I: Copy>(mut shares: Vec<Share<I>>) -> Vec<(u32, I)> {
    let next_move = || {
        shares.sort_by_key(|it| it.segments.len());
        let (fullest, others) = shares.split_last_mut()?;
        let target = others.iter_mut().find(|it| it.spare > 0 && it.segments.len() + 1 < fullest.segments.len())?;
        let segment = fullest.segments.pop()?;
        target.segments.push(segment);
        target.spare -= 1;
        Some((segment, target.instance))
    };
    std::iter::from_fn(next_move).collect()
}
