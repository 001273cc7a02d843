//! `meridian quorum rebuild`: a new quorum from the state of a survivor.

use std::fmt;

use os::Failed;
use proto::meridian::quorum::v1::{RebuildRequest, RebuildResponse, quorum_service_client::QuorumServiceClient};
use replicator_types::placement::IdSet;
use reports::text::Text;
use serde::Serialize;

use crate::{CommandResult, Output, connection::Address, output::confirm};

/// Options for rebuilding the quorum.
#[derive(Debug, clap::Args)]
pub struct Rebuild {
    /// Show what would happen, and change nothing.
    #[arg(long, visible_alias = "dry-run", conflicts_with = "yes")]
    plan: bool,
    /// Skip the confirmation prompt.
    #[arg(short, long)]
    yes: bool,
    /// Reason to record in the quorum's journal.
    #[arg(long, default_value = "")]
    reason: String,
    #[command(flatten)]
    address: Address,
}

impl Rebuild {
    pub(super) async fn run(&self, output: Output) -> Result<(), Failed> {
        if !self.yes {
            let plan = self.call(true).await?;
            if self.plan || output == Output::Text {
                plan.write(output)?;
            }
            if self.plan {
                return Ok(());
            }
            if output != Output::Text || !confirm("Rebuild the quorum?") {
                return Err(Failed("the quorum was not rebuilt (use --yes to skip the prompt)".into()));
            }
        }
        self.call(false).await?.write(output)
    }

    async fn call(&self, is_plan: bool) -> Result<NewQuorum, Failed> {
        let request = RebuildRequest { is_plan, reason: self.reason.clone() };
        let response = QuorumServiceClient::new(self.address.connect().await?).rebuild(request).await;
        let response = response.map_err(|status| self.address.failed("rebuild the quorum", &status))?;
        Ok(NewQuorum::of(response.into_inner(), is_plan))
    }
}

/// What a new quorum begins with.
#[derive(Debug, Serialize)]
struct NewQuorum {
    /// Whether nothing has changed yet.
    plan: bool,
    /// The member whose copy of the state is the newest.
    source: Text,
    from_backup: bool,
    /// The other members that answer with their own stores, with empty or restored ones, and not at all.
    present: Vec<Text>,
    replaced: Vec<Text>,
    silent: Vec<Text>,
    namespaces: Vec<Text>,
    waiting_for_replica: Vec<Text>,
    failovers: Vec<Failover>,
}

#[derive(Debug, Serialize)]
struct Failover {
    namespace: Text,
    /// `None` if all workflow IDs move.
    ids: Option<Text>,
    from: Text,
    to: Text,
    failover_version: i64,
    why: Text,
}

impl NewQuorum {
    fn of(response: RebuildResponse, plan: bool) -> Self {
        let texts = |names: Vec<String>| names.into_iter().map(Text::from).collect();
        let failovers = response.failovers.into_iter().map(|it| Failover {
            namespace: it.what.into(),
            ids: IdSet::from_wire(&it.ids).filter(|ids| !ids.is_all()).map(|ids| ids.to_string().into()),
            from: it.from.into(),
            to: it.to.into(),
            failover_version: it.failover_version,
            why: it.why.into(),
        });
        Self {
            plan,
            source: response.source.into(),
            from_backup: response.is_from_backup,
            present: texts(response.present),
            replaced: texts(response.replaced),
            silent: texts(response.silent),
            namespaces: texts(response.namespaces),
            waiting_for_replica: texts(response.waiting_for_replica),
            failovers: failovers.collect(),
        }
    }
}

impl fmt::Display for NewQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: &[Text]| Vec::from_iter(names.iter().map(Text::cell)).join(", ");
        let (source, origin) = (&self.source, if self.from_backup { ", which is from a backup" } else { "" });
        match self.plan {
            true => writeln!(f, "The new quorum would begin with the state of {source}{origin}.")?,
            false => writeln!(f, "The quorum was rebuilt with the state of {source}{origin}.")?,
        }
        let lists = [
            ("Policies that are kept", &self.namespaces),
            ("Members that join with their own stores", &self.present),
            ("Members with an empty or restored store", &self.replaced),
            ("Members that do not answer", &self.silent),
            ("Namespaces that take no writes until they have a synchronous replica", &self.waiting_for_replica),
        ];
        for (title, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            writeln!(f, "{title}: {}", list(names))?;
        }
        for Failover { namespace, ids, from, to, why, .. } in &self.failovers {
            let part = ids.as_ref().map(|ids| format!(" ({ids})")).unwrap_or_default();
            writeln!(f, "Failover of {namespace}{part} from {from} to {to}: {why}.")?;
        }
        if !self.silent.is_empty() {
            writeln!(
                f,
                "Warning: if the members that do not answer are only cut off, they can go on serving as the old quorum. That is a \
                 split brain. When they meet the new quorum, they join it, and the writes of both sides are resolved as conflicts."
            )?;
        }
        if self.plan { Ok(()) } else { writeln!(f, "Run `meridian status` for the next step.") }
    }
}
