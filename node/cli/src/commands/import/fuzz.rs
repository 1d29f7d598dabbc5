//! The reader of imported files, for fuzz tests.

use std::{io::Read, sync::LazyLock};

use clap::{Args, Command, FromArgMatches};
use evener_core::common::fuzz::Decoder;

use super::{copy_text::Escapes, mapping::Options, reader::read_all};

static OPTIONS: LazyLock<Options> = LazyLock::new(|| {
    let arguments = ["import", "--source", "/s", "--number", "cents", "--time-zone", "+01:00"];
    let matches = Options::augment_args(Command::new("import")).get_matches_from(arguments);
    Options::from_arg_matches(&matches).expect("the options are valid")
});

/// Returns the decoder of all formats. A record may have 8 MiB after decompression, and is copied several times.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    vec![Decoder { memory: 64 << 20, ..Decoder::new("import", import, samples) }]
}

fn import(bytes: &[u8]) {
    // About half of the tables with backslashes are decoded, and the others refused.
    let escapes = (bytes.contains(&b'\\') && bytes.len().is_multiple_of(2)).then_some(Escapes::Postgres);
    let mut options = OPTIONS.clone();
    options.escapes = escapes;
    read_all(bytes, Some(bytes), &options, &|_| true).expect("a problem with the file is an item");
}

fn samples() -> Vec<Vec<u8>> {
    let table = "Report\n\ntype;subject;time;cents;tags\r\nt;\"a;b\";2025-03-01 09:30;1,25;k=v\n";
    let texts = [
        table,
        "type\tcents\tdata\nt\t\\N\t{\"a\":\"\\\\\"\"}\nt\t1\t\"a\\tb\n\\.\n",
        r#"{"id":"1","source":"/s","type":"t","position":1,"recorded":"2025-03-02T00:00:00.000Z"}"#,
        "{\"specversion\":\"1.0\",\"id\":\"1\",\"source\":\"/s\",\"type\":\"t\"}\n{\"next\":1,\"marker\":1}\n",
        r#"[{"type":"t","time":1740873600,"tags":{"k":"v"},"data":{"a":["\u00eb"]},"User ID":7}]"#,
        r#"{"events":[{"type":"t","cents":100}]}"#,
        r#"data:{"messageIdentifier":"m","aggregateIdentifier":"a","payload":{"type":"t","data":"<a/>"}}"#,
        r#"{"messageIdentifier":"m","timestamp":"1740873600500","payload":{"type":"t","data":"e30="},
            "metaData":{"n":{"numberValue":"7"}}}"#,
        r#"{"links":[],"entries":[{"eventId":"1","eventType":"t","eventNumber":0,"streamId":"a","data":"{}"}]}"#,
    ];
    let utf16 = format!("\u{feff}{table}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut gzip = Vec::new();
    flate2::read::GzEncoder::new(table.as_bytes(), flate2::Compression::fast()).read_to_end(&mut gzip).expect("no I/O");
    texts.map(Vec::from).into_iter().chain([utf16, gzip]).collect()
}
