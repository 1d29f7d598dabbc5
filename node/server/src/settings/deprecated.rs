//! Former names that programs written against earlier releases use.

use super::{Address, load::SettingRow, table::Settings};

/// The former name of [`SettingRow`].
#[deprecated(since = "0.2.0", note = "use `SettingRow`")]
pub type Row = SettingRow;

impl Settings {
    /// Returns the address that is advertised to clients.
    #[deprecated(since = "0.2.0", note = "use `Node::url`, or the fields `advertise` and `listen`")]
    #[must_use]
    pub fn http_address(&self) -> &Address {
        self.advertise.as_ref().unwrap_or(&self.listen)
    }
}
