//! `meridian cluster`: the processes of one cluster.

mod drain;
mod replacement;
mod shards;

use std::fmt;

use os::Failed;
use proto::meridian::membership::v1::{
    ListMembersRequest, MemberInfo, membership_service_client::MembershipServiceClient,
};
use replicator_types::time::Timestamp;
use reports::{table::Table, text::Text};
use serde::Serialize;

use crate::{CommandResult, Output, cluster::replacement::Replacement, connection::Address, terminal::wall_clock};

/// Commands for the processes of one cluster.
#[derive(Debug, clap::Subcommand)]
pub enum Processes {
    /// List the cluster's processes, as seen by the queried process.
    Members(QueryArgs),
    /// Show the owner of each shard, as seen by the queried process.
    Shards(QueryArgs),
    /// Move a process's work to the other processes before stopping it. It keeps running and forwards requests.
    Drain(ProcessArgs),
    /// Return a drained process to service.
    Resume(ProcessArgs),
    /// Commands that replace a cluster.
    #[command(flatten)]
    Replacement(Replacement),
}

/// Selects the process to query.
#[derive(Debug, clap::Args)]
pub struct QueryArgs {
    #[command(flatten)]
    address: Address,
}

/// Selects the process to query and the process to act on.
#[derive(Debug, clap::Args)]
pub struct ProcessArgs {
    /// Process to act on: its address as shown by `cluster members`, its host name if that is unique, or its ID.
    process: String,
    #[command(flatten)]
    address: Address,
}

/// The output of `cluster members`.
#[derive(Debug, Serialize)]
struct MemberList {
    members: Vec<MemberRow>,
}

/// A process.
#[derive(Debug, Serialize)]
struct MemberRow {
    host: Text,
    address: Text,
    services: Vec<String>,
    id: String,
    /// Uptime in seconds.
    age: u64,
    /// Whether its shards and task queues are assigned to other processes.
    draining: bool,
    /// Whether this is the queried process.
    asked: bool,
}

impl Processes {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Members(asked) => asked.members(output).await,
            Self::Shards(asked) => crate::cluster::shards::show(&asked.address, output).await,
            Self::Drain(ProcessArgs { process, address }) => {
                crate::cluster::drain::set(address, process, true, output).await
            }
            Self::Resume(ProcessArgs { process, address }) => {
                crate::cluster::drain::set(address, process, false, output).await
            }
            Self::Replacement(command) => command.run(output).await,
        }
    }
}

impl QueryArgs {
    async fn members(&self, output: Output) -> Result<(), Failed> {
        let Self { address } = self;
        let mut client = MembershipServiceClient::new(address.connect().await?);
        let response = client.list_members(ListMembersRequest {}).await;
        let members = response.map_err(|status| address.failed("list the members", &status))?.into_inner().members;
        let now = wall_clock();
        MemberList { members: members.into_iter().map(|member| MemberRow::new(member, now)).collect() }.write(output)
    }
}

impl MemberRow {
    fn new(member: MemberInfo, now: Timestamp) -> Self {
        let started = member.started.map_or(now, Timestamp::from);
        Self {
            host: member.host.into(),
            address: member.address.into(),
            services: member.services,
            id: member.id,
            age: now.since(started).as_secs(),
            draining: member.is_draining,
            asked: member.is_me,
        }
    }
}

impl fmt::Display for MemberList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["ADDRESS", "HOST", "SERVICES", "AGE", "STATE", ""]);
        for member in &self.members {
            table.row([
                member.address.cell(),
                member.host.cell(),
                member.services.join(","),
                format!("{} s", member.age),
                if member.draining { "drained" } else { "serving" }.to_owned(),
                if member.asked { "queried" } else { "" }.to_owned(),
            ]);
        }
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed() -> MemberList {
        let member = |host: &str, services: &str, started: i64, is_draining, is_me| MemberInfo {
            id: "3d3a2c5e-0000-4000-8000-000000000000".into(),
            host: host.into(),
            address: format!("{host}:7234"),
            services: services.split(',').map(str::to_owned).collect(),
            started: Some(Timestamp::from_millis(started).into()),
            is_draining,
            is_me,
        };
        let now = Timestamp::from_millis(90_000);
        let members =
            [member("h1", "frontend,history", 500, false, true), member("h2", "matching", 80_000, true, false)];
        MemberList { members: members.map(|member| MemberRow::new(member, now)).into() }
    }

    #[test]
    fn text() {
        let expected = "\
ADDRESS  HOST  SERVICES          AGE   STATE
h1:7234  h1    frontend,history  89 s  serving  queried
h2:7234  h2    matching          10 s  drained
";
        assert_eq!(listed().render(Output::Text), expected);
    }

    #[test]
    fn json() {
        let value: serde_json::Value = serde_json::from_str(&listed().render(Output::Json)).unwrap();
        let expected = serde_json::json!({
            "host": "h2", "address": "h2:7234", "services": ["matching"],
            "id": "3d3a2c5e-0000-4000-8000-000000000000", "age": 10, "draining": true, "asked": false,
        });
        assert_eq!(value["members"][1], expected);
    }
}
