//! The settings of a node. One table has the name, flag, variable, type, default and purpose of each; `--help`, `evener
//! config` and the reference page are generated from it. In order of precedence, values come from flags,
//! `EVENER_SECTION__KEY` variables, `evener.toml`, and defaults; [`Loaded`] has the origin of each value.

mod secret;
mod table;
mod value;

mod check;
mod deprecated;
mod load;

#[allow(deprecated, reason = "it is exported for earlier programs")]
pub use deprecated::Row;
pub use load::{Loaded, Origin, SettingRow, Sources, nearest};
pub use secret::Secret;
pub use table::{SecuritySettings, Settings};
#[doc(hidden)]
pub use table::{Setting, TABLE};
pub use value::{Address, LogFormat, Size, Value};
