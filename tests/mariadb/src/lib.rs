//! A private MariaDB server for tests. It has its own folder with a socket in it, opens no port, and exits with the
//! process that started it.
//!
//! [`shared`] serves all tests of a process. [`Server::start`] starts a server that a test may kill and restart.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

use requirements::{Fixture, require};
use scratch_postgres::kept::{self, Kept};

/// A server.
#[derive(Debug)]
pub struct Server(Kept);

/// The server shared by this process, started on first use. It is fast, but not durable across a power loss.
pub fn shared() -> &'static Server {
    static SHARED: Fixture<Server> = Fixture::new(|| Server::start(&["innodb-flush-method=nosync"]));
    &SHARED
}

impl Server {
    /// Starts a server with these settings, as `name=value`.
    ///
    /// # Panics
    ///
    /// If MariaDB is not installed, or does not start.
    #[must_use]
    pub fn start(settings: &[&str]) -> Self {
        require("mariadb");
        let user = kept::other_user(&["mysql"]);
        Self(Kept::start(KEEPER, kept::folder("mariadb", user), &bin_dir(), user, settings))
    }

    /// The URL of a database on this server, which need not exist. The system database `mysql` always exists.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        format!("mysql://root@localhost/{database}?socket={}", self.socket().display())
    }

    /// The server's socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.0.folder().join("socket")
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
        self.query("mysql", &format!("CREATE DATABASE {name}"));
        name
    }

    /// Returns the output of `mariadb` for a query, without column names.
    ///
    /// # Panics
    ///
    /// If the query fails.
    #[must_use]
    pub fn ask(&self, database: &str, query: &str) -> String {
        let mut command = Command::new(bin_dir().join("mariadb"));
        command.args(["--no-defaults", "--batch", "--skip-column-names", "--user=root"]);
        command.arg(format!("--socket={}", self.socket().display())).args(["-e", query, database]);
        let output = command.output().expect("run mariadb");
        assert!(output.status.success(), "{query}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Returns the statements that recreate a database, as written by `mariadb-dump`.
    ///
    /// # Panics
    ///
    /// If there is no such database.
    #[must_use]
    pub fn dump(&self, database: &str) -> String {
        let mut command = Command::new(bin_dir().join("mariadb-dump"));
        command
            .args(["--no-defaults", "--user=root", "--hex-blob"])
            .arg(format!("--socket={}", self.socket().display()));
        let output = command.arg(database).output().expect("run mariadb-dump");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Executes a statement in a database.
    ///
    /// # Panics
    ///
    /// If it fails.
    pub fn query(&self, database: &str, query: &str) {
        let _ = self.ask(database, query);
    }

    /// Kills the server with `kill -9`.
    pub fn kill(&self) {
        self.0.send_command("kill");
    }

    /// Start again after [`Self::kill`].
    pub fn restart(&self) {
        self.0.send_command("start");
    }
}

/// The folder of MariaDB's binaries, from the search path.
fn bin_dir() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_whole = |folder: &PathBuf| ["mariadb", "mariadb-install-db"].iter().all(|name| folder.join(name).exists());
    std::env::split_paths(&path).find(is_whole).expect("a folder with all of its programs")
}

const KEEPER: &str = include_str!("keeper.sh");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_comes_back_and_leaves_nothing() {
        let server = Server::start(&[]);
        let name = server.create();
        server.query(&name, "CREATE TABLE kept (a INT); INSERT INTO kept VALUES (7)");
        server.kill();
        server.restart();
        assert_eq!(server.ask(&name, "SELECT a FROM kept"), "7");
        let folder = server.folder().to_owned();
        assert!(folder.exists());
        drop(server);
        assert!(!folder.exists());
    }
}
