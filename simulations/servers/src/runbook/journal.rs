//! The checker of the quorum's journal: a failover that it records without a warning has lost nothing, and a planned operation
//! never leaves a namespace without its synchronous replica.

use std::time::Duration;

use proto::meridian::quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient};
use quorum::{Decisions, JournalEntry, Kind, timing::TICK};
use tokio::time::{Instant, sleep};

use super::{World, members::Member, truth::lacks};
use crate::{client::NAMESPACE, host::Clock, quorum::calls::with_timeout};

/// The time in the present round during which nothing has gone wrong, if the round's procedure is meant to keep the protection.
#[derive(Clone, Copy)]
pub(super) enum Calm {
    Never,
    Since(Instant),
    Between(Instant, Instant),
}

impl Calm {
    fn includes(self, time: Instant) -> bool {
        match self {
            Self::Never => false,
            Self::Since(begin) => begin <= time,
            Self::Between(begin, end) => (begin..end).contains(&time),
        }
    }
}

impl World {
    pub(super) fn end_calm(&self) {
        if let Calm::Since(begin) = self.calm.get() {
            self.calm.set(Calm::Between(begin, Instant::now()));
        }
    }

    /// Checks each entry once, for as long as the world runs.
    pub(super) async fn check_journal(&self) {
        let (clock, mut checked) = (Clock::new(0), (0, 0));
        for turn in 0..=usize::MAX {
            sleep(INTERVAL).await;
            let clusters = Vec::from_iter(self.clusters());
            let Some((group, decisions)) = self.decisions_at(clusters[turn % clusters.len()]).await else { continue };
            let known = if group == checked.0 { checked.1 } else { 0 };
            for entry in decisions.journal.iter().filter(|it| known < it.index && it.subject == NAMESPACE) {
                self.ledger
                    .note(format!("journal, entry {}: {}: {} ({})", entry.index, entry.ids, entry.kind, entry.reason));
            }
            // The policy in force tells nothing about the entries before its last change.
            let changes_policy = |it: &&JournalEntry| matches!(it.kind, Kind::Policy | Kind::Paused | Kind::Resumed);
            let recent = decisions.journal.iter().rev().take_while(|it| known < it.index && !changes_policy(it));
            let is_synchronous =
                |(id, it): (&_, &quorum::Governed)| it.name == NAMESPACE && decisions.synchronous(*id).is_some();
            for entry in recent.filter(|it| it.subject == NAMESPACE && decisions.namespaces.iter().any(is_synchronous))
            {
                self.check_entry(entry, Instant::now() - clock.now().since(entry.at));
            }
            checked = (group, known.max(decisions.index));
        }
    }

    async fn decisions_at(&self, cluster: &Member) -> Option<(u64, Decisions)> {
        let mut client = QuorumServiceClient::new(self.api(cluster).channel);
        let quorum = with_timeout(client.get_quorum(GetQuorumRequest {})).await.ok().filter(|it| it.group != 0)?;
        Some((quorum.group, Decisions::try_from(quorum.decisions.as_ref()?).ok()?))
    }

    fn check_entry(&self, entry: &JournalEntry, requested: Instant) {
        let warns_of_loss = ["may be lost", "without the quorum"].iter().any(|words| entry.reason.contains(words));
        match &entry.kind {
            Kind::SyncReplicaCleared if self.calm.get().includes(requested) => {
                let text = format!("the journal has \"{}\" ({}) before any fault", entry.kind, entry.reason);
                self.ledger.report_violation("a planned operation leaves no moment without protection", text);
            }
            Kind::FailedOver { to, .. } if !warns_of_loss => {
                let target = self.member(to.as_str()).expect("the quorum has only the members of the world");
                // The database may no longer be the one that the entry speaks of.
                if self.writes.was_destroyed_since(target.index, requested) {
                    return;
                }
                self.ledger.count("truth: a failover in the journal checked");
                // An entry has the time of its requester's last tick.
                let mut missing = self.writes.not_stored_by(target.index, requested, TICK);
                missing.retain(|id| *entry.ids.get(&id.as_str().into()));
                if let Err(why) = lacks(target, &missing) {
                    let text = format!("the journal has \"{}\" without a warning, but at that time {why}", entry.kind);
                    self.ledger.report_violation("a failover that is called lossless has lost nothing", text);
                }
            }
            _ => {}
        }
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
