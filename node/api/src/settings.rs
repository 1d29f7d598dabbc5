//! The values of settings, which requests and flags use too.

mod value;

pub use crate::text::nearest::nearest;
pub use value::{Address, LogFormat, Size, Value};
