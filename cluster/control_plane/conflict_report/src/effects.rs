//! Derives from the events of a losing branch what it did outside its run.
//!
//! The whole branch is read: the shared events say what a losing event refers to, and whom a close concerns. One
//! activity, child, request or operation is one effect, however many events it has.

use std::collections::BTreeMap;

use proto::{
    meridian::{
        divergence::v1::{Effect, EffectKind, EffectState, EffectTotal, LostRun, VersionItem},
        internal::v1::{LookUpRequest, LostClose},
    },
    temporal::api::{
        common::v1::{Callback, WorkflowExecution, callback, link},
        enums::v1::{EventType, ParentClosePolicy, WorkflowExecutionStatus, WorkflowTaskFailedCause},
        history::v1::{HistoryEvent, StartChildWorkflowExecutionInitiatedEventAttributes, history_event::Attributes},
    },
};
use replicator::{
    history::{
        event,
        event::{ExternalEvent, OperationEvent},
    },
    ids::{EventId, NamespaceId, RunKey},
    schedule,
};

use crate::classes::{Subject, classify, is_termination_of_loser};

/// What the effects of a losing branch depend on, apart from its events.
pub(super) struct Loser {
    pub(super) run: RunKey,
    /// The name of its namespace.
    pub(super) namespace: String,
    /// The first event that lost.
    pub(super) first: EventId,
    /// The workflow id of the schedule that started its chain.
    pub(super) schedule: Option<String>,
    /// Where the run is archived when it closes.
    pub(super) archive: Option<String>,
    /// The status and the version of the close of the run's winning branch, if there is such a branch and it is closed.
    pub(super) winning_close: Option<(WorkflowExecutionStatus, i64)>,
}

/// An effect, and the lookup that tells its state, if the events do not.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    pub(super) effect: Effect,
    pub(super) lookup: Option<LookUpRequest>,
}

/// The effects of a branch.
pub(super) struct Effects {
    /// Oldest first.
    pub(super) listed: Vec<Entry>,
    pub(super) totals: Vec<EffectTotal>,
    /// What the events say about the run as a whole.
    pub(super) run: LostRun,
}

/// Collects the effects of a branch from its events.
pub(super) struct Collector {
    loser: Loser,
    /// The activities, children, requests and operations that have not ended, by the event that began each. An entry
    /// has an `event` once a losing event has made it an effect.
    open: BTreeMap<i64, Entry>,
    /// The parent, without the close.
    parent: Option<Entry>,
    /// The addresses of the completion callbacks.
    callbacks: Vec<String>,
    listed: Vec<Entry>,
    totals: BTreeMap<i32, i64>,
    run: LostRun,
}

impl Collector {
    pub(super) fn new(loser: Loser) -> Self {
        let schedule_id = loser.schedule.as_deref().and_then(|id| id.strip_prefix(schedule::PREFIX));
        let run = LostRun {
            schedule_id: schedule_id.unwrap_or_default().to_owned(),
            status: WorkflowExecutionStatus::Running.into(),
            ..LostRun::default()
        };
        let (open, totals) = (BTreeMap::new(), BTreeMap::new());
        Self { loser, open, parent: None, callbacks: Vec::new(), listed: Vec::new(), totals, run }
    }

    /// Takes the next event of the branch.
    pub(super) fn add(&mut self, event: &HistoryEvent) {
        let Some(attributes) = &event.attributes else { return };
        self.track(event, attributes);
        if event.event_id >= self.loser.first.0 {
            match classify(event).subject() {
                Some(Subject::Child) => self.on_child(event, attributes),
                Some(Subject::Request) => self.on_request(event, attributes),
                Some(Subject::Activity) => self.on_activity(event, attributes),
                Some(Subject::NexusOperation) => self.on_operation(event, attributes),
                Some(Subject::UpdateResult) => self.on_update_result(event, attributes),
                Some(Subject::Close) => self.on_close(event, attributes),
                None => {}
            }
        }
        self.end(attributes);
    }

    /// Takes a worker that has served both sides, with its last task of the losing side.
    pub(super) fn add_worker(&mut self, started: &HistoryEvent, identity: String) {
        self.report_at(started, EffectState::Possible, self.here(EffectKind::WorkerCache, identity));
    }

    pub(super) fn finish(mut self) -> Effects {
        for entry in std::mem::take(&mut self.open).into_values() {
            self.report(entry);
        }
        self.listed.sort_by_key(|entry| entry.effect.event.map(|event| event.event_id));
        let totals = self.totals.into_iter().map(|(kind, count)| EffectTotal { kind, count });
        Effects { listed: self.listed, totals: totals.collect(), run: self.run }
    }

    /// Notes what later events may refer to, whether or not this one lost.
    fn track(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        use Attributes as A;
        let begun = match attributes {
            A::ActivityTaskScheduledEventAttributes(a) => {
                let kind = a.activity_type.as_ref().map_or("", |kind| kind.name.as_str());
                self.here(EffectKind::Activity, format!("{kind} (id {})", a.activity_id))
            }
            A::NexusOperationScheduledEventAttributes(a) => {
                self.here(EffectKind::NexusOperation, format!("{}/{}/{}", a.endpoint, a.service, a.operation))
            }
            A::StartChildWorkflowExecutionInitiatedEventAttributes(a) => self.child(event, a),
            // A schedule sends no signals: with this event it asks a workflow whether it has closed.
            A::SignalExternalWorkflowExecutionInitiatedEventAttributes(a)
                if a.workflow_task_completed_event_id != 0 =>
            {
                let target = a.workflow_execution.as_ref();
                self.elsewhere(EffectKind::Signal, &a.namespace, target, a.signal_name.clone())
            }
            A::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(a) => {
                self.elsewhere(EffectKind::CancelRequest, &a.namespace, a.workflow_execution.as_ref(), String::new())
            }
            _ => return self.track_run(event, attributes),
        };
        self.open.insert(event.event_id, begun);
    }

    fn track_run(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        match attributes {
            Attributes::WorkflowExecutionStartedEventAttributes(a) => {
                self.run.previous_run_id.clone_from(&a.continued_execution_run_id);
                self.callbacks.extend(a.completion_callbacks.iter().map(address));
                self.parent = a.parent_workflow_execution.as_ref().map(|parent| {
                    let namespace = &a.parent_workflow_namespace;
                    let entry = self.elsewhere(EffectKind::CloseToParent, namespace, Some(parent), String::new());
                    let initiated = VersionItem {
                        event_id: a.parent_initiated_event_id,
                        version: a.parent_initiated_event_version,
                    };
                    self.with_lookup(entry, &a.parent_workflow_namespace_id, initiated)
                });
            }
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(a) => {
                self.callbacks.extend(a.attached_completion_callbacks.iter().map(address));
            }
            Attributes::ChildWorkflowExecutionStartedEventAttributes(a) => {
                if let (Some(entry), Some(child)) = (self.open.get_mut(&a.initiated_event_id), &a.workflow_execution) {
                    entry.effect.run_id.clone_from(&child.run_id);
                }
            }
            Attributes::WorkflowTaskStartedEventAttributes(_) => self.run.was_executed = true,
            // A reset created the run. The events so far are those of its base, and so are their effects.
            Attributes::WorkflowTaskFailedEventAttributes(a)
                if a.cause() == WorkflowTaskFailedCause::ResetWorkflow
                    && a.new_run_id == self.loser.run.run.to_string() =>
            {
                self.listed.clear();
                self.totals.clear();
                self.open.values_mut().for_each(|entry| entry.effect.event = None);
                self.run.previous_run_id.clone_from(&a.base_run_id);
                self.run.was_executed = false;
            }
            _ => {}
        }
        if let Some(status) = close_status(event.event_type()) {
            self.run.set_status(status);
            self.run.closed_by_itself = !is_termination_of_loser(event);
        }
    }

    /// Reports or forgets what the event ends.
    fn end(&mut self, attributes: &Attributes) {
        use Attributes as A;
        let has_failed = matches!(
            attributes,
            A::StartChildWorkflowExecutionFailedEventAttributes(_)
                | A::SignalExternalWorkflowExecutionFailedEventAttributes(_)
                | A::RequestCancelExternalWorkflowExecutionFailedEventAttributes(_)
        );
        let external = event::external_event(attributes).filter(|(initiated, kind)| {
            // A schedule does not wait for the close of its action.
            let is_action = |entry: &Entry| entry.effect.kind() == EffectKind::ScheduleAction;
            *kind != ExternalEvent::ChildStarted || self.open.get(&initiated.0).is_some_and(is_action)
        });
        let operation =
            event::operation_event(attributes).filter(|(_, kind)| matches!(kind, OperationEvent::Closed(_)));
        let ended = event::closes_activity(attributes).or(external.map(|it| it.0)).or(operation.map(|it| it.0));
        if let Some(entry) = ended.and_then(|begun| self.open.remove(&begun.0)).filter(|_| !has_failed) {
            self.report(entry);
        }
    }

    /// A child or a request that was initiated before the fork is also the winner's, and is made only once. So only the
    /// initiating event makes one an effect.
    fn on_child(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        if matches!(attributes, Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(_)) {
            self.mark(event.event_id, event, EffectState::Unknown);
        }
    }

    fn on_request(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        match event::external_event(attributes) {
            None => self.mark(event.event_id, event, EffectState::Possible),
            Some((initiated, _)) if initiated >= self.loser.first => {
                self.mark(initiated.0, event, EffectState::Happened)
            }
            Some(_) => {}
        }
    }

    fn on_activity(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        let (scheduled, state) = match attributes {
            Attributes::MarkerRecordedEventAttributes(_) => {
                let entry = self.here(EffectKind::Activity, "local activity".into());
                return self.report_at(event, EffectState::Happened, entry);
            }
            Attributes::ActivityTaskStartedEventAttributes(a) => (a.scheduled_event_id, EffectState::Happened),
            Attributes::ActivityTaskCancelRequestedEventAttributes(a) => (a.scheduled_event_id, EffectState::Possible),
            // The start of an activity is recorded only with its close, so it may have run without that event.
            _ => (event::closes_activity(attributes).map_or(event.event_id, |it| it.0), EffectState::Possible),
        };
        self.mark(scheduled, event, state);
    }

    fn on_operation(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        if let Attributes::NexusOperationCancelRequestedEventAttributes(a) = attributes {
            let mut entry = self.open.get(&a.scheduled_event_id).cloned().unwrap_or_default();
            entry.effect.set_kind(EffectKind::NexusCancelRequest);
            return self.report_at(event, EffectState::Possible, entry);
        }
        let scheduled = match event::operation_event(attributes) {
            Some((_, OperationEvent::CancelResolved)) => return,
            Some((scheduled, _)) => scheduled.0,
            None => event.event_id,
        };
        let has_responded = matches!(
            event.event_type(),
            EventType::NexusOperationStarted | EventType::NexusOperationCompleted | EventType::NexusOperationCanceled
        );
        self.mark(scheduled, event, if has_responded { EffectState::Happened } else { EffectState::Possible });
        // The handler's response links to the workflow that it started.
        let handler = event.links.iter().find_map(|link| match &link.variant {
            Some(link::Variant::WorkflowEvent(handler)) if has_responded => Some(handler),
            _ => None,
        });
        if let (Some(Entry { effect, .. }), Some(handler)) = (self.open.get_mut(&scheduled), handler) {
            effect.namespace.clone_from(&handler.namespace);
            effect.workflow_id.clone_from(&handler.workflow_id);
            effect.run_id.clone_from(&handler.run_id);
        }
    }

    fn on_update_result(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        let Attributes::WorkflowExecutionUpdateCompletedEventAttributes(a) = attributes else { return };
        let id = a.meta.as_ref().map(|meta| meta.update_id.clone()).unwrap_or_default();
        self.report_at(event, EffectState::Possible, self.here(EffectKind::UpdateResult, id));
    }

    fn on_close(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        if let Some(archive) = self.loser.archive.clone() {
            self.report_at(event, EffectState::Possible, self.here(EffectKind::CloseToArchive, archive));
        }
        // The run that a reset creates takes over the parent, the children and the callbacks.
        if matches!(attributes, Attributes::WorkflowExecutionTerminatedEventAttributes(a) if a.identity == RESETTER) {
            return;
        }
        let is_closed_too = |entry: &&Entry| {
            let effect = &entry.effect;
            let is_shared_child = effect.kind() == EffectKind::Child && effect.event.is_none();
            is_shared_child && effect.parent_close_policy() != ParentClosePolicy::Abandon
        };
        for mut child in self.open.values().filter(is_closed_too).cloned().collect::<Vec<_>>() {
            child.effect.set_kind(EffectKind::ParentClosePolicy);
            self.report_at(event, EffectState::Unknown, child);
        }
        match event::next_run(attributes).filter(|next| !next.is_empty()) {
            Some(next) => {
                let mut entry = self.here(EffectKind::NextRun, String::new());
                next.clone_into(&mut entry.effect.run_id);
                self.report_at(event, EffectState::Happened, entry);
            }
            None => self.on_close_of_chain(event),
        }
    }

    fn on_close_of_chain(&mut self, event: &HistoryEvent) {
        self.report_at(event, EffectState::Possible, self.here(EffectKind::CloseToClient, String::new()));
        if let Some(mut parent) = self.parent.take() {
            let status = self.run.status();
            let same_close = self.loser.winning_close.filter(|(winning, _)| *winning == status);
            if let Some(lookup) = &mut parent.lookup {
                lookup.close = Some(LostClose {
                    run_id: self.loser.run.run.to_string(),
                    status: status.into(),
                    winning_close_version: same_close.map(|(_, version)| version),
                });
            }
            self.report_at(event, EffectState::Unknown, parent);
        } else if let Some(workflow_id) = self.loser.schedule.clone() {
            let schedule = WorkflowExecution { workflow_id, run_id: String::new() };
            let entry = self.elsewhere(EffectKind::CloseToSchedule, "", Some(&schedule), String::new());
            self.report_at(event, EffectState::Possible, entry);
        }
        for address in std::mem::take(&mut self.callbacks) {
            self.report_at(event, EffectState::Possible, self.here(EffectKind::CloseToCallback, address));
        }
    }

    /// Makes what began at `begun` an effect, because of a losing event. What is known to have happened stays so.
    fn mark(&mut self, begun: i64, event: &HistoryEvent, state: EffectState) {
        let Some(Entry { effect, .. }) = self.open.get_mut(&begun) else { return };
        if effect.event.is_none() || effect.state() != EffectState::Happened {
            effect.set_state(state);
        }
        effect.event.get_or_insert(position(event));
        self.run.was_executed = true;
    }

    fn report_at(&mut self, event: &HistoryEvent, state: EffectState, mut entry: Entry) {
        entry.effect.event = Some(position(event));
        entry.effect.set_state(state);
        self.report(entry);
    }

    /// Counts the entry if it is an effect, and lists it unless the list of its kind is full.
    fn report(&mut self, mut entry: Entry) {
        if entry.effect.event.is_none() {
            return;
        }
        let count = self.totals.entry(entry.effect.kind).or_default();
        *count += 1;
        if *count <= MAX_LISTED_EFFECTS {
            if let Some(lookup) = &mut entry.lookup {
                lookup.run_id.clone_from(&entry.effect.run_id);
            }
            self.listed.push(entry);
        }
    }

    fn child(&self, event: &HistoryEvent, a: &StartChildWorkflowExecutionInitiatedEventAttributes) -> Entry {
        // No workflow task initiates the action of a schedule.
        let is_action = a.workflow_task_completed_event_id == 0;
        let kind = if is_action { EffectKind::ScheduleAction } else { EffectKind::Child };
        let child = WorkflowExecution { workflow_id: a.workflow_id.clone(), run_id: String::new() };
        let mut entry = self.elsewhere(kind, &a.namespace, Some(&child), String::new());
        if !is_action {
            entry.effect.parent_close_policy = a.parent_close_policy;
        }
        self.with_lookup(entry, &a.namespace_id, position(event))
    }

    /// An effect that concerns no workflow other than the losing one.
    fn here(&self, kind: EffectKind, name: String) -> Entry {
        let RunKey { workflow, run } = &self.loser.run;
        let own = WorkflowExecution { workflow_id: workflow.workflow.to_string(), run_id: run.to_string() };
        self.elsewhere(kind, "", Some(&own), name)
    }

    /// An effect on a workflow. An empty namespace is that of the losing run.
    fn elsewhere(&self, kind: EffectKind, namespace: &str, target: Option<&WorkflowExecution>, name: String) -> Entry {
        let namespace = if namespace.is_empty() { self.loser.namespace.clone() } else { namespace.to_owned() };
        let WorkflowExecution { workflow_id, run_id } = target.cloned().unwrap_or_default();
        let effect = Effect { kind: kind.into(), namespace, workflow_id, run_id, name, ..Effect::default() };
        Entry { effect, lookup: None }
    }

    /// Adds the lookup of the workflow concerned, unless it is in another namespace, which the reader of the report may
    /// not be allowed to read.
    fn with_lookup(&self, entry: Entry, namespace_id: &str, initiated: VersionItem) -> Entry {
        let own = &self.loser.run.workflow;
        let is_elsewhere = NamespaceId::parse(namespace_id).is_ok_and(|id| id != own.namespace);
        let lookup = (!is_elsewhere).then(|| LookUpRequest {
            namespace_id: own.namespace.to_string(),
            workflow_id: entry.effect.workflow_id.clone(),
            losing_workflow_id: own.workflow.to_string(),
            initiated: Some(initiated),
            ..LookUpRequest::default()
        });
        Entry { lookup, ..entry }
    }
}

/// What an effect means for an operator. It contains no text of users.
pub(super) fn explanation(kind: EffectKind, state: EffectState) -> String {
    use EffectKind as K;
    let is_certain = state == EffectState::Happened;
    let what = match kind {
        K::Child => "the losing side initiated this child",
        K::ScheduleAction => "the losing side of the schedule initiated this workflow",
        K::NextRun => "the losing side continued in this run, which loses with it",
        K::Signal if is_certain => "it was delivered and stays in that workflow; the winner may send it again",
        K::Signal => "if it was delivered, it stays in that workflow; the winner may send it again",
        K::CancelRequest if is_certain => "the request to stop was delivered and stays in that workflow",
        K::CancelRequest => "if the request to stop was delivered, it stays in that workflow",
        K::NexusOperation if is_certain => "the handler ran it, and its response is discarded",
        K::NexusOperation => "the handler may have run it; the winner may call it again",
        K::NexusCancelRequest => "the handler may have canceled the operation",
        K::Activity if is_certain => "a worker ran it; unless the winner has its result, it may run it again",
        K::Activity => "a worker may have run it; the winner may run it again",
        K::UpdateResult => "a caller may have seen this result; the winner's may differ",
        K::CloseToClient => "a client that waited for the result may have been given the close that lost",
        K::CloseToParent => "the parent may have been given the close that lost",
        K::CloseToSchedule => "the schedule may have been given the close that lost",
        K::CloseToCallback => "the callback may have been given the close that lost",
        K::CloseToArchive => "the archive may have been given the close that lost",
        K::ParentClosePolicy => "the close that lost may have closed or canceled this child",
        K::WorkerCache => {
            "the worker took a task of the losing side after one of the winner, and may have continued the winner from a \
             wrong state"
        }
        K::Unspecified => "",
    };
    let now = match state {
        EffectState::Unspecified | EffectState::Possible | EffectState::Happened => return what.to_owned(),
        EffectState::Unknown => "its state is unknown: it is in another namespace, or the lookup had no result",
        EffectState::Running => "it is running",
        EffectState::Closed => "it has closed",
        EffectState::Absent => "this cluster has no such run: it was not started, or it was removed",
        EffectState::Adopted => "the winner has adopted it",
        EffectState::Lost => "that run lost to another run of its workflow",
        EffectState::Recorded => "its current history still has that close",
        EffectState::NotRecorded => "its current history does not have that close",
    };
    format!("{what}; {now}")
}

/// The status with which an event closes its run.
fn close_status(event: EventType) -> Option<WorkflowExecutionStatus> {
    use WorkflowExecutionStatus as S;
    Some(match event {
        EventType::WorkflowExecutionCompleted => S::Completed,
        EventType::WorkflowExecutionFailed => S::Failed,
        EventType::WorkflowExecutionTimedOut => S::TimedOut,
        EventType::WorkflowExecutionCanceled => S::Canceled,
        EventType::WorkflowExecutionTerminated => S::Terminated,
        EventType::WorkflowExecutionContinuedAsNew => S::ContinuedAsNew,
        _ => return None,
    })
}

/// The URL of a callback, without its query, which may hold a credential.
fn address(callback: &Callback) -> String {
    match &callback.variant {
        Some(callback::Variant::Nexus(nexus)) => nexus.url.split('?').next().unwrap_or_default().to_owned(),
        _ => String::new(),
    }
}

fn position(event: &HistoryEvent) -> VersionItem {
    VersionItem { event_id: event.event_id, version: event.version }
}

/// The identity in the event with which a reset terminates a run, here as in Temporal.
const RESETTER: &str = "history-resetter";

/// The maximum number of effects of one kind that are listed per conflict; the rest are only counted.
pub(super) const MAX_LISTED_EFFECTS: i64 = 1000;
