//! The PostgreSQL server that the clusters of a deployment share, and its counters.

use std::fs;

use anyhow::Context;

use crate::usage;

/// A server with synchronous commits.
pub(super) struct Database(pub(super) scratch_postgres::Server);

impl Database {
    pub(super) fn start() -> Self {
        Self(scratch_postgres::Server::start(&["shared_buffers=512MB", "max_connections=800"]))
    }

    /// The CPU time of all its processes, including those that have ended.
    pub(super) fn cpu_seconds(&self) -> anyhow::Result<f64> {
        let file = fs::read_to_string(self.0.folder().join("data/postmaster.pid"))?;
        usage::cpu_seconds_with_children(file.lines().next().context("postmaster.pid is empty")?.parse()?)
    }

    /// The transactions that have written anything.
    pub(super) fn commits(&self) -> anyhow::Result<f64> {
        self.number("postgres", "SELECT pg_snapshot_xmax(pg_current_snapshot())")
    }

    pub(super) fn wal_bytes(&self) -> anyhow::Result<f64> {
        self.number("postgres", "SELECT pg_current_wal_lsn() - '0/0'")
    }

    /// The pages that were read, from memory or from disk. Busy sessions report them once a second.
    pub(super) fn pages_read(&self) -> anyhow::Result<f64> {
        self.number("postgres", "SELECT sum(blks_hit + blks_read) FROM pg_stat_database WHERE datname LIKE 'd%'")
    }

    /// The live rows in all tables of a database.
    pub(super) fn rows(&self, database: &str) -> anyhow::Result<f64> {
        let counts = "SELECT string_agg(format('(SELECT count(*) FROM %I)', relname), ' + ') FROM pg_stat_user_tables";
        self.number(database, &format!("SELECT {}", self.0.ask(database, counts)))
    }

    fn number(&self, database: &str, query: &str) -> anyhow::Result<f64> {
        Ok(self.0.ask(database, query).parse()?)
    }
}
