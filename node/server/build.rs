//! Finds the commit that this crate is built from, for `evener::VERSION`.

use std::{env, fs, process::Command};

/// The length of an abbreviated commit hash.
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed=EVENER_COMMIT");
    let given = env::var("EVENER_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(of_package).or_else(of_checkout).map_or_else(String::new, |commit| {
        if !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            println!("cargo::error=EVENER_COMMIT is {commit:?}; set it to the output of `git rev-parse HEAD`");
        }
        format!("+{commit:.COMMIT_DIGITS$}")
    });
    println!("cargo::rustc-env=EVENER_VERSION_SUFFIX={suffix}");
}

/// Returns the commit that `cargo package` has recorded.
fn of_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(info.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

/// Returns the commit of Evener's own repository, but not that of a repository into which the sources were copied.
fn of_checkout() -> Option<String> {
    // Each commit would rebuild the tests and the simulator. Cargo's own checkout of a git URL gets no commits.
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some() && fs::metadata("../../.cargo-ok").is_err() {
        return None;
    }
    git(&["--show-prefix"]).filter(|prefix| prefix == "node/server/")?;
    for file in ["HEAD", "logs/HEAD"] {
        // Cargo would take a missing file for a change in every build.
        if let Some(path) = git(&["--git-path", file]).filter(|path| fs::metadata(path).is_ok()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
