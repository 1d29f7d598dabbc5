//! A libFuzzer target for the decoder that `DECODER` names. Its samples are written to the folder `CORPUS` as seeds.
#![no_main]

use std::{env, fs, sync::LazyLock};

static DECODE: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let [name, corpus] = ["DECODER", "CORPUS"].map(|name| env::var(name).expect("tests/guided/run sets it"));
    let mut all = evener::internal::fuzz::decoders().into_iter().chain(evener_cluster::fuzz::decoders());
    let decoder = all.find(|decoder| decoder.name == name).unwrap_or_else(|| panic!("there is no decoder {name}"));
    for (nth, sample) in (decoder.samples)().iter().enumerate() {
        fs::write(format!("{corpus}/sample-{nth}"), sample).expect("the corpus is writable");
    }
    decoder.decode
});

libfuzzer_sys::fuzz_target!(init: LazyLock::force(&DECODE), |bytes: &[u8]| DECODE(bytes));
