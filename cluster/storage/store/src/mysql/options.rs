//! Connection options for MariaDB and MySQL.

use std::str::FromStr as _;

use sqlx::{
    ConnectOptions as _,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use crate::{
    Failed,
    server::{self, Address, authorities, connections::Login},
};

/// Options for a database on a MariaDB or MySQL server.
pub type Options = server::Options<MySqlConnectOptions>;

impl Options {
    /// Parse a URL:
    /// `mysql://USER:PASSWORD@HOST:PORT/DATABASE?ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE`. A socket is given as `?socket=/FILE`.
    ///
    /// # Errors
    ///
    /// The URL is invalid. The error does not include it, because it may contain a password.
    pub fn from_url(url: &str) -> Result<Self, Failed> {
        if !["mysql://", "mariadb://"].iter().any(|scheme| url.starts_with(scheme)) {
            return Err(Failed("the URL of the store does not begin with mysql://".into()));
        }
        let connect = MySqlConnectOptions::from_str(url)
            .map_err(|_| Failed("the URL of the store is not of the form mysql://USER@HOST:PORT/DATABASE".into()))?;
        if connect.get_database().is_none_or(str::is_empty) {
            return Err(Failed("the URL of the store names no database".into()));
        }
        let has_file = authorities::parameter(url, &["sslca", "ssl-ca"]).is_some();
        Ok(Self::new(match connect.get_ssl_mode() {
            MySqlSslMode::VerifyCa | MySqlSslMode::VerifyIdentity if !has_file => {
                connect.ssl_ca_from_pem(authorities::system_roots())
            }
            // Specifying a CA implies verification.
            MySqlSslMode::Preferred | MySqlSslMode::Required if has_file && connect.get_socket().is_none() => {
                connect.ssl_mode(MySqlSslMode::VerifyCa)
            }
            _ => connect,
        }))
    }

    /// Build options from the parts of an address.
    #[must_use]
    pub fn from_address(address: &Address) -> Self {
        let mut connect =
            MySqlConnectOptions::new().port(address.port).database(&address.database).username(&address.user);
        connect = match address.host.starts_with('/') {
            true => connect.socket(&address.host),
            false => connect.host(&address.host),
        };
        if !address.password.is_empty() {
            connect = connect.password(&address.password);
        }
        let Some(tls) = &address.tls else { return Self::new(connect.ssl_mode(MySqlSslMode::Disabled)) };
        connect = connect.ssl_mode(match (tls.is_verified, tls.verify_host) {
            _ if tls.is_optional => MySqlSslMode::Preferred,
            (false, _) => MySqlSslMode::Required,
            (true, false) => MySqlSslMode::VerifyCa,
            (true, true) => MySqlSslMode::VerifyIdentity,
        });
        connect = match &tls.authorities {
            Some(file) => connect.ssl_ca(file),
            None => connect.ssl_ca_from_pem(authorities::system_roots()),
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

    fn new(connect: MySqlConnectOptions) -> Self {
        let place = match connect.get_socket() {
            Some(file) => file.display().to_string(),
            None => format!("{}:{}", connect.get_host(), connect.get_port()),
        };
        let database = connect.get_database().unwrap_or_default().to_owned();
        Self::at(connect, &database, &place)
    }
}

impl Login for MySqlConnectOptions {
    fn complete(self, password: Option<&str>) -> Self {
        // The driver would look up an IPv6 address in brackets as a name.
        let host = self.get_host().trim_matches(['[', ']']).to_owned();
        let connect = password.into_iter().fold(self.host(&host), Self::password);
        connect.statement_cache_capacity(STATEMENT_CACHE_CAPACITY).disable_statement_logging()
    }
}

/// Size of a connection's statement cache: enough for every table with every padded row count.
const STATEMENT_CACHE_CAPACITY: usize = 384;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls() {
        let check = |url: &str, expected: &str| {
            let shown = Options::from_url(url).map_or_else(|failed| failed.0, |options| options.to_string());
            assert_eq!(shown, expected, "{url}");
        };
        check("mysql://me:secret@db.example:6432/meridian", "database meridian at db.example:6432");
        check("mariadb://me@db/m?ssl-mode=VERIFY_IDENTITY&ssl-ca=/ca.pem", "database m at db:3306");
        check("mysql://me@localhost/m?socket=/run/mysqld/mysqld.sock", "database m at /run/mysqld/mysqld.sock");
        check("sqlite://a.db", "the URL of the store does not begin with mysql://");
        check("mysql://me:secret@db", "the URL of the store names no database");
        check("mysql://me:secret@db:x/m", "the URL of the store is not of the form mysql://USER@HOST:PORT/DATABASE");
    }

    #[test]
    fn the_password_is_not_shown() {
        let address = Address { host: "db".into(), password: "hunter2".into(), ..Address::default() };
        let (options, url) = (Options::from_address(&address), Options::from_url("mysql://u:hunter2@h/d").unwrap());
        for shown in [format!("{options:?} {options}"), format!("{url:?} {url}")] {
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }
}
