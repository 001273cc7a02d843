//! The URL of a database or an index on the command line. No message repeats a URL, because it may contain a password.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

use config::{Keyspace, Location, Login, Pem, PemSource, SearchIndex, TlsClient, TlsIdentity};
use percent_encoding::percent_decode_str;
use store::{Failed, cassandra, mysql, postgres};

/// The unparsed argument.
#[derive(Clone)]
pub struct StoreUrl(String);

/// The store that a URL identifies.
pub enum StoreTarget {
    /// An SQLite database.
    File(PathBuf),
    /// A PostgreSQL database.
    Postgres(postgres::Options),
    /// A MySQL or MariaDB database.
    Mysql(mysql::Options),
    /// A Cassandra keyspace.
    Cassandra(cassandra::Options),
    /// An index of OpenSearch or Elasticsearch.
    Search(SearchIndex),
}

impl FromStr for StoreUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreUrl").finish_non_exhaustive()
    }
}

impl fmt::Display for StoreTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Postgres(options) => options.fmt(f),
            Self::Mysql(options) => options.fmt(f),
            Self::Cassandra(options) => options.fmt(f),
            Self::Search(index) => write!(f, "index {} at {}", index.name, index.origin),
        }
    }
}

impl StoreTarget {
    /// The main store of a cluster's configuration file.
    pub fn of_configuration(file: &Path) -> Result<Self, Failed> {
        let (config, _) = config::load(file, None).map_err(|error| Failed(error.to_string()))?;
        match &config.persistence.location {
            Location::Memory => Err(Failed(format!("the database of {} is in memory", file.display()))),
            Location::File(path) => Ok(Self::File(path.clone())),
            Location::Postgres(database) => Ok(Self::Postgres(crate::postgres_options(database))),
            Location::Mysql(database) => Ok(Self::Mysql(crate::mysql_options(database))),
            Location::Cassandra(keyspace) => crate::keyspace(keyspace).map(Self::Cassandra),
        }
    }
}

impl StoreUrl {
    /// Parses the URL. One without a scheme is the path of a file.
    pub fn read(&self) -> Result<StoreTarget, Failed> {
        let Some((scheme, rest)) = self.0.split_once("://") else {
            return Ok(StoreTarget::File(self.0.as_str().into()));
        };
        match scheme {
            "postgres" | "postgresql" => postgres::Options::from_url(&self.0).map(StoreTarget::Postgres),
            "mysql" | "mariadb" => mysql::Options::from_url(&self.0).map(StoreTarget::Mysql),
            "cassandra" | "http" | "https" => read(scheme, rest),
            _ => Err(invalid_url("expected postgres://, mysql://, cassandra://, http:// or https://")),
        }
    }
}

/// Parses `USER:PASSWORD@HOSTS/NAME?KEY=VALUE`. The keys are those of the configuration file.
fn read(scheme: &str, rest: &str) -> Result<StoreTarget, Failed> {
    let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let pair =
        |text: &str, sign| text.split_once(sign).map_or((plain(text), String::new()), |(a, b)| (plain(a), plain(b)));
    let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(pair(login, ':')), rest));
    let login = login.map(|(user, password)| Login { user, password });
    let (rest, settings) = rest.split_once('?').unwrap_or((rest, ""));
    let (hosts, name) = rest
        .split_once('/')
        .filter(|(_, name)| !name.is_empty())
        .ok_or_else(|| invalid_url("expected a name after the host"))?;
    let mut settings: BTreeMap<_, _> = settings.split_terminator('&').map(|setting| pair(setting, '=')).collect();
    let mut file =
        |key: &str| settings.remove(key).map(|path| Pem { path: key.into(), source: PemSource::File(path.into()) });
    let (authority, identity) = match (file("caFile"), file("certFile"), file("keyFile")) {
        (authority, Some(certificate), Some(key)) => (authority, Some(TlsIdentity { certificate, key })),
        (authority, None, None) => (authority, None),
        _ => return Err(invalid_url("certFile and keyFile must be set together")),
    };
    let mut switch = |key| {
        settings
            .remove(key)
            .map(|value| value.parse())
            .transpose()
            .map_err(|_| invalid_url(&format!("{key} must be true or false")))
    };
    let is_secured = switch("tls")?.unwrap_or(authority.is_some() || identity.is_some());
    let verify_host = switch("enableHostVerification")?.unwrap_or(scheme != "http");
    let allows_periodic_commit_log = switch("allowPeriodicCommitLog")?.unwrap_or_default();
    let tls = TlsClient {
        identity,
        authorities: authority.into_iter().collect(),
        verify_host,
        ..TlsClient::with_system_roots("the URL")
    };
    let datacenter = settings.remove("datacenter");
    if !settings.is_empty() {
        return Err(invalid_url(
            "the valid keys are datacenter, allowPeriodicCommitLog, tls, caFile, certFile, keyFile and enableHostVerification",
        ));
    }
    let name = name.to_owned();
    match scheme {
        "cassandra" => {
            let nodes = Keyspace::nodes(hosts, None).ok_or_else(|| invalid_url("a host is not HOST or HOST:PORT"))?;
            let keyspace = Keyspace {
                nodes,
                name,
                datacenter,
                login,
                tls: is_secured.then_some(tls),
                allows_periodic_commit_log,
                ..Keyspace::default()
            };
            crate::keyspace(&keyspace).map(StoreTarget::Cassandra)
        }
        "http" if is_secured => Err(invalid_url("TLS needs https://")),
        _ if !SearchIndex::is_valid_name(&name) => {
            Err(invalid_url("an index name may have lowercase letters, digits and - _ ."))
        }
        _ => Ok(StoreTarget::Search(SearchIndex { origin: format!("{scheme}://{hosts}"), name, login, tls })),
    }
}

fn invalid_url(why: &str) -> Failed {
    Failed(format!("invalid store URL: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_its_store_and_never_shows_the_password() {
        for (url, expected) in [
            ("cassandra://me:hunter2@a,b:1/k?datacenter=east", "keyspace k at a:9042,b:1"),
            ("http://me:hunter2/?@@es:9200/runs", "index runs at http://es:9200"),
            ("cassandra://me:hunter2@a", "expected a name after the host"),
            ("cassandra://a/k?password=hunter2", "and enableHostVerification"),
            ("http://me:hunter2@es/runs?tls=true", "TLS needs https://"),
            ("https://me:hunter2@es/*", "digits and - _ ."),
        ] {
            let url = StoreUrl(url.into());
            let message = url.read().map_or_else(|failed| failed.0, |named| named.to_string());
            assert!(message.ends_with(expected) && !format!("{message}{url:?}").contains("hunter2"), "{message}");
        }
    }
}
