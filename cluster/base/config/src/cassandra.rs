//! `persistence.datastores.NAME.cassandra`: connection settings for a keyspace.

use std::{fmt, net::Ipv6Addr, time::Duration};

use crate::{address, report::Report, section::Section, tls::TlsClient};

/// A keyspace of Cassandra or ScyllaDB.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Keyspace {
    /// The contact points, as `host:port`.
    pub nodes: Vec<String>,
    /// The keyspace's name.
    pub name: String,
    /// The only datacenter that is queried.
    pub datacenter: Option<String>,
    /// The credentials.
    pub login: Option<Login>,
    /// TLS to the nodes; `None` if disabled.
    pub tls: Option<TlsClient>,
    /// Whether reads and writes need a quorum across all datacenters (`QUORUM` rather than `LOCAL_QUORUM`).
    pub is_quorum_global: bool,
    /// The same for conditional writes (`SERIAL` rather than `LOCAL_SERIAL`).
    pub is_serial_global: bool,
    /// Connections per node; `None` for the default.
    pub connections: Option<usize>,
    /// The timeout for establishing a connection.
    pub connect_timeout: Option<Duration>,
    /// The timeout of a request.
    pub timeout: Option<Duration>,
    /// Whether the operator accepts that a power cut loses the writes that a periodic commit log has not synced.
    pub allows_periodic_commit_log: bool,
}

/// Credentials for a server.
#[derive(Clone, Eq, PartialEq)]
pub struct Login {
    /// The user name.
    pub user: String,
    /// The password. Never printed.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Login {
    /// Reads the user at `key` and the `password` beside it. Returns `None` if there is no user.
    pub(crate) fn read<'a>(section: &mut Section<'a>, key: &'a str, report: &mut Report) -> Option<Self> {
        let (user, password) = section.text(key, report).zip(section.text("password", report))?;
        (!user.is_empty()).then_some(Self { user, password })
    }
}

impl Keyspace {
    /// Parses a comma-separated list of nodes. Nodes without a port get `port`, or else the default port.
    #[must_use]
    pub fn nodes(hosts: &str, port: Option<u16>) -> Option<Vec<String>> {
        let port = port.unwrap_or(9042);
        let node = |host: &str| match host {
            _ if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
            _ if host.contains(':') && !host.ends_with(']') => host.to_owned(),
            _ => format!("{host}:{port}"),
        };
        hosts.split(',').map(|host| Some(node(host.trim())).filter(|node| address::can_be_dialled(node))).collect()
    }

    pub(crate) fn read(mut section: Section<'_>, report: &mut Report) -> Option<Self> {
        let hosts = section.required_text("hosts", "a comma-separated list of hosts", report);
        let nodes = hosts.zip(section.port("port", report)).and_then(|(hosts, port)| {
            let nodes = Self::nodes(&hosts, port);
            if nodes.is_none() {
                report.problem(
                    section.path("hosts"),
                    format!("is {hosts:?}; a comma-separated list of hosts is required"),
                );
            }
            nodes
        });
        let name = section.required_text("keyspace", "the name of a keyspace", report);
        let datacenter = section.text("datacenter", report).filter(|name| !name.is_empty());
        let login = Login::read(&mut section, "user", report);
        let tls = TlsClient::read_for_datastore(&mut section, report);
        if tls.iter().flatten().any(|tls| tls.verify_host && tls.server_name.is_some()) {
            report.problem(
                section.path("tls.serverName"),
                "does not exist yet; the certificate of a node must name its IP address, or set enableHostVerification: false",
            );
        }
        let connections = section.is_set("maxConns").then(|| section.integer("maxConns", 1..=1000, report)).flatten();
        let [connect_timeout, timeout] =
            ["connectTimeout", "timeout"].map(|key| section.duration(key, report).filter(|time| !time.is_zero()));
        let levels = section.section("consistency", report).and_then(|levels| read_consistency(levels, report));
        let allows_periodic_commit_log = section.boolean("allowPeriodicCommitLog", report);
        section.inert("writeTimeout", "timeout applies to writes, too", report);
        section.inert("allowedAuthenticators", "every authenticator gets the user and the password", report);
        for key in ["disableInitialHostLookup", "addressTranslator"] {
            section.refused(key, "does not exist yet; nodes are reached at the addresses that they advertise", report);
        }
        section.finish(report);
        let (is_quorum_global, is_serial_global) = levels?;
        let connections = connections.and_then(|count| usize::try_from(count).ok());
        Some(Self {
            nodes: nodes?,
            name: name?,
            datacenter,
            login,
            tls: tls?,
            is_quorum_global,
            is_serial_global,
            connections,
            connect_timeout,
            timeout,
            allows_periodic_commit_log: allows_periodic_commit_log?,
        })
    }
}

/// Weaker levels are omitted on purpose: a read could miss an acknowledged write.
fn read_consistency(mut levels: Section<'_>, report: &mut Report) -> Option<(bool, bool)> {
    let mut default = levels.section("default", report)?;
    let quorum = default.choice_ignoring_case("consistency", &[("local_quorum", false), ("quorum", true)], report);
    let serial =
        default.choice_ignoring_case("serialConsistency", &[("local_serial", false), ("serial", true)], report);
    default.finish(report);
    levels.finish(report);
    quorum.zip(serial)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn a_keyspace_as_temporal_names_it() {
        let text = "{hosts: 'a, b:1, ::1', port: 2, keyspace: k, user: me, password: hunter2, \
                    consistency: {default: {consistency: LOCAL_QUORUM, serialConsistency: SERIAL}}}";
        let (found, report) = read("c", text, Keyspace::read);
        let found = found.expect("accepted");
        assert_eq!((found.nodes.join(" ").as_str(), report.len()), ("a:2 b:1 [::1]:2", 0));
        assert!(found.is_serial_global && !found.is_quorum_global && !format!("{found:?}").contains("hunter2"));
    }

    #[test]
    fn what_could_lose_writes_or_leads_nowhere_is_refused() {
        let (_, report) = read("c", "{hosts: 'a,,b', consistency: {default: {consistency: ONE}}}", Keyspace::read);
        let keys: Vec<_> = report.iter().filter_map(|line| line.split(':').next()).collect();
        assert_eq!(keys, ["! c.hosts", "! c.keyspace", "! c.consistency.default.consistency"]);
    }
}
