//! What the heartbeats to a peer have shown. An open connection shows nothing: a frozen machine keeps it open.

use std::time::Duration;

use proto::meridian::doctor::v1::{ClusterState, Heartbeat};
use reports::time::format_duration;

/// The evidence about one peer.
#[derive(Clone, Debug, Default)]
pub struct Contact {
    /// Its gRPC address.
    pub address: String,
    /// Whether it is a Temporal cluster.
    pub is_temporal: bool,
    /// The time since it last answered with the known database; `None` if it has not since this process started.
    pub last_answer: Option<Duration>,
    /// How long that answer took.
    pub round_trip: Option<Duration>,
    /// What it said then. Temporal only identifies itself, and so does a peer that refuses the question.
    pub heartbeat: Option<Heartbeat>,
    /// Whether a heartbeat has failed since.
    pub has_failed: bool,
    /// Whether the last heartbeat was answered with another database.
    pub has_other_database: bool,
    /// Why its data format rules out replication, and the way out, as a clause.
    pub outdated_format: Option<String>,
}

impl Contact {
    /// Whether the peer has answered lately, with the known database.
    #[must_use]
    pub fn is_answering(&self) -> bool {
        !self.has_failed && self.last_answer.is_some_and(|age| age < HEARTBEAT_INTERVAL + HEARTBEAT_TIMEOUT)
    }

    /// Whether the next answer is not overdue yet.
    #[must_use]
    pub fn is_punctual(&self) -> bool {
        self.state() == ClusterState::Up && self.last_answer < Some(HEARTBEAT_INTERVAL * 3 / 2)
    }

    /// Whether the peer has not answered for longer than the restart of a frontend explains.
    pub(crate) fn is_silent(&self) -> bool {
        let is_overdue = self.last_answer.is_none_or(|age| RECONNECT_TIME <= age);
        self.state() == ClusterState::Unspecified && self.refusal().is_none() && is_overdue
    }

    /// Why this cluster refuses a peer that answers, and the way out.
    pub(crate) fn refusal(&self) -> Option<&String> {
        self.outdated_format.as_ref().filter(|_| self.is_answering())
    }

    /// What the peer says about itself, while that is recent.
    pub(crate) fn report(&self) -> Option<&Heartbeat> {
        self.heartbeat.as_ref().filter(|_| self.is_answering())
    }

    /// The verdict on the peer.
    #[must_use]
    pub fn state(&self) -> ClusterState {
        match self.report() {
            _ if self.has_other_database => ClusterState::OtherDatabase,
            _ if !self.is_answering() || self.refusal().is_some() => ClusterState::Unspecified,
            Some(report) if !report.fault.is_empty() => ClusterState::Faulty,
            _ => ClusterState::Up,
        }
    }

    /// Why the peer cannot be relied on, as a clause.
    #[must_use]
    pub fn problem(&self, name: &str) -> Option<String> {
        match self.state() {
            ClusterState::Up => None,
            ClusterState::Unspecified if let Some(refusal) = self.refusal() => Some(refusal.clone()),
            ClusterState::Unspecified => Some(format!("cluster {name} does not respond ({})", self.evidence())),
            ClusterState::Faulty => self.report().map(|it| format!("cluster {name} cannot write: {}", it.fault)),
            ClusterState::OtherDatabase => {
                Some(format!("cluster {name} has another database than the one that its peers know"))
            }
        }
    }

    /// The age of the last answer, as a clause.
    pub(crate) fn evidence(&self) -> String {
        match self.last_answer {
            Some(age) => format!("it was last heard {} ago", format_duration(age)),
            None => "it was not heard since this process started".into(),
        }
    }
}

/// The time between an answer and the next heartbeat.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// How long an answer may take. It covers a TLS handshake between continents.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(2_500);

const RECONNECT_TIME: Duration = Duration::from_secs(3);
