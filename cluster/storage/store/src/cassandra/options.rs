//! Connection options for a keyspace.

use std::{fmt, sync::Arc, time::Duration};

pub use scylla::statement::{Consistency, SerialConsistency};

/// A keyspace of Cassandra or ScyllaDB.
#[derive(Clone)]
pub struct Options {
    /// Contact points, as `host:port`. The other nodes are discovered from them.
    pub nodes: Vec<String>,
    /// The name of the keyspace.
    pub keyspace: String,
    /// The only datacenter that is queried; `None`: the cluster has only one.
    pub datacenter: Option<String>,
    /// A user and a password.
    pub login: Option<(String, String)>,
    /// TLS to the nodes.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Consistency level of reads and writes. Every read must overlap every write in at least one replica.
    pub consistency: Consistency,
    /// Consistency level of conditional writes.
    pub serial_consistency: SerialConsistency,
    /// Connections to each node.
    pub connections: usize,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Timeout of a request.
    pub timeout: Duration,
    /// Whether a periodic commit log is accepted with fewer than three replicas.
    pub allows_periodic_commit_log: bool,
}

impl Options {
    /// A keyspace without a password and without TLS.
    #[must_use]
    pub fn new(nodes: Vec<String>, keyspace: String) -> Self {
        Self {
            nodes,
            keyspace,
            datacenter: None,
            login: None,
            tls: None,
            consistency: Consistency::LocalQuorum,
            serial_consistency: SerialConsistency::LocalSerial,
            connections: 2,
            connect_timeout: crate::server::CONNECT_TIMEOUT,
            timeout: Duration::from_secs(10),
            allows_periodic_commit_log: false,
        }
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "keyspace {} at {}", self.keyspace, self.nodes.join(","))
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
