//! Compares a namespace with a Temporal peer, which has no digests.
//!
//! First every run of this cluster is compared with Temporal's: its current branch and its status. Then Temporal's list is
//! searched for runs that are missing here. A run that differs is checked again, until the side that was behind has what
//! the other had. Each side removes closed runs by its own timer, so those past their retention are not compared.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::{
    meridian::verification::v1::{
        Aspect, BranchDigest, Difference, Kind, ListRunDigestsRequest, Progress, RunDigest, Summary,
        VerifyNamespaceResponse, verify_namespace_response::Found,
    },
    temporal::{
        api::common::v1::WorkflowExecution,
        server::api::{enums::v1::WorkflowExecutionState, persistence::v1::WorkflowMutableState},
    },
};
use replicator::{
    stream::{incoming::parse_versions, temporal::current_versions},
    time::{Timestamp, duration, proto_duration},
    version::VersionHistory,
    workflow::{MutableState, state::execution::Phase},
};
use takeover_readiness::Inspector;
use temporal_client::runs_query;
use tokio::{sync::mpsc, time::sleep};
use tonic::Status;

use super::{Source, run_key};
use crate::{Reconciler, comparison::compare, digests};

/// A comparison in progress.
pub(crate) struct Comparison {
    pub(crate) here: Reconciler,
    pub(crate) source: Source,
    /// How long a run may take to converge.
    pub(crate) time_limit: Duration,
}

/// What the two clusters must agree on.
#[derive(Clone, Debug, PartialEq)]
struct Head {
    versions: VersionHistory,
    phase: i32,
    status: i32,
}

/// A run, as it is here and in Temporal.
struct Pair {
    run: WorkflowExecution,
    sides: [Option<Head>; 2],
    /// What Temporal accepted before it became a standby, and has not sent.
    unsent: Option<String>,
}

impl Comparison {
    /// Runs the comparison and streams its findings. A position is the number of its phase, and a page token.
    pub(crate) async fn run(
        self,
        resume: Progress,
        found: mpsc::Sender<Result<VerifyNamespaceResponse, Status>>,
    ) -> Result<(), Status> {
        let (started, namespace) = ((self.here.now)(), &self.source.namespace);
        let send = async |what| found.send(Ok(VerifyNamespaceResponse { found: Some(what) })).await.is_ok();
        let mut summary = resume.summary.unwrap_or(Summary { caught_up: true, ..Summary::default() });
        let earlier = duration(summary.took.as_ref());
        let (mut phase, mut token) = match resume.position.split_first() {
            Some((phase, token)) => (*phase, Bytes::copy_from_slice(token)),
            None => (OURS, Bytes::new()),
        };
        // Closed runs that the copy left out are not missed.
        let query =
            self.here.metadata.migration(namespace.id).await?.copy.map_or_else(|| runs_query(None), |it| it.query);
        while phase <= THEIRS {
            let (runs, next) =
                if phase == OURS { self.our_page(token).await? } else { self.their_page(&query, token).await? };
            let pairs = self.read_all(runs).await?;
            // A run that converges counts on both sides.
            let existing = pairs.iter().filter(|pair| pair.sides != [None, None]).count() as i64;
            (summary.runs_here, summary.runs_there) = (summary.runs_here + existing, summary.runs_there + existing);
            for (pair, moving) in self.examine(pairs).await? {
                summary.runs_here -= i64::from(pair.sides[0].is_none());
                summary.runs_there -= i64::from(pair.sides[1].is_none());
                summary.different += 1;
                summary.moving += i64::from(moving);
                summary.caught_up &= !moving;
                send(Found::Difference(self.difference(pair, moving).await?)).await;
            }
            (phase, token) = (phase + u8::from(next.is_empty()), next);
            summary.took = Some(proto_duration(earlier.saturating_add((self.here.now)().since(started))));
            let position = [&[phase], &token[..]].concat().into();
            let progress = Progress { position, summary: Some(summary.clone()), ..Progress::default() };
            if !token.is_empty() && phase == OURS && !send(Found::Progress(progress)).await || found.is_closed() {
                return Ok(());
            }
        }
        let inspector = Inspector { metadata: &self.here.metadata, shards: &self.here.shards };
        let view = self.here.metadata.clusters().view();
        let both = [Some(view.current()), view.federation.topology.name_of(self.source.id)];
        for standby in both.into_iter().flatten().filter(|cluster| !namespace.is_active_in(cluster)) {
            summary.missing.extend(inspector.report(namespace, standby).await);
        }
        send(Found::Summary(summary)).await;
        Ok(())
    }

    async fn our_page(&self, next_page_token: Bytes) -> Result<(Vec<WorkflowExecution>, Bytes), Status> {
        let request = ListRunDigestsRequest {
            namespace: self.source.namespace.name.clone(),
            next_page_token,
            ..Default::default()
        };
        let page = digests::list(&self.here, request).await?;
        let execution = |run: &RunDigest| {
            let name = digests::run_name(run);
            WorkflowExecution { workflow_id: name.workflow_id, run_id: name.run_id }
        };
        Ok((page.runs.iter().map(execution).collect(), page.next_page_token))
    }

    /// The runs of a page of Temporal's list that are missing here.
    async fn their_page(&self, query: &str, token: Bytes) -> Result<(Vec<WorkflowExecution>, Bytes), Status> {
        let page = self.source.peer.client.list_runs(&self.source.namespace.name, query, PAGE_SIZE, token).await?;
        Ok((self.here.missing(&self.source, page.executions()).await?, page.next_page_token))
    }

    async fn read_all(&self, runs: Vec<WorkflowExecution>) -> Result<Vec<Pair>, Status> {
        stream::iter(runs).map(|run| self.read(run)).buffered(CONCURRENT_READS).try_collect().await
    }

    async fn read(&self, run: WorkflowExecution) -> Result<Pair, Status> {
        let theirs = self.source.peer.client.run_state(&self.source.namespace.name, &run).await?;
        let ours = self.here.stored_state(&run_key(self.source.namespace.id, &run)?).await?;
        let closed_alone = match (&ours, &theirs) {
            (Some(ours), None) => ours.execution.close().map(|close| close.time),
            (None, Some(theirs)) => close_time(theirs),
            _ => None,
        };
        if closed_alone.is_some_and(|time| time + self.source.namespace.retention <= (self.here.now)()) {
            return Ok(Pair { run, sides: [None, None], unsent: None });
        }
        let unsent = ours.as_ref().zip(theirs.as_ref()).and_then(|(ours, theirs)| self.unsent(ours, theirs));
        Ok(Pair { run, sides: [ours.as_ref().map(Head::ours), theirs.as_ref().and_then(Head::theirs)], unsent })
    }

    /// Temporal keeps buffered events through a handover, until it next loads their run, as it does for this read. It then flushes them
    /// to a losing branch, from which they are reapplied here.
    fn unsent(&self, ours: &MutableState, theirs: &WorkflowMutableState) -> Option<String> {
        let view = self.here.metadata.clusters().view();
        let topology = &view.federation.topology;
        if topology.is_of_temporal(self.source.namespace.home().version) {
            return None;
        }
        if !theirs.buffered_events.is_empty() {
            return Some(format!("{} events that are buffered behind a workflow task", theirs.buffered_events.len()));
        }
        // The branches of conflicts among Temporal clusters are not copied.
        let current = &ours.histories.current().versions;
        let has_lost_to_meridian = |branch: &VersionHistory| {
            let winner =
                branch.lowest_common_ancestor(current).and_then(|fork| current.version_of(fork.event_id.next()));
            let owner = winner.and_then(|version| topology.owner(version));
            owner.is_some_and(|owner| topology.name_of(owner).is_some() && !topology.is_temporal(owner))
        };
        let branches = theirs.execution_info.as_ref()?.version_histories.as_ref()?.histories.iter();
        let mut branches = branches.filter_map(|branch| parse_versions(&branch.items).ok());
        let missing =
            branches.find(|branch| ours.histories.containing(branch.last()).is_none() && has_lost_to_meridian(branch));
        missing.map(|branch| format!("the losing branch {branch}"))
    }

    /// The runs that do not converge in time, each with whether it was still changing.
    async fn examine(&self, pairs: Vec<Pair>) -> Result<Vec<(Pair, bool)>, Status> {
        let started = (self.here.now)();
        let mut suspects: Vec<_> = pairs.into_iter().filter(Pair::differs).map(|pair| (pair, false)).collect();
        while !suspects.is_empty() && (self.here.now)().since(started) < self.time_limit {
            sleep(RECHECK_INTERVAL).await;
            let later = self.read_all(suspects.iter().map(|(pair, _)| pair.run.clone()).collect()).await?;
            let still =
                suspects.into_iter().zip(later).filter(|((before, _), now)| now.differs() && !now.has_passed(before));
            suspects = still
                .map(|((before, _), now)| {
                    let moving = now.sides != before.sides;
                    (now, moving)
                })
                .collect();
        }
        Ok(suspects)
    }

    async fn difference(&self, pair: Pair, moving: bool) -> Result<Difference, Status> {
        let (aspects, WorkflowExecution { workflow_id, run_id }) = (pair.aspects(), pair.run);
        let quarantined = self.here.quarantine_cause(&self.source.namespace.name, &workflow_id, &run_id).await?;
        let here = self.here.metadata.clusters().own().name.clone();
        let unsent = pair.unsent.map(|what| format!("Temporal has not sent {what}"));
        let is_only_in_active =
            matches!(pair.sides, [Some(_), None]) && !moving && self.source.namespace.is_active_in(&here);
        let deleted = is_only_in_active.then(|| DELETED_IN_STANDBY.to_owned());
        let quarantined = quarantined.map(|cause| format!("in quarantine in {here}: {cause}"));
        let cause = quarantined.or(unsent).or(deleted).unwrap_or_default();
        Ok(Difference { workflow_id, run_id, aspects, moving, cause, ..Difference::default() })
    }
}

impl Pair {
    fn differs(&self) -> bool {
        !self.aspects().is_empty()
    }

    fn aspects(&self) -> Vec<Aspect> {
        let [here, there] = self.sides.each_ref().map(|side| side.as_ref().map(Head::digest));
        let mut aspects = compare(here.as_ref(), there.as_ref());
        // Only the current branches are compared.
        aspects.retain(|aspect| aspect.kind() != Kind::Branch);
        aspects.extend(self.unsent.clone().map(|there| Aspect {
            kind: Kind::Branch.into(),
            there,
            ..Aspect::default()
        }));
        aspects
    }

    /// Whether the run has gone on, and each side has the events that the other had before.
    fn has_passed(&self, before: &Self) -> bool {
        let has = |now: &Option<Head>, before: &Option<Head>| {
            before
                .as_ref()
                .is_none_or(|before| now.as_ref().is_some_and(|now| now.versions.contains(before.versions.last())))
        };
        self.unsent.is_none()
            && self.sides != before.sides
            && has(&self.sides[0], &before.sides[1])
            && has(&self.sides[1], &before.sides[0])
    }
}

impl Head {
    fn ours(state: &MutableState) -> Self {
        let (phase, status) = match &state.execution.phase {
            Phase::Running => (RUNNING, 0),
            Phase::Zombie => (ZOMBIE, 0),
            Phase::Closed(close) => (CLOSED, close.status.into()),
        };
        Self { versions: state.histories.current().versions.clone(), phase, status }
    }

    fn theirs(state: &WorkflowMutableState) -> Option<Self> {
        let execution = state.execution_state.as_ref()?;
        let (phase, status) = match execution.state() {
            WorkflowExecutionState::Completed => (CLOSED, execution.status),
            WorkflowExecutionState::Zombie => (ZOMBIE, 0),
            _ => (RUNNING, 0),
        };
        Some(Self { versions: current_versions(state.execution_info.as_ref()?).ok()?, phase, status })
    }

    fn digest(&self) -> RunDigest {
        let branches = vec![BranchDigest { versions: self.versions.to_string(), content: 0 }];
        RunDigest { phase: self.phase, status: self.status, branches, ..RunDigest::default() }
    }
}

fn close_time(state: &WorkflowMutableState) -> Option<Timestamp> {
    let is_closed = state.execution_state.as_ref()?.state() == WorkflowExecutionState::Completed;
    state.execution_info.as_ref()?.close_time.filter(|_| is_closed).map(Timestamp::from)
}

const DELETED_IN_STANDBY: &str = "a client that deletes a run in Temporal after the switch deletes only Temporal's copy; if one has, delete the run here too";

/// The phases of a comparison.
const OURS: u8 = 0;
const THEIRS: u8 = 1;
/// The phases of a run, as digests number them.
const RUNNING: i32 = 1;
const ZOMBIE: i32 = 2;
pub(super) const CLOSED: i32 = 3;
const PAGE_SIZE: i32 = 1000;
const CONCURRENT_READS: usize = 16;
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
