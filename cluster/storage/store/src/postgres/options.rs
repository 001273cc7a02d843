//! Connection options for PostgreSQL.

use std::str::FromStr as _;

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::{
    Failed,
    server::{self, Address, authorities, connections::Login},
};

/// Options for a database on a PostgreSQL server.
pub type Options = server::Options<PgConnectOptions>;

impl Options {
    /// Parse a URL:
    /// `postgres://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=verify-full&sslrootcert=FILE`. A socket directory is given as `?host=/FOLDER`.
    ///
    /// # Errors
    ///
    /// The URL is invalid. The error does not include it, because it may contain a password.
    pub fn from_url(url: &str) -> Result<Self, Failed> {
        if !["postgres://", "postgresql://"].iter().any(|scheme| url.starts_with(scheme)) {
            return Err(Failed("the URL of the store does not begin with postgres://".into()));
        }
        let connect = PgConnectOptions::from_str(url)
            .map_err(|_| Failed("the URL of the store is not of the form postgres://USER@HOST:PORT/DATABASE".into()))?;
        if connect.get_database().is_none_or(str::is_empty) {
            return Err(Failed("the URL of the store names no database".into()));
        }
        let file = authorities::parameter(url, &["sslrootcert", "ssl-root-cert", "ssl-ca"]).map(str::to_owned);
        let file = file.or_else(|| std::env::var("PGSSLROOTCERT").ok());
        let is_system = file.as_deref() == Some("system");
        let has_file = file.is_some() && !is_system;
        Ok(Self::new(match connect.get_ssl_mode() {
            // As in libpq. The system's CAs issue certificates to anybody, so only the name proves something.
            PgSslMode::Allow | PgSslMode::Prefer | PgSslMode::Require | PgSslMode::VerifyCa
                if is_system && connect.get_socket().is_none() =>
            {
                connect.ssl_mode(PgSslMode::VerifyFull).ssl_root_cert_from_pem(authorities::system_roots())
            }
            PgSslMode::VerifyCa | PgSslMode::VerifyFull if !has_file => {
                connect.ssl_root_cert_from_pem(authorities::system_roots())
            }
            // Specifying a CA implies verification.
            PgSslMode::Allow | PgSslMode::Prefer | PgSslMode::Require if has_file && connect.get_socket().is_none() => {
                connect.ssl_mode(PgSslMode::VerifyCa)
            }
            _ => connect,
        }))
    }

    /// Build options from the parts of an address.
    #[must_use]
    pub fn from_address(address: &Address) -> Self {
        let mut connect = PgConnectOptions::new_without_pgpass()
            .port(address.port)
            .database(&address.database)
            .username(&address.user);
        connect = match address.host.starts_with('/') {
            true => connect.socket(&address.host),
            false => connect.host(&address.host),
        };
        if !address.password.is_empty() {
            connect = connect.password(&address.password);
        }
        let Some(tls) = &address.tls else { return Self::new(connect.ssl_mode(PgSslMode::Disable)) };
        connect = connect.ssl_mode(match (tls.is_verified, tls.verify_host) {
            _ if tls.is_optional => PgSslMode::Prefer,
            (false, _) => PgSslMode::Require,
            (true, false) => PgSslMode::VerifyCa,
            (true, true) => PgSslMode::VerifyFull,
        });
        connect = match &tls.authorities {
            Some(file) => connect.ssl_root_cert(file),
            None => connect.ssl_root_cert_from_pem(authorities::system_roots()),
        };
        if let Some((certificate, key)) = &tls.client {
            connect = connect.ssl_client_cert(certificate).ssl_client_key(key);
        }
        Self::new(connect)
    }

    /// The name of the database.
    #[must_use]
    pub fn database(&self) -> &str {
        self.connect.get_database().unwrap_or_default()
    }

    fn new(connect: PgConnectOptions) -> Self {
        let place = match connect.get_socket() {
            Some(folder) => format!("{}:{}", folder.display(), connect.get_port()),
            None => format!("{}:{}", connect.get_host(), connect.get_port()),
        };
        let database = connect.get_database().unwrap_or_default().to_owned();
        Self::at(connect, &database, &place)
    }
}

impl Login for PgConnectOptions {
    /// Other settings are sent after connecting (`session`), because poolers reject unknown startup parameters.
    fn complete(self, password: Option<&str>) -> Self {
        // The driver would look up an IPv6 address in brackets as a name.
        let host = self.get_host().trim_matches(['[', ']']).to_owned();
        let connect = password.into_iter().fold(self.host(&host), Self::password);
        connect.application_name("meridian").statement_cache_capacity(STATEMENT_CACHE_CAPACITY).extra_float_digits(None)
    }
}

/// Size of a connection's statement cache.
const STATEMENT_CACHE_CAPACITY: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls() {
        let check = |url: &str, expected: &str| {
            let shown = Options::from_url(url).map_or_else(|failed| failed.0, |options| options.to_string());
            assert_eq!(shown, expected, "{url}");
        };
        check("postgres://me:secret@db.example:6432/meridian", "database meridian at db.example:6432");
        check("postgresql://me@db/m?sslmode=verify-full&sslrootcert=/ca.pem", "database m at db:5432");
        check("postgres://me@localhost/m?host=/run/postgresql", "database m at /run/postgresql:5432");
        check("sqlite://a.db", "the URL of the store does not begin with postgres://");
        check("postgres://me:secret@db", "the URL of the store names no database");
        check(
            "postgres://me:secret@db:x/m",
            "the URL of the store is not of the form postgres://USER@HOST:PORT/DATABASE",
        );
        check(
            "postgres://db/m?sslmode=maybe",
            "the URL of the store is not of the form postgres://USER@HOST:PORT/DATABASE",
        );
    }

    #[test]
    fn the_systems_authorities_imply_full_verification() {
        for mode in ["", "&sslmode=require", "&sslmode=verify-ca", "&sslmode=verify-full"] {
            let options = Options::from_url(&format!("postgres://u@db/d?sslrootcert=system{mode}")).unwrap();
            assert!(matches!(options.connect.get_ssl_mode(), PgSslMode::VerifyFull), "{mode}");
        }
    }

    #[test]
    fn an_ipv6_address_is_no_name() {
        let options = Options::from_url("postgres://u@[::1]:5432/d").unwrap();
        assert_eq!(options.connect.complete(None).get_host(), "::1");
    }

    #[test]
    fn the_password_is_not_shown() {
        let address = Address { host: "db".into(), password: "hunter2".into(), ..Address::default() };
        let (options, url) = (Options::from_address(&address), Options::from_url("postgres://u:hunter2@h/d").unwrap());
        for shown in [format!("{address:?}"), format!("{options:?} {options}"), format!("{url:?} {url}")] {
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }
}
