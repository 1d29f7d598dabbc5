//! A PostgreSQL server in a temporary folder, for one test.

use std::{
    os::unix::{
        fs::{MetadataExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use tempfile::TempDir;

/// The user and the group that run the server if the test runs as root, which PostgreSQL refuses: `nobody`.
const UNPRIVILEGED: u32 = 65_534;

/// A running server. It ends with this value.
pub struct Postgres {
    folder: TempDir,
    programs: PathBuf,
    is_root: bool,
}

impl Postgres {
    /// Starts a server. A test that calls this has `#[ignore = "needs PostgreSQL"]`.
    ///
    /// # Panics
    ///
    /// PostgreSQL is not installed, or does not start.
    #[must_use]
    pub fn start() -> Self {
        let programs = find_programs().expect(
            "PostgreSQL is not installed: run `apt install postgresql`, or add the folder of initdb and pg_ctl to PATH",
        );
        let folder = tempfile::Builder::new().prefix("evener-postgres-").tempdir().expect("a folder can be made");
        let is_root = folder.path().metadata().expect("the folder exists").uid() == 0;
        if is_root {
            chown(folder.path(), Some(UNPRIVILEGED), Some(UNPRIVILEGED)).expect("root can give a folder away");
        }
        let server = Self { folder, programs, is_root };
        let data = server.data();
        server.run("initdb", &["--auth=trust", "--username=evener", "--no-sync", "--pgdata", &data]);
        // Without a port: the socket is in the folder.
        let options = format!("-c listen_addresses='' -c unix_socket_directories='{}'", server.path().display());
        let log = server.path().join("log").display().to_string();
        server.run("pg_ctl", &["start", "--wait", "--pgdata", &data, "--log", &log, "--options", &options]);
        server
    }

    /// Returns the URL of its database.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://evener@localhost/postgres?host={}", self.path().display())
    }

    /// Restarts the server at once, as after a crash: all connections are lost.
    pub fn crash(&self) {
        let data = self.data();
        self.run("pg_ctl", &["restart", "--wait", "--mode=immediate", "--pgdata", &data]);
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn data(&self) -> String {
        self.path().join("data").display().to_string()
    }

    fn run(&self, program: &str, args: &[&str]) {
        let mut command = Command::new(self.programs.join(program));
        command.args(args).current_dir(self.path()).stdin(Stdio::null()).stdout(Stdio::null());
        if self.is_root {
            command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        let status = command.status().expect("the program was found");
        assert!(status.success(), "{program} {args:?}: {status}");
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let data = self.data();
        self.run("pg_ctl", &["stop", "--mode=immediate", "--pgdata", &data]);
    }
}

/// Returns the folder of the server's programs: one in `PATH`, or that of Debian's package.
fn find_programs() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = std::env::split_paths(&path).chain(versions.map(|version| version.path().join("bin")));
    folders.into_iter().find(|folder| folder.join("initdb").exists() && folder.join("pg_ctl").exists())
}
