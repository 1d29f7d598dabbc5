//! The Markdown documents of the repository, as input for tests. Their Rust programs are doctests of this module.

use std::{
    fs,
    path::{Path, PathBuf},
};

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
mod readme {}

#[cfg(doctest)]
#[doc = include_str!("../../docs/learn/production.md")]
mod production_guide {}

#[cfg(doctest)]
#[doc = include_str!("../../docs/build/rust.md")]
mod rust_guide {}

#[cfg(doctest)]
#[doc = include_str!("../../docs/build/timers.md")]
mod timers_guide {}

#[cfg(doctest)]
#[doc = include_str!("../../docs/build/process-managers.md")]
mod process_managers_guide {}

#[cfg(all(doctest, feature = "otlp"))]
#[doc = include_str!("../../docs/operate/tracing.md")]
mod tracing_guide {}

#[cfg(all(doctest, feature = "mongodb"))]
#[doc = include_str!("../../docs/integrate/mongodb.md")]
mod mongodb_guide {}

/// A fenced code block.
#[derive(Clone, Debug)]
pub struct Block {
    /// The nearest heading above it.
    pub heading: String,
    /// The text after its opening fence.
    pub language: String,
    /// Its lines.
    pub text: String,
}

/// Returns the root of the repository.
#[must_use]
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the repository").into()
}

/// Returns the paths of all Markdown files, relative to the root, except for those of builds and installed packages.
#[must_use]
pub fn documents() -> Vec<String> {
    let (mut found, mut folders) = (Vec::new(), vec![root()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let (path, kind) = (entry.path(), entry.file_type().unwrap());
            let foreign = [".git", "target", "node_modules", "site-packages"].iter().any(|name| path.ends_with(name));
            if kind.is_dir() && !foreign && !path.join("CACHEDIR.TAG").exists() {
                folders.push(path);
            } else if kind.is_file() && path.extension().is_some_and(|extension| extension == "md") {
                found.push(path.strip_prefix(root()).unwrap().display().to_string());
            }
        }
    }
    found.sort();
    found
}

/// Reads a file by its path from the root.
#[must_use]
pub fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Returns the text of a document without its code blocks.
#[must_use]
pub fn prose(text: &str) -> String {
    text.split("\n```").step_by(2).collect()
}

/// Returns the code blocks of a file.
#[must_use]
pub fn blocks(file: &str) -> Vec<Block> {
    let document = read(file);
    let (mut parts, mut heading, mut found) = (document.split("\n```"), "", Vec::new());
    while let (Some(prose), Some(code)) = (parts.next(), parts.next()) {
        heading = prose.lines().rfind(|line| line.starts_with('#')).unwrap_or(heading).trim_start_matches(['#', ' ']);
        let (language, text) = code.split_once('\n').unwrap_or((code, ""));
        found.push(Block { heading: heading.into(), language: language.into(), text: text.into() });
    }
    found
}
