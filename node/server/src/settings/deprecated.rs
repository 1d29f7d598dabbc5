//! Former names that programs written against earlier releases use.

use super::{load::SettingRow, table::Settings, value::Address};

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

impl Address {
    /// Returns the address of another port on the same host.
    #[deprecated(since = "0.2.0", note = "parse `HOST:PORT`")]
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        let text = self.to_string();
        let host_and_colon = text.trim_end_matches(|character: char| character.is_ascii_digit());
        format!("{host_and_colon}{port}").parse().expect("a valid host is valid with any port")
    }
}
