//! A private PostgreSQL server for tests. It has its own folder with a socket in it, opens no port, and exits with the
//! process that started it.
//!
//! [`shared`] serves all tests of a process. [`Server::start`] starts a server that a test may stop, kill and restart.
//! A keeper, a small shell script, supervises the server. It exits when its standard input closes, which happens
//! however the test process ends. PostgreSQL refuses to run as root, so under root it runs as the user `postgres` or
//! `nobody`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

use requirements::{Fixture, require};

pub mod kept;
pub mod link;
mod tls;

use crate::kept::Kept;
pub use crate::tls::{NAME, TlsServer};

/// A server.
#[derive(Debug)]
pub struct Server(Kept);

/// The server shared by this process, started on first use. It is fast, but not durable across a power loss.
pub fn shared() -> &'static Server {
    static SHARED: Fixture<Server> = Fixture::new(|| Server::start(&["fsync=off", "full_page_writes=off"]));
    &SHARED
}

impl Server {
    /// Starts a server with these settings.
    ///
    /// # Panics
    ///
    /// If PostgreSQL is not installed, or does not start.
    #[must_use]
    pub fn start(settings: &[&str]) -> Self {
        require("postgresql");
        let user = user();
        Self::start_in(kept::folder("postgres", user), user, settings)
    }

    fn start_in(folder: PathBuf, user: Option<&str>, settings: &[&str]) -> Self {
        Self(Kept::start(KEEPER, folder, &bin_dir(), user, settings))
    }

    /// The URL of a database on this server, which need not exist. The database `postgres` always exists.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        format!("postgres://meridian@localhost/{database}?host={}", self.0.folder().display())
    }

    /// The folder of the server's socket.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.0.folder()
    }

    /// The URL of a fresh database.
    #[must_use]
    pub fn database(&self) -> String {
        self.url(&self.create())
    }

    /// Creates a database and returns its name.
    ///
    /// # Panics
    ///
    /// If it cannot be created.
    #[must_use]
    pub fn create(&self) -> String {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("d{}", NEXT.fetch_add(1, Ordering::Relaxed));
        self.query("postgres", &format!("CREATE DATABASE {name}"));
        name
    }

    /// Returns the output of `psql` for a query, without column names.
    ///
    /// # Panics
    ///
    /// If the query fails.
    #[must_use]
    pub fn ask(&self, database: &str, query: &str) -> String {
        let mut command = Command::new(bin_dir().join("psql"));
        command.args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-d", &self.url(database), "-c", query]);
        let output = command.output().expect("run psql");
        assert!(output.status.success(), "{query}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Executes a statement in a database.
    ///
    /// # Panics
    ///
    /// If it fails.
    pub fn query(&self, database: &str, query: &str) {
        let _ = self.ask(database, query);
    }

    /// Kills the server and all its connections immediately, as a power loss would.
    pub fn kill(&self) {
        self.0.send_command("kill");
    }

    /// Creates a standby that has this server's current data and receives no further changes.
    ///
    /// # Panics
    ///
    /// If it cannot be created.
    #[must_use]
    pub fn standby(&self) -> Self {
        let (user, folder) = (user(), kept::folder("postgres", user()));
        let data = folder.join("data");
        let mut copy = Command::new(bin_dir().join("pg_basebackup"));
        copy.args(["--checkpoint=fast", "--no-sync", "--dbname", &self.url("postgres"), "--pgdata"]).arg(&data);
        assert!(copy.status().expect("run pg_basebackup").success());
        fs::write(data.join("standby.signal"), "").expect("write a file");
        if let Some(user) = user {
            assert!(Command::new("chown").args(["-R", user]).arg(&data).status().expect("run chown").success());
        }
        Self::start_in(folder, user, &["fsync=off"])
    }

    /// Start again after [`Self::kill`].
    pub fn restart(&self) {
        self.0.send_command("start");
    }
}

/// The folder of PostgreSQL's binaries: `POSTGRES_BIN`, or the newest Debian version, or else from the search path.
fn bin_dir() -> PathBuf {
    if let Some(folder) = std::env::var_os("POSTGRES_BIN") {
        return folder.into();
    }
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut found: Vec<(u32, PathBuf)> = versions
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path().join("bin"))))
        .collect();
    found.sort();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let all = found.into_iter().rev().map(|(_, folder)| folder).chain(std::env::split_paths(&path));
    let is_whole = |folder: &PathBuf| ["initdb", "pg_ctl", "psql"].iter().all(|binary| folder.join(binary).exists());
    all.into_iter().find(is_whole).expect("a folder with all of its programs")
}

/// The user that the server runs as, if it cannot run as the current one.
fn user() -> Option<&'static str> {
    kept::other_user(&["postgres"])
}

const KEEPER: &str = include_str!("keeper.sh");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_comes_back_and_leaves_nothing() {
        let server = Server::start(&["fsync=off"]);
        server.query("postgres", "CREATE TABLE kept (a INT); INSERT INTO kept VALUES (7)");
        server.kill();
        server.restart();
        assert_eq!(server.ask("postgres", "SELECT a FROM kept"), "7");
        let folder = server.folder().to_owned();
        assert!(folder.exists());
        drop(server);
        assert!(!folder.exists());
    }
}
