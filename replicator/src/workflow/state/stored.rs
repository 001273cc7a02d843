//! The stored form of a run: one record, plus one row per item.
//!
//! Decoding never panics: an unreadable row produces an error that names the invalid part.

use alloc::{sync::Arc, vec::Vec};
use core::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1 as wire;

use super::{
    encoding::{MalformedRun, key_from_wire, key_to_wire, optional_event, run_id},
    execution::{Close, Execution, Payloads, Phase, Start},
    items::AnyItemCollection,
    mutable_state::{FirstWrite, Local, Sticky},
    options::Options,
    table::Table,
};
use crate::{
    divergence::Suppression,
    history::Branch,
    ids::{EventId, TaskId},
    io::{ItemKey, ItemKind, StoredRun},
    time::Timestamp,
    version::{FailoverVersion, VersionHistories, VersionHistoryItem},
    workflow::{
        MutableState,
        activities::{activity::Activities, control_state::Pause},
        chains::{
            lineage::{Lineage, Reset},
            record,
            record::{ChainRecord, InputId},
        },
        comparison::checksums::BranchChecksums,
        conflicts::verdict::Verdict,
        conflicts::{
            evictions::Evictions,
            reapplied::{PendingReapplications, ReappliedInputs},
        },
        external::pending::PendingExternals,
        messages::{signal::Signals, update::Updates},
        nexus::{Callbacks, Operations},
        state::{external_payloads::ExternalPayloads, mutable_state::Hidden},
        tasks::{
            outstanding::{OutstandingTasks, WorkflowTaskRef},
            timer::Timers,
        },
        versions::builds::Build,
        workflow_tasks::{
            problems::Problems,
            workflow_task::{WorkflowTask, WorkflowTaskStart, WorkflowTasks},
        },
    },
};

impl MutableState {
    /// The run's record, without checksums. A store gets [`Self::sealed_record`].
    #[must_use]
    pub fn encode_record(&self) -> Bytes {
        self.record().encode_to_vec().into()
    }

    pub(super) fn record(&self) -> wire::Run {
        let execution = &self.execution;
        let start = &execution.start;
        let (phase, close) = match &execution.phase {
            Phase::Running => (RUNNING, None),
            Phase::Zombie => (ZOMBIE, None),
            Phase::Closed(close) => (CLOSED, Some(close_to_wire(close))),
        };
        let changed = |now: &Payloads, then: Option<&Payloads>| {
            let same = then.map_or(now.is_empty(), |then| now == then);
            (!same).then(|| wire::Fields { fields: now.clone() })
        };
        let attributes = &start.attributes;
        let local = &self.local;
        wire::Run {
            phase,
            close,
            backoff_pending: execution.backoff_pending,
            cancel_requested: execution.cancel_requested.map_or(0, |event| event.0),
            memo: changed(&execution.memo, attributes.memo.as_ref().map(|memo| &memo.fields)),
            search_attributes: changed(
                &execution.search_attributes,
                attributes.search_attributes.as_ref().map(|fields| &fields.indexed_fields),
            ),
            workflow_task: Some(workflow_tasks_to_wire(&self.workflow_task)),
            signal_count: self.signals.count,
            signals_sent: self.signals.sent,
            histories: Some(self.histories.to_wire()),
            buffered: local.buffered.clone(),
            peer_signals: local.peer_events.clone(),
            history_size: local.history_size,
            external_payload_count: local.external_payloads.count,
            external_payload_bytes: local.external_payloads.bytes,
            failed_workflow_tasks: local.problems.failed_tasks,
            reported_problem: local.problems.reported,
            pause_requests: execution.options.pause_requests.iter().map(|(event, id)| (event.0, id.0)).collect(),
            state_transitions: local.state_transitions,
            last_append: local.last_append.0,
            sticky: local.sticky.as_ref().map(|sticky| wire::Sticky {
                task_queue: sticky.task_queue.clone(),
                schedule_to_start: nanos(sticky.schedule_to_start),
            }),
            outstanding: Some(outstanding_to_wire(&local.outstanding)),
            clock: self.last_event_task_id.0,
            settled: local.pending_reapplications.reapplied_through().iter().map(|event| event.0).collect(),
            lost: local.verdict.is_lost(),
            lost_with_chain: local.verdict.is_lost_with_chain(),
            newest_loser: local.newest_loser.map(record::run_start),
            evictions: local.evictions.to_wire(),
            setting_versions: Some(execution.options.versions).filter(|versions| *versions != Default::default()),
            contents: local.branch_checksums.all().to_vec(),
            digest: local.digest,
            gave_way: local.verdict.suppression().map(suppression_to_wire),
            resolved: local.conflict_resolved_at.map_or(0, |time| time.0),
            resets: self.lineage.resets().iter().map(reset_to_wire).collect(),
            reset_request_id: self.reset_request_id.clone(),
            reset_run: local.reset_run.map_or_else(Bytes::new, |run| Bytes::copy_from_slice(run.as_bytes())),
            is_deleted: local.is_deleted,
            hidden: local.hidden.map_or(0, |why| why as i32),
            changed_below: local.changed_below.0,
            has_late_branch: local.has_late_branch,
            zombie_check: local.zombie_check.unwrap_or_default().0,
            survived_event: local.survived_deletion.map_or(0, |last| last.event_id.0),
            survived_version: local.survived_deletion.map_or(0, |last| last.version.0),
            born: local.first_write.earliest().0,
            told: local.close_replication_task_id.0,
            abandoned: local.abandoned_activities.clone(),
            priority: execution.options.priority.clone(),
            attached: execution.options.attached_requests.iter().map(|(id, event)| (id.clone(), event.0)).collect(),
            pause: execution.options.pause.as_deref().map(Pause::to_wire),
            builds: execution.builds.iter().map(Build::to_wire).collect(),
            versioning: execution.versioning.as_deref().cloned(),
            items_checksum: None,
            replaced_branches: local.replaced_branches.iter().map(Branch::token).collect(),
        }
    }

    /// The item that holds the run's start.
    #[must_use]
    pub fn start_item(&self) -> (ItemKey, Bytes) {
        let start = &self.execution.start;
        let value = wire::Start {
            time: start.time.0,
            version: start.version.0,
            attributes: Some(start.attributes.clone()),
            first_run: Bytes::copy_from_slice(start.first_run.as_bytes()),
            request_id: start.request_id.clone(),
            user_metadata: start.user_metadata.clone(),
            clock: start.task_id.0,
            chain_record: self.chain.encode(),
        };
        (ItemKey { kind: ItemKind::Start, key: Bytes::new() }, value.encode_to_vec().into())
    }

    /// The items to upsert and to delete since the last call.
    pub fn take_changed_items(&mut self) -> (Vec<(ItemKey, Bytes)>, Vec<ItemKey>) {
        let (mut upserts, mut deletes) = (Vec::new(), Vec::new());
        for (key, value) in self.collections_mut().flat_map(AnyItemCollection::take_changed) {
            match value {
                Some(value) => upserts.push((key, value)),
                None => deletes.push(key),
            }
        }
        (upserts, deletes)
    }

    /// Decodes a stored run without checking it. Whatever serves or sends the run uses [`Self::read`].
    ///
    /// # Errors
    ///
    /// [`MalformedRun`], naming the part that cannot be read.
    pub fn decode(stored: StoredRun) -> Result<Self, MalformedRun> {
        Self::from_record(wire::Run::decode(stored.state.clone()).map_err(|_| MalformedRun("record"))?, stored)
    }

    pub(super) fn from_record(mut record: wire::Run, stored: StoredRun) -> Result<Self, MalformedRun> {
        let replaced = record.replaced_branches.iter().map(|token| Branch::from_token(token));
        let replaced_branches = replaced.collect::<Result<_, _>>().map_err(|_| MalformedRun("replaced branch"))?;
        let start = stored.items.iter().find(|(key, _)| key.kind == ItemKind::Start);
        let (start, chain) = start_from_wire(start.ok_or(MalformedRun("start is missing"))?.1.clone())?;
        let execution = take_execution(&mut record, start)?;
        let settled = record.settled.into_iter().map(EventId).collect();
        let mut state = Self {
            run: stored.run,
            execution,
            workflow_task: workflow_tasks_from_wire(record.workflow_task.unwrap_or_default()),
            activities: Activities::default(),
            timers: Timers::default(),
            pending_externals: PendingExternals::default(),
            operations: Operations::default(),
            callbacks: Callbacks::default(),
            signals: Signals { count: record.signal_count, sent: record.signals_sent, ..Signals::default() },
            updates: Updates::default(),
            reapplied: ReappliedInputs::default(),
            lineage: Lineage::new(record.resets.iter().map(reset_from_wire).collect::<Result<_, _>>()?),
            reset_request_id: record.reset_request_id,
            chain,
            last_event_task_id: TaskId(record.clock),
            histories: VersionHistories::from_wire(&record.histories.unwrap_or_default())
                .ok_or(MalformedRun("version histories"))?,
            local: Local {
                buffered: record.buffered,
                peer_events: record.peer_signals,
                history_size: record.history_size,
                external_payloads: ExternalPayloads {
                    count: record.external_payload_count,
                    bytes: record.external_payload_bytes,
                },
                problems: Problems {
                    failed_tasks: record.failed_workflow_tasks,
                    reported: record.reported_problem,
                    has_changed: false,
                },
                state_transitions: record.state_transitions,
                outstanding: outstanding_from_wire(record.outstanding.unwrap_or_default()),
                record_version: stored.record,
                last_append: TaskId(record.last_append),
                pending_reapplications: PendingReapplications::new(settled),
                input_outcomes: Table::default(),
                verdict: verdict_from_wire(record.gave_way.as_ref(), record.lost, record.lost_with_chain)?,
                newest_loser: record.newest_loser.map(record::clock),
                evictions: Evictions::from_wire(record.evictions),
                conflict_resolved_at: Some(Timestamp(record.resolved)).filter(|time| *time != Timestamp::ZERO),
                branch_checksums: BranchChecksums::new(record.contents),
                digest: record.digest,
                reset_run: run_id(&record.reset_run),
                is_deleted: record.is_deleted,
                hidden: Hidden::ALL.into_iter().find(|why| *why as i32 == record.hidden),
                changed_below: TaskId(record.changed_below),
                has_late_branch: record.has_late_branch,
                zombie_check: (record.zombie_check != 0).then_some(Timestamp(record.zombie_check)),
                survived_deletion: optional_history_item(record.survived_event, record.survived_version),
                first_write: FirstWrite::from_stored(record.born),
                close_replication_task_id: TaskId(record.told),
                abandoned_activities: record.abandoned,
                replaced_branches,
                sticky: record.sticky.map(|sticky| Sticky {
                    task_queue: sticky.task_queue,
                    schedule_to_start: from_nanos(sticky.schedule_to_start),
                }),
            },
        };
        state.load_items(stored.items)?;
        Ok(state)
    }

    fn load_items(&mut self, items: Vec<(ItemKey, Bytes)>) -> Result<(), MalformedRun> {
        for (key, value) in items {
            if let Some(kind) = self.collections_mut().find(|kind| kind.item_kind() == key.kind) {
                kind.load_row(&key.key, value)?;
            }
        }
        self.mark_buffered()
    }

    /// Mark the items that buffered events end, which their stored rows do not show.
    fn mark_buffered(&mut self) -> Result<(), MalformedRun> {
        for event in self.local.buffered.clone() {
            self.set_end_buffered(event.attributes.as_ref().ok_or(MalformedRun("buffered event"))?, true);
        }
        // These marks are not stored, so they do not count as changes.
        self.take_changed_items();
        Ok(())
    }
}

// ---------------------------------------------------------------------------------------------------------------------
// Conversions to and from the stored messages

/// Takes the fields of a record that say how the run was started and changed, and how it closed.
fn take_execution(record: &mut wire::Run, start: Start) -> Result<Execution, MalformedRun> {
    use core::mem::take;
    let fields = |changed: Option<wire::Fields>, start: Payloads| changed.map_or(start, |now| now.fields);
    Ok(Execution {
        phase: phase_from_wire(record.phase, record.close.as_ref())?,
        backoff_pending: record.backoff_pending,
        cancel_requested: optional_event(record.cancel_requested),
        memo: fields(record.memo.take(), start.memo()),
        search_attributes: fields(record.search_attributes.take(), start.search_attributes()),
        options: Options {
            priority: record.priority.take(),
            attached_requests: take(&mut record.attached).into_iter().map(|(id, event)| (id, EventId(event))).collect(),
            pause: record.pause.take().map(|pause| Pause::from_wire(pause).into()),
            pause_requests: take(&mut record.pause_requests)
                .into_iter()
                .map(|(event, id)| (EventId(event), InputId(id)))
                .collect(),
            versions: record.setting_versions.unwrap_or_default(),
        },
        builds: take(&mut record.builds).into_iter().map(Build::from_wire).collect(),
        versioning: record.versioning.take().map(Into::into),
        start: Arc::new(start),
    })
}

fn start_from_wire(value: Bytes) -> Result<(Start, ChainRecord), MalformedRun> {
    let start = wire::Start::decode(value).map_err(|_| MalformedRun("start"))?;
    let chain = ChainRecord::decode(start.chain_record).map_err(|_| MalformedRun("chain record"))?;
    let start = Start {
        time: Timestamp(start.time),
        version: FailoverVersion(start.version),
        attributes: start.attributes.unwrap_or_default(),
        user_metadata: start.user_metadata,
        first_run: run_id(&start.first_run).ok_or(MalformedRun("first run"))?,
        request_id: start.request_id,
        task_id: TaskId(start.clock),
    };
    Ok((start, chain))
}

fn close_to_wire(close: &Close) -> wire::Close {
    wire::Close {
        status: close.status.into(),
        time: close.time.0,
        event: close.event.0,
        batch: close.batch.0,
        version: close.version.0,
        next_run: close.next_run.map_or_else(Bytes::new, |run| Bytes::copy_from_slice(run.as_bytes())),
        delete_after: close.delete_after.0,
        lost: close.lost,
        abandoned: close.abandoned,
    }
}

fn phase_from_wire(phase: i32, close: Option<&wire::Close>) -> Result<Phase, MalformedRun> {
    match (phase, close) {
        (RUNNING, None) => Ok(Phase::Running),
        (ZOMBIE, None) => Ok(Phase::Zombie),
        (CLOSED, Some(close)) => Ok(Phase::Closed(close_from_wire(close)?)),
        _ => Err(MalformedRun("phase")),
    }
}

fn close_from_wire(close: &wire::Close) -> Result<Close, MalformedRun> {
    let next_run = match &close.next_run[..] {
        [] => None,
        bytes => Some(run_id(bytes).ok_or(MalformedRun("next run"))?),
    };
    Ok(Close {
        status: close.status.try_into().map_err(|_| MalformedRun("status"))?,
        time: Timestamp(close.time),
        event: EventId(close.event),
        batch: EventId(close.batch),
        version: FailoverVersion(close.version),
        next_run,
        delete_after: Timestamp(close.delete_after),
        lost: close.lost,
        abandoned: close.abandoned,
    })
}

fn suppression_to_wire(winner: Suppression) -> wire::GaveWay {
    wire::GaveWay {
        run: Bytes::copy_from_slice(winner.run.as_bytes()),
        version: winner.version.0,
        time: winner.time.0,
        kept_event: winner.shared.map_or(0, |shared| shared.event_id.0),
        kept_version: winner.shared.map_or(0, |shared| shared.version.0),
    }
}

fn verdict_from_wire(by: Option<&wire::GaveWay>, is_lost: bool, is_with_chain: bool) -> Result<Verdict, MalformedRun> {
    match by.map(suppression_from_wire).transpose()? {
        Some(winner) if is_lost && is_with_chain => Ok(Verdict::LostWithChain(winner)),
        Some(winner) if is_lost => Ok(Verdict::Lost(winner)),
        Some(by) => Ok(Verdict::Superseded(by)),
        None if is_lost => Err(MalformedRun("winner")),
        None => Ok(Verdict::NotLost),
    }
}

fn suppression_from_wire(winner: &wire::GaveWay) -> Result<Suppression, MalformedRun> {
    let run = run_id(&winner.run).ok_or(MalformedRun("run that won"))?;
    let shared = optional_history_item(winner.kept_event, winner.kept_version);
    Ok(Suppression { run, version: FailoverVersion(winner.version), time: Timestamp(winner.time), shared })
}

fn optional_history_item(id: i64, version: i64) -> Option<VersionHistoryItem> {
    optional_event(id).map(|event_id| VersionHistoryItem { event_id, version: FailoverVersion(version) })
}

fn workflow_tasks_to_wire(tasks: &WorkflowTasks) -> wire::WorkflowTasks {
    let start = |start: &WorkflowTaskStart| wire::WorkflowTaskStart {
        event: start.event.0,
        time: start.time.0,
        request_id: start.request_id.clone(),
        identity: start.identity.clone(),
        history_size: start.history_size,
        suggest_continue_as_new: start.suggest_continue_as_new,
        reasons: start.reasons.clone(),
        is_outdated: start.is_outdated,
    };
    wire::WorkflowTasks {
        pending: tasks.pending.as_ref().map(|task| wire::WorkflowTask {
            version: task.version.0,
            scheduled: task.scheduled.0,
            scheduled_time: task.scheduled_time.0,
            original_scheduled_time: task.original_scheduled_time.0,
            attempt: task.attempt,
            is_recorded: task.is_recorded,
            timeout: nanos(task.timeout),
            sticky: task.sticky,
            started: task.started.as_ref().map(start),
        }),
        next_attempt: tasks.next_attempt,
        last_completed_started: tasks.last_completed_started.0,
        last_completed: tasks.last_completed.0,
        last_completed_original: tasks.last_completed_original.0,
        last_completed_time: tasks.last_completed_time.0,
    }
}

fn workflow_tasks_from_wire(tasks: wire::WorkflowTasks) -> WorkflowTasks {
    let start = |start: wire::WorkflowTaskStart| WorkflowTaskStart {
        event: EventId(start.event),
        time: Timestamp(start.time),
        request_id: start.request_id,
        identity: start.identity,
        history_size: start.history_size,
        suggest_continue_as_new: start.suggest_continue_as_new,
        reasons: start.reasons,
        is_outdated: start.is_outdated,
    };
    WorkflowTasks {
        pending: tasks.pending.map(|task| WorkflowTask {
            version: FailoverVersion(task.version),
            scheduled: EventId(task.scheduled),
            scheduled_time: Timestamp(task.scheduled_time),
            original_scheduled_time: Timestamp(task.original_scheduled_time),
            attempt: task.attempt,
            is_recorded: task.is_recorded,
            timeout: from_nanos(task.timeout),
            sticky: task.sticky,
            started: task.started.map(start),
        }),
        next_attempt: tasks.next_attempt,
        last_completed_started: EventId(tasks.last_completed_started),
        last_completed: EventId(tasks.last_completed),
        last_completed_original: Timestamp(tasks.last_completed_original),
        last_completed_time: Timestamp(tasks.last_completed_time),
    }
}

fn outstanding_to_wire(outstanding: &OutstandingTasks) -> wire::Outstanding {
    let attempt = |task: Option<WorkflowTaskRef>| {
        task.map(|task| wire::WorkflowTaskRef {
            scheduled: task.scheduled.0,
            attempt: task.attempt,
            key: Some(key_to_wire(task.key)),
            sticky: task.sticky,
            version: task.version.0,
            offer: task.offer,
        })
    };
    wire::Outstanding {
        workflow_task: attempt(outstanding.workflow_task),
        workflow_task_start_to_close: attempt(outstanding.workflow_task_start_to_close),
        workflow_task_schedule_to_start: attempt(outstanding.workflow_task_schedule_to_start),
        activity_timeout: outstanding.activity_timeout.map(key_to_wire),
        user_timer: outstanding.user_timer.map(key_to_wire),
        backoff: outstanding.backoff.map(key_to_wire),
        run_timeout: outstanding.run_timeout.map(key_to_wire),
        execution_timeout: outstanding.execution_timeout.map(key_to_wire),
        retention: outstanding.retention.map(key_to_wire),
        archive: outstanding.archive.map(key_to_wire),
        reapply: outstanding.reapply.map(key_to_wire),
        diverged: outstanding.diverged.map(key_to_wire),
        deletion: outstanding.deletion.map(key_to_wire),
        call: outstanding.call.map(key_to_wire),
        directive: outstanding.directive,
    }
}

fn outstanding_from_wire(outstanding: wire::Outstanding) -> OutstandingTasks {
    let attempt = |task: Option<wire::WorkflowTaskRef>| {
        task.map(|task| WorkflowTaskRef {
            scheduled: EventId(task.scheduled),
            attempt: task.attempt,
            sticky: task.sticky,
            version: FailoverVersion(task.version),
            offer: task.offer,
            key: key_from_wire(task.key.unwrap_or_default()),
        })
    };
    OutstandingTasks {
        workflow_task: attempt(outstanding.workflow_task),
        workflow_task_start_to_close: attempt(outstanding.workflow_task_start_to_close),
        workflow_task_schedule_to_start: attempt(outstanding.workflow_task_schedule_to_start),
        activity_timeout: outstanding.activity_timeout.map(key_from_wire),
        user_timer: outstanding.user_timer.map(key_from_wire),
        backoff: outstanding.backoff.map(key_from_wire),
        run_timeout: outstanding.run_timeout.map(key_from_wire),
        execution_timeout: outstanding.execution_timeout.map(key_from_wire),
        retention: outstanding.retention.map(key_from_wire),
        archive: outstanding.archive.map(key_from_wire),
        reapply: outstanding.reapply.map(key_from_wire),
        diverged: outstanding.diverged.map(key_from_wire),
        deletion: outstanding.deletion.map(key_from_wire),
        call: outstanding.call.map(key_from_wire),
        directive: outstanding.directive,
    }
}

fn reset_to_wire(reset: &Reset) -> wire::Reset {
    wire::Reset {
        event: reset.event.0,
        time: reset.time.0,
        version: reset.version.0,
        clock: reset.task_id.0,
        base: Bytes::copy_from_slice(reset.base.as_bytes()),
        run: Bytes::copy_from_slice(reset.run.as_bytes()),
    }
}

fn reset_from_wire(reset: &wire::Reset) -> Result<Reset, MalformedRun> {
    Ok(Reset {
        event: EventId(reset.event),
        time: Timestamp(reset.time),
        version: FailoverVersion(reset.version),
        task_id: TaskId(reset.clock),
        base: run_id(&reset.base).ok_or(MalformedRun("reset"))?,
        run: run_id(&reset.run).ok_or(MalformedRun("reset"))?,
    })
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

fn from_nanos(nanos: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

// Stored: see `Run.phase`.
const RUNNING: i32 = 1;
const ZOMBIE: i32 = 2;
const CLOSED: i32 = 3;
