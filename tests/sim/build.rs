//! Passes the level of optimization to the program. `debug_assertions` does not show it: the profile `sim` has both.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=OPT_LEVEL={}", std::env::var("OPT_LEVEL").expect("cargo sets it"));
}
