//! What the usual commands compile, according to cargo's own plans.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    process::Command,
};

use evener_tests::manual::read;
use serde_json::Value;

use crate::top;

/// Each executable takes seconds to link, after every change to a library.
const EXECUTABLES_MAX: usize = 35;
const INTEGRATIONS: [&str; 5] = ["axon", "brokers", "mongodb", "otlp", "s3"];

/// Returns the units of a command: its calls of the compiler and of build scripts.
fn units(command: &str) -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(command.split_whitespace()).args(["--locked", "--unit-graph", "-Zunstable-options"]);
    // `cargo tree` is stable, but does not distinguish the builds for macros from the others.
    let output = cargo.env("RUSTC_BOOTSTRAP", "1").current_dir(top()).output().unwrap();
    assert!(output.status.success(), "cargo {command}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_value(serde_json::from_slice::<Value>(&output.stdout).unwrap()["units"].take()).unwrap()
}

/// Returns a hash of all that makes cargo compile a unit separately.
fn identity(units: &[Value], index: usize, known: &mut BTreeMap<usize, u64>) -> u64 {
    if let Some(identity) = known.get(&index) {
        return *identity;
    }
    let (unit, mut hasher) = (&units[index], DefaultHasher::new());
    (&unit["pkg_id"], &unit["mode"], &unit["features"], &unit["profile"]["debug_assertions"]).hash(&mut hasher);
    let dependencies = unit["dependencies"].as_array().unwrap().iter().map(|it| it["index"].as_u64().unwrap());
    BTreeSet::from_iter(dependencies.map(|index| identity(units, index as usize, known))).hash(&mut hasher);
    *known.entry(index).or_insert(hasher.finish())
}

/// Returns the libraries of a command by their identity, each with its package and features.
fn libraries(command: &str) -> BTreeMap<u64, (String, String)> {
    let (units, mut known) = (units(command), BTreeMap::new());
    let is_library = |unit: &Value| unit["mode"] == "build" && unit["target"]["crate_types"][0] != "bin";
    let libraries = units.iter().enumerate().filter(|(_, unit)| is_library(unit)).map(|(index, unit)| {
        let package = unit["pkg_id"].as_str().unwrap().rsplit('#').next().unwrap();
        (identity(&units, index, &mut known), (package.into(), unit["features"].to_string()))
    });
    libraries.collect()
}

/// Returns the libraries of the demo that a command compiles again, with their new features.
fn compiled_again(command: &str) -> BTreeMap<String, String> {
    let demo = libraries("build --bin evener");
    let new = libraries(command).into_iter().filter(|(identity, _)| !demo.contains_key(identity));
    let again = new.filter(|(_, (package, _))| demo.values().any(|(other, _)| other == package));
    let cause = |library: (String, String)| match demo.values().any(|other| *other == library) {
        true => (library.0, "because of a dependency".into()),
        false => library,
    };
    again.map(|(_, library)| cause(library)).collect()
}

fn compiles(command: &str, packages: &[&str]) -> bool {
    libraries(command).values().any(|(package, _)| packages.contains(&package.split('@').next().unwrap()))
}

fn all_tests() -> String {
    format!("test --workspace --features {}", INTEGRATIONS.map(|name| format!("evener-tests/{name}")).join(","))
}

#[test]
fn the_tests_reuse_the_build_of_the_demo() {
    let advice = "add the new features to tests/features/Cargo.toml";
    let again = compiled_again("test");
    assert!(again.is_empty(), "{advice}: {again:#?}");
    let has_cluster = |again: &BTreeMap<String, _>| again.keys().any(|package| package.starts_with("evener-cluster@"));
    for command in ["test-more", "test -p evener-tests", &all_tests()] {
        let again = compiled_again(command);
        assert!(!has_cluster(&again), "cargo {command} compiles the optimized crates again; {advice}: {again:#?}");
    }
    assert!(has_cluster(&compiled_again("build -p evener-cli")), "it has other features");
}

#[test]
fn the_commands_of_the_readme_need_only_a_c_compiler() {
    let native = ["aws-lc-sys", "cmake", "libsqlite3-sys", "openssl-sys", "pkg-config"];
    assert!(!compiles("test", &native) && compiles(&all_tests(), &native));
}

#[test]
fn the_harness_links_an_integration_only_for_its_suite() {
    let crates = INTEGRATIONS.map(|name| format!("evener-{name}"));
    let linked = |command: &str| {
        let libraries = libraries(command);
        Vec::from_iter(crates.iter().filter(|name| libraries.values().any(|(package, _)| package.starts_with(*name))))
    };
    assert_eq!(linked("test-more"), [""; 0]);
    for (feature, name) in INTEGRATIONS.iter().zip(&crates) {
        assert_eq!(linked(&format!("test -p evener-tests --features {feature}")), [name]);
    }
}

#[test]
fn the_tests_link_few_executables() {
    let is_program = |unit: &Value| unit["target"]["kind"][0] == "bin" || unit["target"]["kind"][0] == "example";
    let executables = units(&all_tests()).into_iter().filter(|unit| unit["mode"] == "test" || is_program(unit));
    let sources: Vec<_> = executables.map(|unit| unit["target"]["src_path"].to_string()).collect();
    assert!((1..=EXECUTABLES_MAX).contains(&sources.len()), "merge some of these: {sources:#?}");
}

#[test]
fn a_released_binary_has_no_feature_for_tests() {
    let is_for_tests = |(_, features): &(_, String)| features.contains("\"testing\"") || features.contains("test-util");
    let release = format!("build -p evener-cli --features postgres,{}", INTEGRATIONS.join(","));
    assert_eq!(libraries(&release).into_values().find(is_for_tests), None);
    assert!(libraries("test").values().any(is_for_tests));
    for file in ["deploy/Dockerfile", "deploy/release/build"] {
        assert!(read(file).contains("cargo build --profile dist --locked -p evener-cli "), "{file}");
    }
}

#[test]
fn a_build_for_tests_does_not_depend_on_the_commit() {
    let names_commit = !cfg!(debug_assertions) || option_env!("EVENER_COMMIT").is_some();
    assert!(names_commit || evener::VERSION == env!("CARGO_PKG_VERSION"), "{}", evener::VERSION);
}
