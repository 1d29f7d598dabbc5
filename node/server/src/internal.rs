//! What the other crates of the workspace need from this one. It may change in any release.

pub use evener_store::archive::Archive;

pub use crate::{
    engine::{
        applications::{Applications, Host as ApplicationHost},
        events::appends::given_ids,
        local::{Engine, Permissions, leader::clock_words},
        processors::{dead_letters::of_processor as dead_letters_of, lag::measure_paces},
        storage::erasures::audit_erasures,
    },
    process::logs,
};

// `pub use` cannot re-export a private module.
pub mod process {
    pub use crate::process::*;
}
pub mod runners {
    pub use crate::runners::*;
}
pub mod security {
    pub use crate::security::*;
}
pub mod delivery {
    pub use crate::delivery::*;
}
pub mod backup {
    pub use crate::backup::*;
}
pub mod node {
    pub use crate::node::*;
}
#[cfg(any(test, feature = "testing"))]
pub mod fuzz {
    pub use crate::fuzz::*;
}
pub mod snapshot_rules {
    pub use crate::engine::events::snapshot_rules::*;
}
