//! MySQL, with a user that has a password and the server's default authentication method.

use std::process::Command;

use crate::{Server, fresh_name};

/// Start a server of release `8.4` or `9`.
#[must_use]
pub fn start(release: &str) -> Server {
    Server::start("mysql", &[&format!("MYSQL_RELEASE={release}")])
}

/// Creates a database and returns its name.
#[must_use]
pub fn create(server: &Server) -> String {
    let name = fresh_name();
    // MariaDB's client also works with MySQL. It logs in as root, so that it does not cause the login of `meridian` to
    // be cached.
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
