//! `evener serve`

use std::{io::Write, path::PathBuf};

use clap::{Arg, ArgAction, ArgMatches, FromArgMatches};
use evener_core::common::shell::quoted;
use sd_notify::NotifyState;

use super::{block_on, telemetry};
use crate::harness::parent_watch;
use evener::{
    Node, codes,
    error::ApiError,
    handler::Processor,
    node::NodeBuilder,
    settings::{Loaded, SecuritySettings, Settings, Sources, TABLE},
};

/// Run a node: create a cluster, join one, or restart from a data directory
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    flags: Flags,
    /// Start a throwaway node whose time tests can advance; needs --bootstrap and an empty directory
    #[arg(long, hide_short_help = true)]
    test_node: bool,
    /// Exit when standard input ends
    #[arg(long, hide = true)]
    ends_with_stdin: bool,
}

/// The flags that `-h` shows. `--help` shows all.
const EVERYDAY: [&str; 8] = ["data", "name", "listen", "peer-listen", "bootstrap", "join", "secure", "allow-exec"];

/// The flags of all settings, generated from their table.
#[derive(Debug, Default)]
pub(super) struct Flags {
    config: Option<PathBuf>,
    given: Vec<(&'static str, String)>,
}

impl clap::Args for Flags {
    fn augment_args(command: clap::Command) -> clap::Command {
        let config = Arg::new("config").long("config").value_name("FILE").value_parser(clap::value_parser!(PathBuf));
        let mut command = command.arg(config.help("The settings file [default: evener.toml, if it exists]"));
        for setting in TABLE {
            let help = format!("{}{}", setting.about, setting.default_note());
            let arg = Arg::new(setting.name).long(setting.flag).help(help);
            let arg = arg.hide_short_help(!EVERYDAY.contains(&setting.flag));
            command = command.arg(if setting.is_switch() {
                arg.action(ArgAction::SetTrue)
            } else {
                arg.value_name(setting.kind)
            });
        }
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.config = matches.get_one::<PathBuf>("config").cloned();
        for setting in TABLE {
            if setting.is_switch() {
                self.given.extend(matches.get_flag(setting.name).then(|| (setting.name, "true".to_owned())));
            } else if let Some(value) = matches.get_one::<String>(setting.name) {
                self.given.push((setting.name, value.clone()));
            }
        }
        Ok(())
    }
}

impl Flags {
    /// Returns the effective settings, with the origin of each.
    pub(super) fn load(self) -> Result<Loaded, ApiError> {
        Sources::of_process(self.given, self.config.as_deref())?.load_with_security()
    }
}

impl Args {
    /// Runs the node until it is stopped.
    pub(super) fn run(self) -> Result<(), ApiError> {
        self.run_with(Vec::new())
    }

    /// Runs the node, with these processors embedded, until it is stopped.
    pub(super) fn run_with(self, processors: Vec<Processor>) -> Result<(), ApiError> {
        if self.ends_with_stdin {
            parent_watch::start();
        }
        let Loaded { settings, security, operating, .. } = self.flags.load()?;
        settings.check_with(&security)?;
        let telemetry = telemetry::start(&settings)?;
        let first_start = evener::internal::backup::is_unused(&settings.data);
        if self.test_node && !(first_start && settings.bootstrap && settings.join.is_empty()) {
            let why = "--test-node needs --bootstrap and an empty data directory, and cannot join a cluster";
            return Err(
                ApiError::new(&codes::USAGE, why).hint("skipped time cannot be undone, so use a temporary directory")
            );
        }
        let (welcome_settings, login) = (settings.clone(), login_text(&settings, &security));
        block_on(async {
            let builder = processors
                .into_iter()
                .fold(Node::with(settings).object_storage(super::bucket::open), NodeBuilder::processor);
            let builder = builder.security(|own| *own = security).operating(|own| *own = operating);
            #[cfg(feature = "axon")]
            let builder = evener_axon::enable(builder);
            let node = builder.test_node(self.test_node).start().await?;
            if first_start {
                telemetry.log.print(&welcome(
                    &welcome_settings,
                    &login,
                    node.url().unwrap_or_default(),
                    node.peer().unwrap_or_default(),
                ));
            }
            // `run` installs the signal handlers. It comes first, since a stop may follow the announcement at once.
            let (ended, ()) = tokio::join!(biased; node.clone().run(), async move { announce(&node) });
            notify_supervisor(&[NotifyState::Stopping]);
            ended.map_err(|error| match error.cause().downcast_ref::<ApiError>() {
                Some(error) => error.clone(),
                None => ApiError::new(&codes::FAILED_NODE, error.to_string()),
            })
        })
    }
}

/// Prints the ready line, and tells the supervisor that the node has started.
fn announce(node: &Node) {
    let ready = node.is_ready();
    let line = node.ready_line().unwrap_or_default();
    print(&line);
    // The node serves even if it is not ready yet: a supervisor must not restart it.
    notify_supervisor(&[NotifyState::Ready, NotifyState::Status(&line)]);
    if ready {
        tracing::info!("ready");
    } else {
        tokio::spawn(report_when_ready(node.clone(), line));
    }
}

/// Prints a second line once the node is ready.
async fn report_when_ready(node: Node, first_line: String) {
    node.ready().await;
    tracing::info!("ready");
    let line = node.ready_line().unwrap_or_default();
    if line != first_line {
        print(&line);
        notify_supervisor(&[NotifyState::Status(&line)]);
    }
}

/// Writes a line to stdout from another thread, as its reader may be stuck.
fn print(line: &str) {
    let line = format!("{line}\n");
    let write = move || {
        let mut out = std::io::stdout().lock();
        if let Err(error) = out.write_all(line.as_bytes()).and_then(|()| out.flush()) {
            tracing::warn!(%error, "failed to write the ready line to stdout");
        }
    };
    if let Err(error) = std::thread::Builder::new().name("stdout".into()).spawn(write) {
        tracing::warn!(%error, "failed to start the thread that writes to stdout");
    }
}

/// Returns the command that gives clients the credentials of a secure node.
fn login_text(settings: &Settings, security: &SecuritySettings) -> String {
    if !security.is_enabled() {
        return String::new();
    }
    let ca = security.tls_ca.clone().unwrap_or_else(|| settings.data.join("tls/ca.pem"));
    let first = if settings.join.is_empty() { settings.data.clone() } else { "FIRST_NODE_DATA".into() };
    let token = security.admin_token_file.clone().unwrap_or_else(|| first.join("admin.token"));
    let [ca, token] = [ca, token].map(|path| quoted(&path.to_string_lossy()));
    format!("    export EVENER_CA={ca} EVENER_TOKEN_FILE={token}\n")
}

/// Returns the text for the first start of a node.
fn welcome(settings: &Settings, login: &str, url: &str, peers: &str) -> String {
    let server = if url == "http://127.0.0.1:4750" { String::new() } else { format!(" --server {}", quoted(url)) };
    let data = std::path::absolute(&settings.data).unwrap_or_else(|_| settings.data.clone());
    let program = match settings.allow_exec {
        true => {
            format!("    evener processor create seen --exec 'jq -c --unbuffered \"{{delivery, ok: true}}\"'{server}")
        }
        false => {
            "  Handler programs (evener processor create --help) run on nodes started with --allow-exec.".to_owned()
        }
    };
    format!(
        r#"
  {name} is a member of its cluster.

    data     {data}
    clients  {url}   (and the console)
    peers    {peers}

  Try next:

{login}    evener append --type hello --data '{{"to":"world"}}'{server}
    evener read{server}
{program}

"#,
        name = settings.name,
        data = data.display(),
    )
}

/// Reports the state of the node to systemd; has no effect elsewhere.
fn notify_supervisor(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "failed to notify the service manager");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_commands_quote_paths_and_addresses() {
        let (mut settings, mut security) = (Settings::default(), SecuritySettings::default());
        (settings.data, security.secure) = ("$x".into(), true);
        let text = welcome(&settings, &login_text(&settings, &security), "https://[::1]:4750", "[::1]:4751");
        assert!(text.contains(" EVENER_CA='$x/tls/ca.pem' EVENER_TOKEN_FILE='$x/admin.token'\n"), "{text}");
        assert!(text.contains(" read --server 'https://[::1]:4750'\n"), "{text}");
    }
}
