//! `meridian quorum`: the quorum's members, availability and journal.

mod rebuild;

use std::{fmt, time::Duration};

use os::Failed;
use proto::meridian::doctor::v1::{
    ClusterHealth, ClusterState, DiagnoseRequest, doctor_service_client::DoctorServiceClient,
};
use proto::meridian::quorum::v1::{
    AddMemberRequest, GetQuorumRequest, GetQuorumResponse, RemoveMemberRequest, SetPausedRequest,
    quorum_service_client::QuorumServiceClient,
};
use replicator_types::time::duration;
use reports::{journal::Journal, table::Table, text::Text, time::format_duration};
use serde::Serialize;

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    output::write_note,
    quorum::rebuild::Rebuild,
};

/// Commands for managing the quorum.
#[derive(Debug, clap::Subcommand)]
pub enum QuorumCommand {
    /// Show the members, and whether a majority is available.
    Status(QueryArgs),
    /// Add a connected cluster or a witness. The first addition creates the quorum, together with the queried cluster.
    Add(Add),
    /// Remove a member.
    Remove(Remove),
    /// Found a new quorum in the queried cluster, after the old one has lost its majority. Policies, pauses and the journal are
    /// kept.
    Rebuild(Rebuild),
    /// Pause automatic failover for maintenance. While it is paused, clusters serve requests without a majority.
    Pause(Pause),
    /// Resume automatic failover.
    Resume(Pause),
    /// Show the journal of the quorum's decisions.
    Journal(QueryArgs),
}

/// Selects the cluster to query.
#[derive(Debug, clap::Args)]
pub struct QueryArgs {
    #[command(flatten)]
    address: Address,
}

/// The member to add.
#[derive(Debug, clap::Args)]
pub struct Add {
    /// Name of a connected cluster.
    #[arg(required_unless_present = "witness", conflicts_with = "witness")]
    cluster: Option<String>,
    /// Address of a witness.
    #[arg(long, value_name = "HOST:PORT")]
    witness: Option<String>,
    #[command(flatten)]
    address: Address,
}

/// The member to remove.
#[derive(Debug, clap::Args)]
pub struct Remove {
    /// Name of the member.
    name: String,
    #[command(flatten)]
    address: Address,
}

/// Scope of a pause or resume.
#[derive(Debug, clap::Args)]
pub struct Pause {
    /// Apply to this namespace only.
    #[arg(short, long)]
    namespace: Option<String>,
    /// Reason to record in the quorum's journal.
    #[arg(long, default_value = "")]
    reason: String,
    #[command(flatten)]
    address: Address,
}

impl QuorumCommand {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Status(at) => QuorumStatus::of(fetch_state(&at.address, "show the quorum").await?).write(output),
            Self::Journal(at) => Journal::of(fetch_state(&at.address, "show the journal").await?).write(output),
            Self::Add(add) => {
                let doing = "add the member";
                let (cluster, address) =
                    (add.cluster.clone().unwrap_or_default(), add.witness.clone().unwrap_or_default());
                let request = AddMemberRequest { cluster, address };
                refuse_lost_database(&add.address).await?;
                let added = client(&add.address).await?.add_member(request).await;
                let added = added.map_err(|status| add.address.failed(doing, &status))?.into_inner();
                let name = Text::from(added.member.unwrap_or_default().name);
                write_note(&format!("meridian: {name} is a member of the quorum"));
                QuorumStatus::of(fetch_state(&add.address, "show the quorum").await?).write(output)
            }
            Self::Remove(remove) => {
                let request = RemoveMemberRequest { name: remove.name.clone() };
                let removed = client(&remove.address).await?.remove_member(request).await;
                removed.map_err(|status| remove.address.failed("remove the member", &status))?;
                QuorumStatus::of(fetch_state(&remove.address, "show the quorum").await?).write(output)
            }
            Self::Rebuild(rebuild) => rebuild.run(output).await,
            Self::Pause(pause) => pause.set(true, output).await,
            Self::Resume(pause) => pause.set(false, output).await,
        }
    }
}

impl Pause {
    async fn set(&self, is_paused: bool, output: Output) -> Result<(), Failed> {
        let namespace = self.namespace.clone().unwrap_or_default();
        let request = SetPausedRequest { namespace, is_paused, reason: self.reason.clone() };
        let set = client(&self.address).await?.set_paused(request).await;
        let doing = if is_paused { "pause" } else { "resume" };
        set.map_err(|status| self.address.failed(doing, &status))?;
        QuorumStatus::of(fetch_state(&self.address, "show the quorum").await?).write(output)
    }
}

async fn client(address: &Address) -> Result<QuorumServiceClient<Connection>, Failed> {
    Ok(QuorumServiceClient::new(address.connect().await?))
}

/// A cluster that has lost its database knows no quorum, and would found a second one beside that of its peers.
async fn refuse_lost_database(address: &Address) -> Result<(), Failed> {
    let request = DiagnoseRequest { is_brief: true, max_drill_age: None };
    // A witness makes no diagnosis, and founds no quorum either.
    let diagnosis = DoctorServiceClient::new(address.connect().await?).diagnose(request).await;
    let called = diagnosis.ok().and_then(|it| it.into_inner().clusters.into_iter().next());
    match called.filter(|it| it.state() == ClusterState::OtherDatabase) {
        Some(ClusterHealth { name, .. }) => Err(Failed(format!(
            "cannot add the member: cluster {name} has another database than the one that its peers know; send the command to one of them"
        ))),
        None => Ok(()),
    }
}

/// Fetch the quorum's state from a cluster.
pub(super) async fn fetch_state(address: &Address, doing: &str) -> Result<GetQuorumResponse, Failed> {
    let response = client(address).await?.get_quorum(GetQuorumRequest {}).await;
    Ok(response.map_err(|status| address.failed(doing, &status))?.into_inner())
}

/// The quorum as one cluster sees it.
#[derive(Debug, Default, Serialize)]
pub(super) struct QuorumStatus {
    members: Vec<Member>,
    /// `None` if there is no leader, in which case the quorum can make no decisions.
    leader: Option<Text>,
    paused: bool,
    /// Remaining lease time of the queried cluster; `None` if it has no lease.
    lease_seconds: Option<f64>,
    /// How many more members can fail before the majority is lost.
    spare: usize,
    findings: Vec<Text>,
}

#[derive(Debug, Serialize)]
struct Member {
    name: Text,
    address: Text,
    witness: bool,
    votes: bool,
    last_heard_seconds: Option<f64>,
    trouble: Option<Text>,
}

impl QuorumStatus {
    pub(super) fn of(response: GetQuorumResponse) -> Self {
        let decisions = response.decisions.unwrap_or_default();
        let members = response.members.into_iter().map(|status| {
            let member = decisions.members.iter().find(|member| member.name == status.name);
            let last_contact = status.heard.as_ref().map(|last_contact| duration(Some(last_contact)).as_secs_f64());
            Member {
                name: status.name.clone().into(),
                address: member.map(|member| member.address.clone()).unwrap_or_default().into(),
                witness: member.is_some_and(|member| member.is_witness),
                votes: status.is_voter,
                last_heard_seconds: last_contact,
                trouble: [status.denial, status.trouble].into_iter().find(|it| !it.is_empty()).map(Into::into),
            }
        });
        let members: Vec<_> = members.collect();
        let is_available =
            |member: &&Member| member.last_heard_seconds.is_some_and(|ago| ago < MAX_CONTACT_AGE_SECONDS);
        let voters = members.iter().filter(|member| member.votes);
        let (present, needed) = (voters.clone().filter(is_available).count(), voters.count() / 2 + 1);
        Self {
            leader: (!response.leader.is_empty()).then(|| response.leader.into()),
            paused: decisions.is_paused,
            lease_seconds: response.lease.as_ref().map(|lease| duration(Some(lease)).as_secs_f64()),
            spare: present.saturating_sub(needed),
            findings: (response
                .unprotected
                .iter()
                .map(|it| format!("namespace {}: zero RPO is not in force: {}", it.namespace, it.reason)))
            .chain(response.findings)
            .map(Text::from)
            .collect(),
            members,
        }
    }

    pub(super) fn exists(&self) -> bool {
        !self.members.is_empty()
    }

    /// Describe whether the quorum is available, and how many more failures it tolerates.
    pub(super) fn availability(&self) -> String {
        let more = match (&self.leader, self.spare) {
            (None, _) => "no majority, so no decisions can be made.".to_owned(),
            (Some(leader), 0) => format!("{leader} is the leader. No further member failure can be tolerated."),
            (Some(leader), spare) => format!("{leader} is the leader. Member failures tolerated: {spare}."),
        };
        if self.paused { format!("{more}\nAutomatic failover is paused.\n") } else { more + "\n" }
    }
}

impl fmt::Display for QuorumStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.members.is_empty() {
            return writeln!(f, "No quorum is configured. Create one with `meridian quorum add`.");
        }
        let mut table = Table::new(&["MEMBER", "KIND", "ADDRESS", "LAST CONTACT", "ERROR"]);
        for member in &self.members {
            let kind = match (member.witness, member.votes) {
                (_, false) => "joining",
                (true, true) => "witness",
                (false, true) => "cluster",
            };
            let last_contact =
                member.last_heard_seconds.map(|ago| Duration::try_from_secs_f64(ago).unwrap_or_default());
            table.row([
                member.name.cell(),
                kind.to_owned(),
                member.address.cell(),
                last_contact.map_or_else(|| "never".to_owned(), |ago| format!("{} ago", format_duration(ago))),
                // The last column is not shortened, because an error may end with its way out.
                member.trouble.as_ref().map_or_else(|| "-".to_owned(), Text::to_string),
            ]);
        }
        write!(f, "{table}\n{}", self.availability())?;
        self.findings.iter().try_for_each(|finding| writeln!(f, "Finding: {finding}"))
    }
}

/// A member counts as available if its last contact was within this many seconds.
const MAX_CONTACT_AGE_SECONDS: f64 = 2.0;
