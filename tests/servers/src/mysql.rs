//! MySQL, with a user who has a password and the server's default login.

use std::{env, process::Command};

use crate::{Server, fresh_name};

/// Start a server of release `8.4` or `9`.
#[must_use]
pub fn start(release: &str) -> Server {
    let has_micromamba =
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|at| at.join("micromamba").exists());
    assert!(has_micromamba, "cannot run: MySQL is installed by micromamba, which is missing");
    Server::start("mysql", &[&format!("MYSQL_RELEASE={release}")])
}

/// The name of a fresh database.
#[must_use]
pub fn create(server: &Server) -> String {
    let name = fresh_name();
    // MariaDB's client speaks to MySQL too. It comes as root, so that the login of `meridian` is not cached for its sake.
    let mut client = Command::new("mariadb");
    client
        .args(["--no-defaults", "--user=root", "--skip-ssl", "--socket"])
        .arg(server.kept.folder().join("data/socket"));
    let done = client.args(["-e", &format!("CREATE DATABASE {name}")]).output().expect("run mariadb");
    assert!(done.status.success(), "{done:?}");
    name
}

/// The URL of a database, without TLS.
#[must_use]
pub fn url(server: &Server, database: &str) -> String {
    format!("mysql://meridian:secret@{}/{database}?ssl-mode=DISABLED", server.address())
}
