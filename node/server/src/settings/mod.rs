//! The settings of a node. One table has the name, flag, variable, type, default and purpose of each; `--help`, `evener
//! config` and the reference page are generated from it. In order of precedence, values come from flags,
//! `EVENER_SECTION__KEY` variables, `evener.toml`, and defaults; [`Loaded`] has the origin of each value.

#[cfg(server)]
mod secret;
#[cfg(server)]
mod table;
mod value;

#[cfg(server)]
mod check;
#[cfg(server)]
mod deprecated;
#[cfg(server)]
mod load;

pub use crate::text::nearest::nearest;
#[allow(deprecated, reason = "it is exported for earlier programs")]
#[cfg(server)]
pub use deprecated::Row;
#[cfg(server)]
pub(crate) use load::values;
#[cfg(server)]
pub use load::{Loaded, Origin, SettingRow, Sources};
#[cfg(server)]
pub use secret::Secret;
#[cfg(server)]
pub use table::{OperatingSettings, SecuritySettings, Settings};
#[doc(hidden)]
#[cfg(server)]
pub use table::{Setting, TABLE};
pub use value::{Address, LogFormat, Size, Value};
