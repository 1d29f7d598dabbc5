//! Appends, and the rules by which a store accepts or refuses them.

pub use evener_core::events::append::{
    Appended, Checked, Condition, Expect, Expected, History, OnlyStubs, Refusal, Request, Stamp, check,
    check_with_stubs, within,
};
