//! What the operator reads in the JSON output of `status`, `policy` and `failover --plan`.

use scenario::CommandLine;
use serde::Deserialize;

use super::{members::Member, operator::Operator};
use crate::{client::NAMESPACE, quorum::calls::CallResult};

#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) headline: Option<String>,
    pub(super) findings: Vec<Finding>,
    clusters: Vec<Named>,
    namespaces: Vec<Namespace>,
    quorum: Quorum,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Finding {
    severity: String,
    pub(super) text: String,
    pub(super) advice: String,
    command: Option<String>,
    pub(super) namespaces: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Named {
    name: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct Namespace {
    name: String,
    pub(super) active: String,
    /// Set if the namespace is split.
    pub(super) shares: Option<String>,
    pub(super) clusters: Vec<String>,
    availability: String,
}

#[derive(Debug, Deserialize)]
struct Quorum {
    members: Vec<QuorumMember>,
}

#[derive(Debug, Deserialize)]
struct QuorumMember {
    name: String,
    votes: bool,
}

#[derive(Deserialize)]
struct Policies {
    policies: Vec<Policy>,
    may_be_outdated: bool,
}

#[derive(Debug, Deserialize)]
pub(super) struct Policy {
    mode: String,
    durability: String,
    /// Why zero RPO is not in force.
    unprotected: Option<String>,
    /// That of the home.
    #[serde(flatten)]
    home: Share,
    #[serde(default)]
    shares: Vec<Share>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Share {
    pub(super) active: String,
    /// The synchronous replica.
    pub(super) confirmed_by: Option<String>,
}

/// The plan for the IDs of one cluster. For IDs that are in the target already, `failover --plan` prints a result
/// without these fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FailoverPlan {
    pub(super) from: String,
    safe: bool,
    would_lose: Unreplicated,
}

#[derive(Debug, Default, Deserialize)]
struct Unreplicated {
    events: i64,
    bytes: i64,
    at_least: bool,
}

impl Operator {
    pub(super) async fn status(&self, at: &Member) -> CallResult<Status> {
        self.read(at, "status").await?.pop().ok_or_else(|| "`status` has printed nothing".into())
    }

    /// `None` if the namespace has no policy.
    pub(super) async fn policy(&self, at: &Member) -> CallResult<Option<Policy>> {
        let all = self.read::<Policies>(at, &format!("policy {NAMESPACE}")).await?;
        let Some(Policies { policies, may_be_outdated }) = all.into_iter().next() else { return Ok(None) };
        let mut policy = policies.into_iter().next();
        // The cluster says that it does not know the present replicas, so it claims nothing about them.
        for outdated in policy.iter_mut().filter(|_| may_be_outdated) {
            outdated.shares.iter_mut().chain([&mut outdated.home]).for_each(|share| share.confirmed_by = None);
        }
        Ok(policy)
    }

    pub(super) async fn failover_plans(&self, to: &Member) -> CallResult<Vec<FailoverPlan>> {
        self.read(to, &format!("failover {NAMESPACE} --to {} --plan --alone", to.name)).await
    }
}

impl Status {
    /// The namespace of the clients.
    pub(super) fn namespace(&self) -> Option<&Namespace> {
        self.namespaces.iter().find(|it| it.name == NAMESPACE)
    }

    pub(super) fn says_served(&self) -> bool {
        self.namespace().is_some_and(|it| it.availability == "served")
    }

    pub(super) fn is_voter(&self, member: &Member) -> bool {
        self.quorum.members.iter().any(|it| it.name == member.name && it.votes)
    }

    /// Whether a cluster is a peer, or a member of the quorum.
    pub(super) fn knows(&self, member: &Member) -> bool {
        let mut names = self.clusters.iter().map(|it| &it.name).chain(self.quorum.members.iter().map(|it| &it.name));
        names.any(|name| name == member.name)
    }
}

impl Finding {
    pub(super) fn is_critical(&self) -> bool {
        self.severity == "critical"
    }

    /// The advised command without the word `meridian`, unless it only shows something.
    pub(super) fn change(&self) -> Option<&str> {
        let line = self.command.as_deref()?.strip_prefix("meridian ")?;
        (!CommandLine::split(line).only_shows()).then_some(line)
    }
}

impl Policy {
    pub(super) fn is_automatic(&self) -> bool {
        self.mode == "automatic"
    }

    /// Whether the cluster says that it does not hear from this replica, and so cannot know what has become of its database.
    pub(super) fn misses(&self, replica: &Member) -> bool {
        let clause = format!("the synchronous replica {} does not respond", replica.name);
        self.unprotected.as_ref().is_some_and(|reason| reason.split(". Also, ").any(|share| share.ends_with(&clause)))
    }

    pub(super) fn is_synchronous(&self) -> bool {
        self.is_automatic() && self.durability != "local"
    }

    /// Whether writes stop without a replica.
    pub(super) fn waits_for_replica(&self) -> bool {
        self.durability == "remote-or-wait"
    }

    pub(super) fn shares(&self) -> &[Share] {
        if self.shares.is_empty() { std::slice::from_ref(&self.home) } else { &self.shares }
    }
}

impl FailoverPlan {
    /// Whether it says "safe. No blockers, and no data loss".
    pub(super) fn says_nothing_would_be_lost(&self) -> bool {
        let Unreplicated { events, bytes, at_least } = self.would_lose;
        self.safe && events == 0 && bytes == 0 && !at_least
    }
}
