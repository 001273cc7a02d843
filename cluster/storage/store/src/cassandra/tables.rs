//! The open tables of a keyspace.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    Failed, Unavailable,
    cassandra::{nodes::Nodes, options::Options, records::Records},
    server,
    server::schema::SchemaState,
};

/// The tables of a keyspace.
pub(crate) struct Tables {
    pub(super) session: Arc<scylla::client::session::Session>,
    pub(crate) records: Records,
    pub(crate) nodes: Nodes,
    /// A fingerprint that differs in a copy of the keyspace.
    pub(crate) fingerprint: i64,
    /// One lock per shared partition, which serializes this process's writes to it.
    partition_locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl Tables {
    pub(crate) async fn open(options: &Options) -> Result<Self, Failed> {
        Self::open_if(options, |found| {
            server::schema::check_version(options, found, crate::cassandra::schema::latest())
        })
        .await
    }

    /// Opens them in any schema version that can be read.
    pub(crate) async fn open_for_reading(options: &Options) -> Result<Self, Failed> {
        Self::open_if(options, |found| {
            server::schema::check_readable(options, found, 1, crate::cassandra::schema::latest())
        })
        .await
    }

    async fn open_if(
        options: &Options,
        check: impl FnOnce(SchemaState) -> Result<i64, Failed>,
    ) -> Result<Self, Failed> {
        let failed = |cause: Unavailable| Failed(format!("{options} cannot be opened: {cause}"));
        let session = Arc::new(crate::cassandra::session::connect_to_one_datacenter(options).await?);
        let (found, fingerprint) = crate::cassandra::schema::read_state(&session, options).await?;
        check(found)?;
        session
            .use_keyspace(&options.keyspace, true)
            .await
            .map_err(crate::cassandra::session::unavailable)
            .map_err(failed)?;
        let records = Records::prepare(session.clone(), options.serial_consistency).await.map_err(failed)?;
        Ok(Self {
            records,
            nodes: Nodes::prepare(session.clone()).await.map_err(failed)?,
            session,
            fingerprint,
            partition_locks: Mutex::default(),
        })
    }

    pub(crate) fn partition_lock(&self, partition: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.partition_locks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(partition.to_owned())
            .or_default()
            .clone()
    }
}
