//! Changes of a cluster's machines or tables, which only a simulation can make.

use std::fmt;

use crate::{
    deployment::Deployment,
    fault::Target,
    fields::{Fields, name_of, named},
    notation::text,
};

/// A change that stops processes, and starts them again.
#[derive(Clone, Debug, PartialEq)]
pub enum Alteration {
    /// Restarts processes with a release that has the next data format.
    Upgrade(Target),
    /// Restarts processes with the present release.
    Downgrade(Target),
    /// Copies a cluster's database to this number of shards, as `meridian store copy --shards` does.
    Reshard(String, u32),
    /// Damages a whole table of a cluster, which nobody is told.
    DamageTable(String, Table, TableHarm),
    /// Makes a replica of a cluster's database, which has every write, its primary.
    SwitchDatabase(String),
}

/// A table of a cluster's database.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Table {
    /// The range ID and the record of each shard.
    Shards,
    /// The records and items of runs.
    Runs,
    /// The pointer from each workflow ID to its current run.
    CurrentRuns,
    /// The batches of events.
    Histories,
    /// The queues of shards, without their replication tasks.
    Tasks,
    /// The replication tasks.
    ReplicationTasks,
    /// The visibility records.
    Visibility,
    /// The records of namespaces.
    Namespaces,
    /// The namespace replication queue.
    NamespaceMessages,
    /// The records of peers.
    Clusters,
    /// The documents of the control plane, such as the quorum's log.
    Documents,
    /// The processes of the cluster.
    Members,
    /// The whole database, as in a snapshot of its disk.
    All,
}

/// What happens to a table.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TableHarm {
    /// Its rows are those of the cluster's latest backup again.
    RollBack,
    /// Its rows are lost.
    DropRows,
    /// Each of its rows loses its last byte.
    TruncateRows,
}

impl Table {
    /// Each table with its name in a file.
    pub const NAMES: [(&str, Self); 13] = [
        ("shards", Self::Shards),
        ("runs", Self::Runs),
        ("currentRuns", Self::CurrentRuns),
        ("histories", Self::Histories),
        ("tasks", Self::Tasks),
        ("replicationTasks", Self::ReplicationTasks),
        ("visibility", Self::Visibility),
        ("namespaces", Self::Namespaces),
        ("namespaceMessages", Self::NamespaceMessages),
        ("clusters", Self::Clusters),
        ("documents", Self::Documents),
        ("members", Self::Members),
        ("all", Self::All),
    ];

    /// Whether a harm can be done to it. Only rows of plain bytes can be cut short, and `loseDatabase` empties all tables.
    #[must_use]
    pub fn allows(self, harm: TableHarm) -> bool {
        match harm {
            TableHarm::RollBack => true,
            TableHarm::DropRows => self != Self::All,
            TableHarm::TruncateRows => {
                matches!(
                    self,
                    Self::Shards | Self::Namespaces | Self::NamespaceMessages | Self::Clusters | Self::Documents
                )
            }
        }
    }
}

impl TableHarm {
    /// Each harm with its name in a file.
    pub const NAMES: [(&str, Self); 3] =
        [("rollBack", Self::RollBack), ("dropRows", Self::DropRows), ("truncateRows", Self::TruncateRows)];
}

impl Alteration {
    pub(crate) const KEYS: [&str; 5] = ["upgrade", "downgrade", "reshard", "switchDatabase", "damageTable"];

    /// `key` is one of [`Self::KEYS`].
    pub(crate) fn read(key: &'static str, fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        Some(match key {
            "upgrade" => Self::Upgrade(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "downgrade" => Self::Downgrade(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "switchDatabase" => Self::SwitchDatabase(deployment.cluster(fields, key)?),
            "reshard" => {
                let shards = fields.require("shards", "8").number("shards", 1..=config::MAX_HISTORY_SHARDS.into());
                Self::Reshard(deployment.cluster(fields, key)?, shards? as u32)
            }
            _ => {
                let table = fields.require("table", "shards").parsed("table", |text| named(text, &Table::NAMES));
                let harm = fields.require("how", "rollBack").parsed("how", |text| named(text, &TableHarm::NAMES));
                let (cluster, table, harm) = (deployment.cluster(fields, key)?, table?, harm?);
                if !table.allows(harm) {
                    fields.problem("how", format!("cannot be done to the table {}", name_of(table, &Table::NAMES)));
                }
                Self::DamageTable(cluster, table, harm)
            }
        })
    }
}

impl fmt::Display for Alteration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Upgrade(target) => write!(f, "upgrade: {target}"),
            Self::Downgrade(target) => write!(f, "downgrade: {target}"),
            Self::SwitchDatabase(cluster) => write!(f, "switchDatabase: {}", text(cluster)),
            Self::Reshard(cluster, shards) => write!(f, "reshard: {}, shards: {shards}", text(cluster)),
            Self::DamageTable(cluster, table, harm) => {
                let (table, harm) = (name_of(*table, &Table::NAMES), name_of(*harm, &TableHarm::NAMES));
                write!(f, "damageTable: {}, table: {table}, how: {harm}", text(cluster))
            }
        }
    }
}
