//! The address of a database.

use std::{fmt, path::PathBuf, time::Duration};

/// The parts of an address.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct Address {
    /// A host name or address, or a socket directory, which begins with `/`.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The database.
    pub database: String,
    /// The user.
    pub user: String,
    /// The user's password; empty: none.
    pub password: String,
    /// TLS to the server; `None`: no TLS.
    pub tls: Option<Tls>,
}

/// TLS to a database.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Tls {
    /// Whether a server that offers no TLS is used without it.
    pub is_optional: bool,
    /// Whether the server's certificate must be signed by a trusted CA. Otherwise it is not checked.
    pub is_verified: bool,
    /// Whether the certificate must also carry the server's name.
    pub verify_host: bool,
    /// A PEM file of trusted CAs; `None`: the system's.
    pub authorities: Option<PathBuf>,
    /// Our certificate and its key, in PEM.
    pub client: Option<(PathBuf, PathBuf)>,
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Address")
            .field("host", &self.host)
            .field("port", &self.port)
            .field("database", &self.database)
            .field("user", &self.user)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}

/// Timeout for establishing a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
