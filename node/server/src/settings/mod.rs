//! The settings of a node. One table has the name, flag, variable, type, default and purpose of each; `--help`, `evener
//! config` and the reference page are generated from it. In order of precedence, values come from flags,
//! `EVENER_SECTION__KEY` variables, `evener.toml`, and defaults; [`Loaded`] has the origin of each value.

mod secret;
mod table;

mod check;
mod load;

pub use evener_api::settings::{Address, LogFormat, Size, Value, nearest};
pub(crate) use load::values;
pub use load::{Loaded, SettingOrigin, SettingRow, Sources};
pub use secret::Secret;
pub use table::{OperatingSettings, SecuritySettings, Settings};
#[doc(hidden)]
pub use table::{Setting, TABLE};
