//! What the other crates of the workspace need from this one. It may change in any release.

pub use evener_store::archive::Archive;

pub use crate::{
    engine::{
        appends::given_ids,
        applications::{Applications, Host as ApplicationHost},
        dead_letters::of_processor as dead_letters_of,
        erasures::audit_erasures,
        lag::measure_paces,
        leader::clock_words,
        local::{Engine, Permissions},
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
    pub use crate::engine::snapshot_rules::*;
}
