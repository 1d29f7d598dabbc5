//! Checks that the Rust code of the gRPC interface is what its `.proto` files generate. It is checked in, so that a
//! program that embeds a node compiles no code generator, and no build needs `protoc`.

use std::{collections::BTreeMap, fs, path::Path};

use crate::top;

pub(crate) const PROTOS: &[&str] = &["evener/v1/evener.proto", "grpc/health/v1/health.proto", "umadb/v1/umadb.proto"];
pub(crate) const PLACE: &str = "node/api/src/wire/protobuf/generated";

/// The services whose clients are compiled for tests only.
const SERVED: [&str; 2] = ["grpc.health.v1", "umadb.v1"];

/// The number of the type `bytes` in descriptors.
const TYPE_BYTES: i32 = 12;

/// Returns the generated files by name.
pub(crate) fn generate(protos: &Path) -> BTreeMap<String, String> {
    let out = tempfile::tempdir().unwrap();
    let mut files = protox::compile(PROTOS, [protos]).unwrap();
    // The events of an append stay encoded, so that the server need not copy their texts.
    let own = files.file.iter_mut().find(|file| file.package() == "evener.v1").unwrap();
    let append = own.message_type.iter_mut().find(|message| message.name() == "AppendRequest").unwrap();
    let events = append.field.iter_mut().find(|field| field.name() == "events").unwrap();
    (events.r#type, events.type_name) = (Some(TYPE_BYTES), None);
    let builder = tonic_prost_build::configure().build_transport(false).btree_map(".").emit_rerun_if_changed(false);
    let builder = builder.codec_path("crate::wire::protobuf::codec::Codec").bytes("packed_events");
    let builder = builder.bytes(".evener.v1.AppendRequest.events");
    let builder = SERVED
        .iter()
        .fold(builder, |builder, path| builder.client_mod_attribute(path, r#"#[cfg(feature = "testing")]"#));
    builder.out_dir(out.path()).compile_fds(files).unwrap();
    files_in(out.path())
}

fn files_in(folder: &Path) -> BTreeMap<String, String> {
    let written = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: std::path::PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        (name, fs::read_to_string(path).unwrap())
    };
    written.map(read).collect()
}

#[test]
fn the_typescript_client_has_the_interface_of_the_servers() {
    let read = |path: &str| fs::read_to_string(top().join(path)).unwrap();
    let same = read("clients/typescript/proto/evener.proto") == read("node/proto/evener/v1/evener.proto");
    assert!(same, "copy node/proto/evener/v1/evener.proto to clients/typescript/proto");
}

#[test]
fn reflection_describes_the_protos() {
    let mut compiler = protox::Compiler::new([top().join("node/proto")]).unwrap();
    let descriptors = compiler.open_files(PROTOS).unwrap().encode_file_descriptor_set();
    check_current("node/server/src/server/grpc/descriptors.bin", &descriptors);
}

#[test]
fn the_code_of_the_grpc_interface_is_generated_from_its_protos() {
    for (name, text) in generate(&top().join("node/proto")) {
        check_current(&format!("{PLACE}/{name}"), text.as_bytes());
    }
}

#[test]
fn the_code_of_the_axon_interface_is_generated_from_its_protos() {
    let out = tempfile::tempdir().unwrap();
    let protos = ["admin", "command", "control", "dcb", "event", "persistent-streams", "query"]
        .map(|name| format!("{name}.proto"));
    let files = protox::compile(protos, [top().join("integrations/axon/proto")]).unwrap();
    let builder = tonic_prost_build::configure().build_transport(false).btree_map(".").bytes(".");
    builder.emit_rerun_if_changed(false).out_dir(out.path()).compile_fds(files).unwrap();
    for (name, text) in files_in(out.path()) {
        check_current(&format!("integrations/axon/src/generated/{name}"), text.as_bytes());
    }
}

pub(crate) fn check_current(file: &str, content: &[u8]) {
    let is_current = || fs::read(top().join(file)).is_ok_and(|found| found == content);
    if std::env::var_os("EVENER_GENERATE").is_some() && !is_current() {
        fs::write(top().join(file), content).unwrap();
    }
    assert!(is_current(), "{file} is out of date: run this test with EVENER_GENERATE=1");
}
