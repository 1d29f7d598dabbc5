//! Checks librdkafka's build. Its configure script leaves out what it finds no library for, and still succeeds.

use std::{env, fs, path::Path};

/// The macros of its `config.h`, each with its capability and the Debian package that it needs. The script looks for
/// the system's libcurl, although the one of `curl-sys` is linked.
const OPTIONAL: [(&str, &str, &str); 2] =
    [("WITH_OAUTHBEARER_OIDC", "OAuth", "libcurl4-openssl-dev"), ("WITH_ZLIB", "gzip", "zlib1g-dev")];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // A program may choose CMake, which leaves nothing out silently, or a librdkafka of its own.
    let Some(root) = env::var_os("DEP_RDKAFKA_ROOT") else { return };
    let Ok(config) = fs::read_to_string(Path::new(&root).join("config.h")) else { return };
    for (name, capability, package) in OPTIONAL {
        if !config.contains(&format!("#define {name} 1")) {
            println!(
                "cargo::warning=librdkafka was built without {capability}: install {package} or its equivalent, run \
                 `cargo clean -p rdkafka-sys` with this build's profile (--release for `cargo install`), and retry"
            );
        }
    }
}
