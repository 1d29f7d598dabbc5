//! Hostile input for every decoder of external bytes: [`mutate`] derives it from valid samples, and [`run`] passes it
//! to a decoder and checks the result. It is not guided by coverage (`tests/guided` is), so the samples
//! cover every form that a decoder accepts, and the mutations target lengths, varints and JSON.

use evener_core::common::fuzz::Decoder;

pub mod mutate;
pub mod run;

/// Returns every decoder of every linked crate.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    [
        evener_store::testing::fuzz::decoders(),
        evener_cluster::fuzz::decoders(),
        evener::internal::fuzz::decoders(),
        evener_cli::fuzz::decoders(),
        #[cfg(feature = "axon")]
        evener_axon::fuzz::decoders(),
        #[cfg(feature = "brokers")]
        evener_brokers::fuzz::decoders(),
    ]
    .concat()
}

/// Returns the decoder with this name.
#[must_use]
pub fn decoder(name: &str) -> Option<Decoder> {
    decoders().into_iter().find(|decoder| decoder.name == name)
}
