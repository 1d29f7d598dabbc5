//! Declares `cfg(server)`, which the shared sources use and only `evener` sets.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(server)");
}
