//! Parses replication tasks from peers. This is the only place where their wire messages become domain values or are
//! rejected.

use alloc::{boxed::Box, string::String, vec, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::temporal::{
    api::common::v1::DataBlob,
    server::api::{
        enums::v1::ReplicationTaskType,
        history::v1 as history,
        replication::v1::{self as wire, replication_task::Attributes},
    },
};

use crate::{
    history::HistoryBatch,
    ids::{EventId, NamespaceId, RunId, RunKey, TaskId, WorkflowKey},
    task::Removal,
    time::Timestamp,
    version::{Base, FailoverVersion, VersionHistory, VersionHistoryItem},
    workflow::chains::record::ChainRecord,
};

/// A replication task received from a peer.
#[derive(Clone, Debug, PartialEq)]
pub struct Incoming {
    /// The task's id at the source.
    pub task: TaskId,
    /// When the source wrote the task.
    pub written_at: Timestamp,
    /// The run that the task applies to.
    pub run: RunKey,
    /// The task's contents.
    pub kind: IncomingKind,
    /// What came with the task and is applied before it: the deletion of another run of the workflow, which the source
    /// removed earlier, or the events that a state refers to.
    pub preceding: Option<Box<Incoming>>,
    /// Whether a caller has deleted the run after the events that the task refers to.
    pub hides_run: bool,
    /// Whether the events before the task are lost for good, so that it can only be reported.
    pub is_orphaned: bool,
    /// Whether it is a removal that this shard has inferred. The history is kept, so that a mistake destroys nothing.
    pub is_inferred: bool,
    /// Whether the source was recovering from a backup, which may have runs that were erased since.
    pub is_from_recovery: bool,
}

/// The parts of Temporal's state that its events do not tell.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PeerState {
    /// The pending activities that have been attempted.
    pub attempts: Vec<wire::SyncActivityTaskAttributes>,
    /// The id of the request that started the run, if a caller may retry it.
    pub start_request_id: String,
    /// The run that follows it. Temporal sends no task of its own for the start of that run.
    pub successor: Option<RunId>,
}

/// The contents of a replication task.
#[derive(Clone, Debug, PartialEq)]
pub enum IncomingKind {
    /// Events were written.
    History(Box<IncomingHistory>),
    /// An activity attempt changed without an event.
    Activity {
        /// The run's version history at the time of the change.
        versions: VersionHistory,
        /// The change.
        attributes: Box<wire::SyncActivityTaskAttributes>,
    },
    /// The run was removed.
    Deletion {
        /// How far the run had progressed, if the peer reports it.
        removal: Option<Box<Removal>>,
        /// Whether the peer only knows that the run's events no longer exist.
        events_missing: bool,
    },
    /// Events were written that must be fetched unless they are here: they are too large for a message, or Temporal
    /// has sent the run's state instead.
    Reference {
        /// Version history of their branch, up to the end of the transaction that wrote them.
        versions: VersionHistory,
        /// The last of the events.
        last: VersionHistoryItem,
        /// The run that was started in the same transaction.
        new_run: Option<Box<IncomingRun>>,
        /// What Temporal's state has besides the events.
        state: Option<Box<PeerState>>,
    },
}

/// Events that a peer wrote.
#[derive(Clone, Debug, PartialEq)]
pub struct IncomingHistory {
    /// Version history of their branch, up to the end of the transaction that wrote them.
    pub versions: VersionHistory,
    /// The batches, contiguous and oldest first. Never empty.
    pub batches: Vec<HistoryBatch>,
    /// Id of the request that started the run. A peer that knows it sends it with the first batch.
    pub start_request_id: String,
    /// Id of the reset request that created the run. Also sent with the first batch.
    pub reset_request_id: String,
    /// The record of the run's chain. Also sent with the first batch.
    pub chain: ChainRecord,
    /// Digest of the run's state after these events, if the peer sends it.
    pub digest: Option<u64>,
    /// The run that was started in the same transaction.
    pub new_run: Option<IncomingRun>,
    /// For a run created by a reset: the base run, whose history prefix it shares.
    pub base: Option<Base>,
    /// Whether these events close the run and the peer has removed a newer run. The peer need not remember which.
    pub has_removed_successor: bool,
}

/// A run that another run started.
#[derive(Clone, Debug, PartialEq)]
pub struct IncomingRun {
    /// The run.
    pub run: RunId,
    /// Its first batch.
    pub batch: HistoryBatch,
    /// Id of the request that started it.
    pub start_request_id: String,
    /// The record of its chain.
    pub chain: ChainRecord,
    /// Digest of its state, if the peer sends it.
    pub digest: Option<u64>,
}

/// Why a task can never be applied.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Malformed(pub &'static str);

impl Incoming {
    /// A task that comes with nothing else.
    #[must_use]
    pub fn new(task: TaskId, written_at: Timestamp, run: RunKey, kind: IncomingKind) -> Self {
        Self {
            task,
            written_at,
            run,
            kind,
            preceding: None,
            hides_run: false,
            is_orphaned: false,
            is_inferred: false,
            is_from_recovery: false,
        }
    }

    /// Parse a task.
    ///
    /// # Errors
    ///
    /// [`Malformed`], naming what is wrong with it.
    pub fn parse(task: &wire::ReplicationTask) -> Result<Self, Malformed> {
        if undecodable(task).is_some() {
            return Err(Malformed("the task cannot be decoded"));
        }
        let (run, kind) = match task.attributes.as_ref() {
            None if task.task_type() == ReplicationTaskType::DeleteExecutionTask => parse_deletion(task)?,
            None => return Err(Malformed("attributes are missing")),
            Some(Attributes::HistoryTaskAttributes(attributes)) => parse_history_task(task, attributes)?,
            Some(Attributes::SyncActivityTaskAttributes(attributes)) => parse_activity_task(attributes)?,
            Some(attributes) => return Self::parse_state(task, attributes),
        };
        let extension = task.meridian.as_ref();
        let written_at = extension.and_then(|ours| ours.written_time).or(task.visibility_time);
        let written_at = written_at.map_or(Timestamp::ZERO, Timestamp::from);
        let mut incoming = Self::new(TaskId(task.source_task_id), written_at, run, kind);
        incoming.is_from_recovery = extension.is_some_and(|ours| ours.is_from_recovery);
        if let Some(removal) = incoming.removal().filter(|removal| removal.is_hidden) {
            let kind = IncomingKind::Reference {
                versions: removal.versions.clone(),
                last: removal.last(),
                new_run: None,
                state: None,
            };
            return Ok(Self { kind, hides_run: true, ..incoming });
        }
        if let Some(removed) = extension.and_then(|ours| ours.removed.as_ref()).filter(|_| !incoming.is_deletion()) {
            let (run, removal) = Removal::from_wire(removed).ok_or(Malformed("removed run"))?;
            let kind = IncomingKind::Deletion { removal: Some(Box::new(removal)), events_missing: removed.is_gone };
            let run = RunKey { run, ..incoming.run.clone() };
            incoming.preceding = Some(Box::new(Self { run, kind, ..incoming.clone() }));
        }
        Ok(incoming)
    }

    /// The failover version under which the task was written.
    #[must_use]
    pub fn version(&self) -> FailoverVersion {
        match &self.kind {
            IncomingKind::History(history) => history.batches[0].version(),
            IncomingKind::Activity { attributes, .. } => FailoverVersion(attributes.version),
            IncomingKind::Reference { last, .. } => last.version,
            IncomingKind::Deletion { removal, .. } => {
                removal.as_ref().map_or(FailoverVersion::EMPTY, |removal| removal.last().version)
            }
        }
    }

    /// What the task has of Temporal's state, if it carries one.
    #[must_use]
    pub fn peer_state(&self) -> Option<&PeerState> {
        let IncomingKind::Reference { state, .. } = &self.kind else { return None };
        state.as_deref()
    }

    /// Whether the task reports that the run was deleted.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        matches!(self.kind, IncomingKind::Deletion { .. })
    }

    /// Drop the digests so that states are not compared: this cluster may lack state that has no events.
    pub fn clear_digests(&mut self) {
        if let IncomingKind::History(history) = &mut self.kind {
            history.digest = None;
            history.new_run.iter_mut().for_each(|new| new.digest = None);
        }
    }

    /// Skip successors that were removed as well. `next_run` maps a run to the run that continues the chain after it.
    pub fn skip_removed_successors(&mut self, next_run: impl Fn(RunId) -> RunId) {
        if let IncomingKind::Deletion { removal: Some(removal), .. } = &mut self.kind {
            removal.successor = removal.successor.map(next_run);
        }
    }

    /// The run that followed the removed run at the peer.
    #[must_use]
    pub fn successor(&self) -> Option<RunId> {
        self.removal()?.successor
    }

    /// What the peer reports about a run that it removed.
    #[must_use]
    pub fn removal(&self) -> Option<&Removal> {
        let IncomingKind::Deletion { removal, .. } = &self.kind else { return None };
        removal.as_deref()
    }

    /// Drop the events of runs that were removed here after progressing at least as far. If the removed run started a
    /// new run, the task is kept and becomes a task of that run. Returns whether nothing is left.
    #[must_use]
    pub fn strip_deleted_runs(
        &mut self,
        run_exists: bool,
        is_late: impl Fn(RunId, VersionHistoryItem) -> bool,
    ) -> bool {
        let run = self.run.run;
        let is_obsolete = |last| !run_exists && is_late(run, last);
        let (is_task_obsolete, new_run) = match &mut self.kind {
            IncomingKind::History(history) => {
                history.new_run.take_if(|new| is_late(new.run, last_item(&new.batch)));
                let is_obsolete = is_obsolete(last_item(&history.batches[history.batches.len() - 1]));
                (is_obsolete, history.new_run.take_if(|_| is_obsolete))
            }
            IncomingKind::Reference { last, new_run, state, .. } => {
                new_run.take_if(|new| is_late(new.run, last_item(&new.batch)));
                let is_obsolete = is_obsolete(*last);
                // Temporal can name the new run without sending its events. They are then fetched.
                let first = VersionHistoryItem { event_id: EventId::FIRST, ..*last };
                let named = state.as_ref().and_then(|state| state.successor).filter(|run| !is_late(*run, first));
                if let Some(successor) = named.filter(|_| is_obsolete && new_run.is_none()) {
                    self.run.run = successor;
                    self.kind = IncomingKind::Reference {
                        versions: VersionHistory::new(first),
                        last: first,
                        new_run: None,
                        state: None,
                    };
                    return false;
                }
                (is_obsolete, new_run.take_if(|_| is_obsolete).map(|new| *new))
            }
            IncomingKind::Activity { versions, .. } => (is_obsolete(versions.last()), None),
            IncomingKind::Deletion { removal, .. } => {
                (removal.as_ref().is_some_and(|removal| is_obsolete(removal.last())), None)
            }
        };
        let Some(new) = new_run else { return is_task_obsolete };
        self.run.run = new.run;
        self.kind = IncomingKind::History(Box::new(new.into()));
        false
    }
}

fn last_item(batch: &HistoryBatch) -> VersionHistoryItem {
    VersionHistoryItem { event_id: batch.last(), version: batch.version() }
}

impl From<IncomingRun> for IncomingHistory {
    /// The history that a peer would send if it replicated the new run on its own.
    fn from(new: IncomingRun) -> Self {
        Self {
            start_request_id: new.start_request_id,
            chain: new.chain,
            digest: new.digest,
            ..Self::new(VersionHistory::new(last_item(&new.batch)), vec![new.batch])
        }
    }
}

impl IncomingHistory {
    /// The base of the reset that created `run`, if that event is among these. A resync or a fetch names it nowhere else.
    #[must_use]
    pub fn reset_base(&self, run: RunId) -> Option<RunId> {
        self.batches.iter().flat_map(HistoryBatch::events).find_map(|event| match &event.attributes {
            Some(crate::history::event::Attributes::WorkflowTaskFailedEventAttributes(it))
                if RunId::parse(&it.new_run_id).is_ok_and(|new| new == run) =>
            {
                RunId::parse(&it.base_run_id).ok()
            }
            _ => None,
        })
    }

    /// Events of a branch, without anything that may come with them.
    #[must_use]
    pub fn new(versions: VersionHistory, batches: Vec<HistoryBatch>) -> Self {
        Self {
            versions,
            batches,
            start_request_id: String::new(),
            reset_request_id: String::new(),
            chain: ChainRecord::default(),
            digest: None,
            new_run: None,
            base: None,
            has_removed_successor: false,
        }
    }

    /// First event.
    #[must_use]
    pub fn first(&self) -> EventId {
        self.batches[0].first()
    }

    /// Last event.
    #[must_use]
    pub fn last(&self) -> EventId {
        self.batches[self.batches.len() - 1].last()
    }
}

/// Parse the record of a run's chain.
///
/// # Errors
///
/// [`Malformed`] if the bytes are not a record.
pub fn parse_chain(bytes: &Bytes) -> Result<ChainRecord, Malformed> {
    ChainRecord::decode(bytes.clone()).map_err(|_| Malformed("chain_record"))
}

fn parse_history_task(
    task: &wire::ReplicationTask,
    attributes: &wire::HistoryTaskAttributes,
) -> Result<(RunKey, IncomingKind), Malformed> {
    let run = parse_run_key(&attributes.namespace_id, &attributes.workflow_id, &attributes.run_id)?;
    let versions = parse_versions(&attributes.version_history_items)?;
    let extension = task.meridian.clone().unwrap_or_default();
    let new_run = match &attributes.new_run_events {
        None => None,
        Some(events) => {
            let batch = HistoryBatch::from_bytes(copy_out(&events.data)).map_err(|_| Malformed("new_run_events"))?;
            if batch.first() != EventId::FIRST {
                return Err(Malformed("new_run_events do not begin at event 1"));
            }
            Some(IncomingRun {
                run: RunId::parse(&attributes.new_run_id).map_err(|_| Malformed("new_run_id"))?,
                batch,
                start_request_id: extension.new_run_start_request_id,
                chain: parse_chain(&extension.new_run_chain_record)?,
                digest: parse_digest(&extension.new_run_state_digest),
            })
        }
    };
    if let Some(omitted) = &extension.omitted {
        let event_id = EventId(omitted.next_event_id.saturating_sub(1));
        let version = versions.version_of(event_id).ok_or(Malformed("events do not lie on their branch"))?;
        let last = VersionHistoryItem { event_id, version };
        return Ok((run, IncomingKind::Reference { versions, last, new_run: new_run.map(Box::new), state: None }));
    }
    let batches = parse_batches(attributes.events.iter().chain(&attributes.events_batches), &versions)?;
    let base = match &attributes.base_execution_info {
        None => None,
        Some(info) => {
            let event_id = EventId(info.lowest_common_ancestor_event_id);
            let version = FailoverVersion(info.lowest_common_ancestor_event_version);
            let base = Base {
                run: RunId::parse(&info.run_id).map_err(|_| Malformed("base_execution_info.run_id"))?,
                last: VersionHistoryItem { event_id, version },
                request_id: extension.reset_request_id.clone(),
            };
            // The base may be sent with every task of a reset run, but matters only for the first.
            let before = batches[0].first().previous();
            Some(base).filter(|base| base.last.event_id == before && before > EventId::NONE)
        }
    };
    let history = IncomingHistory {
        versions,
        batches,
        base,
        has_removed_successor: extension.is_past,
        start_request_id: extension.start_request_id,
        reset_request_id: extension.reset_request_id,
        chain: parse_chain(&extension.chain_record)?,
        digest: parse_digest(&extension.state_digest),
        new_run,
    };
    Ok((run, IncomingKind::History(Box::new(history))))
}

fn parse_activity_task(attributes: &wire::SyncActivityTaskAttributes) -> Result<(RunKey, IncomingKind), Malformed> {
    let run = parse_run_key(&attributes.namespace_id, &attributes.workflow_id, &attributes.run_id)?;
    let items = attributes.version_history.as_ref().ok_or(Malformed("version_history is missing"))?;
    let versions = parse_versions(&items.items)?;
    let has_payloads =
        attributes.details.is_some() || attributes.last_failure.is_some() || !attributes.meridian_signals.is_empty();
    let attributes = match has_payloads {
        true => wire::SyncActivityTaskAttributes::decode(Bytes::from(attributes.encode_to_vec())),
        false => Ok(attributes.clone()),
    };
    let attributes = Box::new(attributes.map_err(|_| Malformed("activity"))?);
    Ok((run, IncomingKind::Activity { versions, attributes }))
}

/// Temporal carries a deletion entirely in `raw_task_info`. Only Meridian clusters add how far the run had progressed;
/// a stored task of an old form has only the last event.
fn parse_deletion(task: &wire::ReplicationTask) -> Result<(RunKey, IncomingKind), Malformed> {
    let row = task.raw_task_info.as_ref().ok_or(Malformed("raw_task_info is missing"))?;
    let run = parse_run_key(&row.namespace_id, &row.workflow_id, &row.run_id)?;
    let reported = task.meridian.as_ref().and_then(|ours| ours.removed.as_ref());
    let removal = match (reported, &row.last_version_history_item) {
        (Some(removed), _) => Some(Removal::from_wire(removed).ok_or(Malformed("removed run"))?.1),
        (None, Some(item)) => Some(Removal::from_last_event(parse_versions(core::slice::from_ref(item))?.last())),
        (None, None) => None,
    };
    let events_missing = reported.is_some_and(|removed| removed.is_gone);
    Ok((run, IncomingKind::Deletion { removal: removal.map(Box::new), events_missing }))
}

/// The bytes of a task of which only parts could be decoded.
#[must_use]
pub fn undecodable(task: &wire::ReplicationTask) -> Option<&Bytes> {
    task.meridian.as_ref().map(|ours| &ours.undecodable).filter(|bytes| !bytes.is_empty())
}

/// The run of a task that cannot be parsed, if at least that is readable.
#[must_use]
pub fn run_key_of(task: &wire::ReplicationTask) -> Option<RunKey> {
    use Attributes as A;
    let of = |namespace: &str, workflow: &str, run: &str| parse_run_key(namespace, workflow, run).ok();
    let reported = match task.attributes.as_ref() {
        Some(A::HistoryTaskAttributes(a)) => of(&a.namespace_id, &a.workflow_id, &a.run_id),
        Some(A::SyncActivityTaskAttributes(a)) => of(&a.namespace_id, &a.workflow_id, &a.run_id),
        Some(A::SyncHsmAttributes(a)) => of(&a.namespace_id, &a.workflow_id, &a.run_id),
        Some(A::BackfillHistoryTaskAttributes(a)) => of(&a.namespace_id, &a.workflow_id, &a.run_id),
        Some(A::VerifyVersionedTransitionTaskAttributes(a)) => of(&a.namespace_id, &a.workflow_id, &a.run_id),
        Some(A::SyncVersionedTransitionTaskAttributes(a)) => of(&a.namespace_id, &a.workflow_id, &a.run_id),
        Some(A::SyncWorkflowStateTaskAttributes(a)) => {
            let state = a.workflow_state.as_ref();
            let parts = state.and_then(|it| it.execution_info.as_ref().zip(it.execution_state.as_ref()));
            parts.and_then(|(info, execution)| of(&info.namespace_id, &info.workflow_id, &execution.run_id))
        }
        _ => None,
    };
    reported
        .or_else(|| task.raw_task_info.as_ref().and_then(|row| of(&row.namespace_id, &row.workflow_id, &row.run_id)))
}

/// Copy bytes out of the frame that carried them. Values built from them may be long-lived, and a slice would keep the
/// whole frame in memory.
pub(super) fn copy_out(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Parse batches that must be contiguous and lie on the branch described by `versions`.
///
/// # Errors
///
/// [`Malformed`] if they are not.
pub fn parse_batches<'a>(
    blobs: impl Iterator<Item = &'a DataBlob>,
    versions: &VersionHistory,
) -> Result<Vec<HistoryBatch>, Malformed> {
    let mut batches: Vec<HistoryBatch> = Vec::new();
    for blob in blobs {
        let batch = HistoryBatch::from_bytes(copy_out(&blob.data)).map_err(|_| Malformed("events are no batch"))?;
        if batches.last().is_some_and(|before| before.last().next() != batch.first()) {
            return Err(Malformed("batches leave a hole"));
        }
        let end = VersionHistoryItem { event_id: batch.last(), version: batch.version() };
        if !versions.contains(end) || !versions.contains(VersionHistoryItem { event_id: batch.first(), ..end }) {
            return Err(Malformed("events do not lie on their branch"));
        }
        batches.push(batch);
    }
    if batches.is_empty() { Err(Malformed("events are missing")) } else { Ok(batches) }
}

/// Parse a version history.
///
/// # Errors
///
/// [`Malformed`] if the items are not a valid version history.
pub fn parse_versions(items: &[history::VersionHistoryItem]) -> Result<VersionHistory, Malformed> {
    let item = |item: &history::VersionHistoryItem| VersionHistoryItem {
        event_id: EventId(item.event_id),
        version: FailoverVersion(item.version),
    };
    VersionHistory::from_items(items.iter().map(item).collect()).map_err(|_| Malformed("version history items"))
}

fn parse_run_key(namespace: &str, workflow: &str, run: &str) -> Result<RunKey, Malformed> {
    if workflow.is_empty() {
        return Err(Malformed("workflow_id"));
    }
    let namespace = NamespaceId::parse(namespace).map_err(|_| Malformed("namespace_id"))?;
    let workflow = WorkflowKey { namespace, workflow: workflow.into() };
    Ok(RunKey { workflow, run: RunId::parse(run).map_err(|_| Malformed("run_id"))? })
}

fn parse_digest(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}
