//! Suggestions for misspelled words.

/// Returns the known word that is most similar to `word`, if any is.
#[must_use]
pub fn nearest(word: &str, known: impl Iterator<Item = String>) -> Option<String> {
    let scored = known.enumerate().map(|(nth, candidate)| (strsim::jaro_winkler(word, &candidate), nth, candidate));
    // The first one of several equally similar words, so that additions to the list change no suggestion.
    let best = scored.max_by(|a, b| a.0.total_cmp(&b.0).then(b.1.cmp(&a.1)))?;
    (best.0 > 0.75).then_some(best.2)
}
