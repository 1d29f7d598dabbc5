//! Merges the sources of settings, and keeps the origin of each value.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::Serialize;

use super::{
    Secret, Value as _, nearest,
    table::{OperatingSettings, SecuritySettings, Setting, Settings, TABLE},
};
use crate::{codes, error::ApiError};

/// The settings file that is read if no other is named.
pub(super) const FILE: &str = "evener.toml";

/// Variables with the prefix of settings that are not settings, or that are short for one.
const OTHER_VARIABLES: &[&str] =
    &["EVENER_SERVER", "EVENER_CONFIG", "EVENER_LOG", "EVENER_CA", "EVENER_TOKEN", "EVENER_TOKEN_FILE", "EVENER_SITE"];

/// The sources of settings, in order of precedence.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// Name of the setting and its text.
    pub flags: Vec<(&'static str, String)>,
    /// The process's environment.
    pub variables: Vec<(String, String)>,
    /// The settings file and its text.
    pub file: Option<(PathBuf, String)>,
}

/// The origin of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    /// The default.
    Default,
    /// The settings file.
    File(PathBuf),
    /// This environment variable.
    Variable(String),
    /// This flag, without the dashes.
    Flag(&'static str),
}

/// Complete settings with the origin of each.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The values.
    pub settings: Settings,
    /// The values of the section `security`.
    pub security: SecuritySettings,
    /// The values for `NodeBuilder::operating`.
    pub operating: OperatingSettings,
    origins: Vec<SettingOrigin>,
}

/// One setting as `evener config` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettingRow {
    /// `section.key`.
    pub name: &'static str,
    /// Its current value; empty if unset.
    pub value: String,
    /// Origin of the value.
    pub origin: String,
    /// Its default.
    pub default: &'static str,
    /// Its environment variable.
    pub variable: String,
    /// Its flag.
    pub flag: String,
    /// Description.
    pub about: &'static str,
    /// Reason for the default.
    pub reason: &'static str,
    /// First version that has it.
    pub since: &'static str,
}

impl std::fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(flag) => write!(f, "--{flag}"),
        }
    }
}

impl Sources {
    /// Returns the sources of this process: these flags, its environment, and the file `config`, else
    /// `evener.toml` if it exists.
    pub fn of_process(flags: Vec<(&'static str, String)>, config: Option<&Path>) -> Result<Self, ApiError> {
        let variables: Vec<(String, String)> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, value)| name.starts_with("EVENER_") && is_set(value))
            .collect();
        let named = variables.iter().find(|(name, _)| name == "EVENER_CONFIG").map(|(_, path)| PathBuf::from(path));
        let file = match config.map(Path::to_owned).or(named) {
            Some(path) => Some(path),
            None => Path::new(FILE).exists().then(|| PathBuf::from(FILE)),
        };
        let read = |path: PathBuf| match std::fs::read_to_string(&path) {
            Ok(text) => Ok((path, text)),
            Err(error) => {
                let message = format!("failed to read {}: {error}", path.display());
                Err(ApiError::new(&codes::SETTINGS_FILE, message))
            }
        };
        Ok(Self { flags, variables, file: file.map(read).transpose()? })
    }

    /// Merges and parses them. Fails if they make the node secure, since a program that passes on only
    /// [`Loaded::settings`] would start an open one.
    pub fn load(self) -> Result<Loaded, ApiError> {
        let loaded = self.load_with_security()?;
        if loaded.security.is_enabled() {
            return Err(ApiError::new(&codes::BAD_SETTING, "this program does not apply the settings in [security]")
                .hint(
                    "use `Node::from_env`, or pass those of `Sources::load_with_security` to `NodeBuilder::security`",
                ));
        }
        Ok(loaded)
    }

    /// Merges and parses them, for a program that also applies [`Loaded::security`].
    pub fn load_with_security(self) -> Result<Loaded, ApiError> {
        let mut loaded = Loaded {
            settings: Settings::default(),
            security: SecuritySettings::default(),
            operating: OperatingSettings::default(),
            origins: vec![SettingOrigin::Default; TABLE.len()],
        };
        if let Some((path, text)) = &self.file {
            for (name, value) in read_file(path, text)? {
                loaded.set(&name, &value, SettingOrigin::File(path.clone()))?;
            }
        }
        for (variable, value) in self.variables.iter().filter(|(_, value)| is_set(value)) {
            if let Some(name) = setting_of(variable)? {
                loaded.set(name, value, SettingOrigin::Variable(variable.clone()))?;
            }
        }
        for (name, value) in &self.flags {
            let setting = Setting::find(name).expect("flags are generated from the table");
            loaded.set(name, value, SettingOrigin::Flag(setting.flag))?;
        }
        loaded.operating.check().map(|()| loaded)
    }
}

impl Loaded {
    fn set(&mut self, name: &str, value: &str, origin: SettingOrigin) -> Result<(), ApiError> {
        let Some(place) = TABLE.iter().position(|setting| setting.name == name) else {
            return Err(unknown(name, &origin.to_string(), TABLE.iter().map(|s| s.name.to_owned())));
        };
        (TABLE[place].set)((&mut self.settings, &mut self.security, &mut self.operating), value).map_err(|why| {
            let shown = if TABLE[place].kind == Secret::KIND { "***" } else { value };
            ApiError::new(&codes::BAD_SETTING, format!("{name} = '{shown}' ({origin}): {why}"))
        })?;
        self.origins[place] = origin;
        Ok(())
    }

    /// Returns the origin of the value of this setting.
    #[must_use]
    pub fn origin(&self, name: &str) -> Option<&SettingOrigin> {
        TABLE.iter().position(|setting| setting.name == name).map(|place| &self.origins[place])
    }

    /// Returns all settings as `evener config` shows them.
    #[must_use]
    pub fn rows(&self) -> Vec<SettingRow> {
        let rows = TABLE.iter().zip(&self.origins).map(|(setting, origin)| SettingRow {
            name: setting.name,
            value: (setting.show)((&self.settings, &self.security, &self.operating)),
            origin: origin.to_string(),
            default: setting.default,
            variable: setting.variable(),
            flag: format!("--{}", setting.flag),
            about: setting.about,
            reason: setting.reason,
            since: setting.since,
        });
        rows.collect()
    }
}

/// Returns the value of each setting by its name. Secrets are masked.
pub(crate) fn values(groups: (&Settings, &SecuritySettings, &OperatingSettings)) -> BTreeMap<String, String> {
    TABLE.iter().map(|setting| (setting.name.into(), (setting.show)(groups))).collect()
}

/// Returns whether an environment variable is set: unit files, compose files and shells pass unset variables on as
/// empty ones.
fn is_set(value: &str) -> bool {
    !value.is_empty()
}

fn read_file(path: &Path, text: &str) -> Result<Vec<(String, String)>, ApiError> {
    let wrong = |why: String| ApiError::new(&codes::SETTINGS_FILE, format!("failed to read {}: {why}", path.display()));
    let table: toml::Table = toml::from_str(text).map_err(|error| wrong(error.to_string().trim_end().to_owned()))?;
    let mut settings = Vec::new();
    for (section, keys) in table {
        let toml::Value::Table(keys) = keys else {
            return Err(wrong(format!("'{section}' is outside of a section such as [node]")));
        };
        for (key, value) in keys {
            let text = text_of(&value).ok_or_else(|| wrong(format!("{section}.{key} is not a plain value")))?;
            settings.push((format!("{section}.{key}"), text));
        }
    }
    Ok(settings)
}

fn text_of(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(yes) => Some(yes.to_string()),
        toml::Value::Array(items) => Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        toml::Value::Float(_) | toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

/// Returns the setting of a variable; `None` if it belongs to another program.
fn setting_of(variable: &str) -> Result<Option<&'static str>, ApiError> {
    if variable == "EVENER_LOG" {
        return Ok(Some("log.filter"));
    }
    let known = || TABLE.iter().map(Setting::variable);
    if let Some(setting) = TABLE.iter().find(|setting| setting.variable() == variable) {
        return Ok(Some(setting.name));
    }
    let Some(rest) = variable.strip_prefix("EVENER_") else { return Ok(None) };
    if OTHER_VARIABLES.contains(&variable) {
        return Ok(None);
    }
    // Without the two underscores it may be a variable of another program, unless it names a key: then it is a typo.
    let is_meant = |setting: &&Setting| {
        setting.name.ends_with(&format!(".{}", rest.to_ascii_lowercase()))
            || setting.variable().replace("__", "_") == variable
    };
    let slip = TABLE.iter().find(is_meant);
    match slip {
        Some(setting) => Err(unknown(variable, "the environment", std::iter::once(setting.variable()))),
        None if rest.contains("__") => Err(unknown(variable, "the environment", known())),
        None => Ok(None),
    }
}

fn unknown(name: &str, origin: &str, known: impl Iterator<Item = String>) -> ApiError {
    let error = ApiError::new(&codes::UNKNOWN_SETTING, format!("there is no setting '{name}' ({origin})"));
    // A key in the wrong section looks more like the other settings of that section than like its own name.
    let key = |name: &str| name.split_once('.').or_else(|| name.split_once("__")).map(|(_, key)| key.to_owned());
    let known: Vec<String> = known.collect();
    let elsewhere = || known.iter().filter(|known| key(known) == key(name)).cloned();
    let near = nearest(name, elsewhere()).or_else(|| elsewhere().next());
    match near.or_else(|| nearest(name, known.into_iter())) {
        Some(near) => error.hint(format!("did you mean {near}? `evener config` lists all settings")),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(flags: &[(&'static str, &str)], variables: &[(&str, &str)], file: &str) -> Sources {
        Sources {
            flags: flags.iter().map(|(name, value)| (*name, (*value).to_owned())).collect(),
            variables: variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            file: (!file.is_empty()).then(|| (PathBuf::from("evener.toml"), file.to_owned())),
        }
    }

    fn error(sources: Sources) -> ApiError {
        sources.load().expect_err("it should be refused")
    }

    #[test]
    fn flags_override_variables_which_override_the_file_which_overrides_defaults() {
        let file = "[node]\nname = \"file\"\ndata = \"/file\"\n[cluster]\nlease = \"9s\"\njoin = [\"a:1\", \"b:2\"]";
        let variables = [("EVENER_NODE__NAME", "variable"), ("EVENER_NODE__DATA", "/variable")];
        let loaded = sources(&[("node.name", "flag")], &variables, file).load().unwrap();
        let settings = &loaded.settings;
        assert_eq!((settings.name.as_str(), settings.data.as_path()), ("flag", Path::new("/variable")));
        assert_eq!((settings.lease.as_secs(), settings.join.len()), (9, 2));
        let origins = ["node.name", "node.data", "cluster.lease", "node.listen"];
        let origins = origins.map(|name| loaded.origin(name).unwrap().to_string());
        assert_eq!(origins, ["--name", "EVENER_NODE__DATA", "evener.toml", "default"]);
        let row = &loaded.rows()[1];
        assert_eq!((row.name, row.value.as_str(), row.default), ("node.name", "flag", "node-1"));
    }

    #[test]
    fn an_unknown_key_is_an_error_with_a_suggestion() {
        let file = error(sources(&[], &[], "[node]\nlisten_addr = \"a:1\""));
        assert_eq!(file.code, "EV0500");
        assert!(file.hint.contains("did you mean node.listen?"), "{}", file.hint);
        let variable = error(sources(&[], &[("EVENER_CLUSTER__LEASES", "5s")], ""));
        assert!(variable.hint.contains("did you mean EVENER_CLUSTER__LEASE?"), "{}", variable.hint);
        let slip = error(sources(&[], &[("EVENER_LISTEN", "a:1")], ""));
        assert!(slip.hint.contains("did you mean EVENER_NODE__LISTEN?"), "{}", slip.hint);
        let one_underscore = error(sources(&[], &[("EVENER_NODE_DATA", "/data")], ""));
        assert!(one_underscore.hint.contains("did you mean EVENER_NODE__DATA?"), "{}", one_underscore.hint);
        let section = error(sources(&[], &[], "listen = \"a:1\""));
        assert!(section.message.contains("outside of a section"), "{}", section.message);
    }

    #[test]
    fn a_key_in_the_wrong_section_is_suggested_in_its_own() {
        let file = error(sources(&[], &[], "[node]\nlease = \"5s\""));
        assert!(file.hint.contains("did you mean cluster.lease?"), "{}", file.hint);
        let in_two = error(sources(&[], &[], "[axom]\nlisten = \"a:1\""));
        assert!(in_two.hint.contains("did you mean axon.listen?"), "{}", in_two.hint);
        let variable = error(sources(&[], &[("EVENER_NODE__LEASE", "5s")], ""));
        assert!(variable.hint.contains("did you mean EVENER_CLUSTER__LEASE?"), "{}", variable.hint);
    }

    #[test]
    fn variables_that_are_not_settings_are_ignored() {
        let others = [("EVENER_SERVER", "http://x"), ("EVENER_CONFIG", "x"), ("EVENER_SEED", "5")];
        assert_eq!(sources(&[], &others, "").load().unwrap().settings, Settings::default());
        let filter = sources(&[], &[("EVENER_LOG", "debug")], "").load().unwrap();
        assert_eq!(filter.settings.log_filter, "debug");
    }

    #[test]
    fn an_empty_variable_counts_as_unset() {
        let variables = [("EVENER_LOG", ""), ("EVENER_NODE__NAME", ""), ("EVENER_CLUSTER__LEASE", "")];
        let loaded = sources(&[], &variables, "[node]\nname = \"file\"").load().unwrap();
        assert_eq!((loaded.settings.name.as_str(), loaded.settings.lease.as_secs()), ("file", 5));
        assert_eq!(loaded.origin("log.filter"), Some(&SettingOrigin::Default));
        let error = error(sources(&[("node.name", "")], &[], ""));
        assert!(error.message.contains("--name"), "an empty flag is a mistake: {}", error.message);
    }

    #[test]
    fn a_bad_value_names_the_setting_its_origin_and_the_form() {
        let error = error(sources(&[("cluster.lease", "5")], &[], ""));
        assert_eq!(
            error.message,
            "cluster.lease = '5' (--lease): it must be a duration with a unit, such as 500ms, 5s, 2m, 1h or 7d"
        );
    }

    #[test]
    fn a_secret_is_neither_in_errors_nor_in_rows() {
        let error = error(sources(&[], &[("EVENER_PROCESSING__WEBHOOK_SECRETS", "whsec_hunter2")], ""));
        assert!(error.message.contains("24 to 64 random bytes") && !error.message.contains("hunter2"), "{error}");
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let loaded = sources(&[("processing.webhook_secrets", secret)], &[], "").load().unwrap();
        let row = loaded.rows().into_iter().find(|row| row.name == "processing.webhook_secrets").unwrap();
        assert_eq!((loaded.settings.webhook_secrets.len(), row.value.as_str()), (1, "whsec_***"));
    }

    #[test]
    fn a_broken_file_is_named_with_the_place() {
        let error = error(sources(&[], &[], "[node]\nname = "));
        assert!(error.message.contains("evener.toml") && error.message.contains("line 2"), "{}", error.message);
    }

    #[test]
    fn security_is_never_ignored() {
        let secure = || sources(&[], &[("EVENER_SECURITY__SECURE", "true")], "");
        assert!(secure().load().is_err() && secure().load_with_security().unwrap().security.secure);
    }
}
