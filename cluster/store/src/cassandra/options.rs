//! Where a keyspace is, and how it is used.

use std::{fmt, sync::Arc, time::Duration};

pub use scylla::statement::{Consistency, SerialConsistency};

/// A keyspace of Cassandra or ScyllaDB.
#[derive(Clone)]
pub struct Options {
    /// Some of its nodes, as `host:port`. They name the others.
    pub nodes: Vec<String>,
    /// Its name.
    pub keyspace: String,
    /// The only datacenter that is asked; `None`: there is only one.
    pub datacenter: Option<String>,
    /// A user and a password.
    pub login: Option<(String, String)>,
    /// TLS to the nodes.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Of reads and writes. Each read must meet each write in one replica.
    pub consistency: Consistency,
    /// Of conditions.
    pub serial_consistency: SerialConsistency,
    /// Connections to each node.
    pub connections: usize,
    /// How long a connection may take to stand.
    pub connect_timeout: Duration,
    /// How long an answer may take.
    pub timeout: Duration,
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
