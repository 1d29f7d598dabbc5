//! Groups rows with the same reason, so that each reason is shown once.

use super::output::count;

/// Groups segments by key, in order of first appearance.
pub(super) fn folded<K: PartialEq>(rows: impl IntoIterator<Item = (K, u32)>) -> Vec<(K, Vec<u32>)> {
    let mut groups: Vec<(K, Vec<u32>)> = Vec::new();
    for (key, segment) in rows {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, segments)) => segments.push(segment),
            None => groups.push((key, vec![segment])),
        }
    }
    groups
}

/// Formats segments: `segment 3`, `16 segments: 0-15`.
pub(super) fn segments(ids: &[u32]) -> String {
    match ids {
        [id] => format!("segment {id}"),
        _ => format!("{} segments: {}", count(ids.len() as u64), ranges(ids)),
    }
}

/// Formats ascending numbers as ranges: `0-3, 7`.
pub(super) fn ranges(ids: &[u32]) -> String {
    let run = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    ids.chunk_by(|id, next| id.checked_add(1) == Some(*next)).map(run).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_reasons_are_grouped() {
        let rows = (0..16).map(|id| (if id == 7 { "other" } else { "same" }, id));
        let shown: Vec<String> = folded(rows).iter().map(|(key, ids)| format!("{}: {key}", segments(ids))).collect();
        assert_eq!(shown, ["15 segments: 0-6, 8-15: same", "segment 7: other"]);
        assert_eq!(ranges(&[0, 2, 3, u32::MAX]), "0, 2-3, 4294967295");
    }
}
