//! One pass of an import: copies the runs that have changed since the last.
//!
//! Temporal's list lags, and says nothing of runs that were removed. So a pass has three sources: the runs that are open
//! here, the list, and the runs that histories name. Where they disagree, the copy may be incomplete.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    mem::take,
};

use bytes::Bytes;
use channel::{is_transient, with_retries_for};
use futures_util::{StreamExt, TryStreamExt, stream};
use os::Failed;
use prost::Message as _;
use proto::{
    meridian::migration::v1::{
        ImportRunRequest, ListImportedRunsRequest, ListOpenRunsRequest, RemoveImportedRunRequest,
        import_run_request::Events,
    },
    temporal::api::{
        common::v1::{SearchAttributes, WorkflowExecution},
        enums::v1::{EventType, PendingWorkflowTaskState},
        history::v1::{History, HistoryEvent, history_event::Attributes},
        workflow::v1::WorkflowExecutionInfo,
        workflowservice::v1::{DescribeWorkflowExecutionRequest, DescribeWorkflowExecutionResponse as Description},
    },
};
use replicator_types::{
    schedule,
    schedule::decide::format_time,
    search::{builtin, value},
    time::Timestamp,
};
use temporal_client::is_missing_run;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};

use crate::migration::side::{Pace, Side, call};

/// A pass over the runs of a namespace.
pub(crate) struct Pass<'a> {
    pub(crate) temporal: &'a Side,
    pub(crate) meridian: &'a Side,
    pub(crate) namespace: &'a str,
    /// When the namespace began to run here. After that, a pass only adds runs that Temporal had by then.
    pub(crate) activated: Option<Timestamp>,
    pub(crate) tally: RefCell<Tally>,
    pace: &'a Pace,
    /// When the rate allows the next run to be read.
    next_read: Cell<Instant>,
    seen: RefCell<Seen>,
}

/// What a pass has found.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) copied: i64,
    pub(crate) unchanged: i64,
    pub(crate) removed: i64,
    /// What cannot be carried: how many things, and a sentence about each of the first few.
    pub(crate) refused: (i64, Vec<String>),
    /// The task queues that the runs use.
    pub(crate) queues: BTreeSet<String>,
    /// Their custom search attributes, with the types. Temporal limits the number.
    pub(crate) search_attributes: BTreeMap<String, i32>,
}

/// A workflow id and a run id.
type Run = (String, String);

#[derive(Default)]
struct Seen {
    /// The runs that were open when this pass read them.
    open: BTreeSet<Run>,
    /// Those of them whose workflow task a worker had. Temporal shows no event that is buffered behind it.
    busy: BTreeSet<Run>,
    /// Those that the last round has not found in the list.
    unlisted: BTreeSet<Run>,
    /// The runs that histories name, and that were not looked up yet.
    named: BTreeSet<Run>,
    refused: BTreeSet<Run>,
    /// How many open runs this round has added, apart from those that Temporal starts by itself.
    added: usize,
    rounds: usize,
}

impl<'a> Pass<'a> {
    pub(crate) fn new([temporal, meridian]: [&'a Side; 2], namespace: &'a str, pace: &'a Pace) -> Self {
        let (tally, seen) = Default::default();
        Self { temporal, meridian, namespace, activated: None, tally, pace, next_read: Instant::now().into(), seen }
    }

    /// Brings the runs that are open here up to date. This comes first, so that no successor arrives before the close.
    pub(crate) async fn update_open_runs(&self) -> Result<(), Failed> {
        let mut request = ListOpenRunsRequest { namespace: self.namespace.into(), after: None };
        loop {
            let page = call!(self.meridian, migrations.list_open_runs(request));
            let page = page.map_err(self.meridian.failed("list the open runs"))?;
            // An activation that did not happen has left these.
            let (schedules, runs): (Vec<_>, _) =
                page.runs.into_iter().partition(|run| schedule::is_schedule(&run.workflow_id));
            for run in &schedules {
                self.remove(run).await?;
            }
            self.copy_all(runs).await?;
            request.after = page.after;
            if request.after.is_none() {
                return Ok(());
            }
        }
    }

    /// Copies the open runs that this pass has not read, and those that have closed since a time. Returns what shows that
    /// Temporal has not settled since the previous round.
    pub(crate) async fn round(&self, closed_since: Option<Timestamp>) -> Result<Option<String>, Failed> {
        let busy = take(&mut self.seen.borrow_mut().busy);
        self.copy_all(busy.into_iter().map(execution).collect()).await?;
        let listed = self.copy_listed(closed_since).await?;
        let unlisted = Vec::from_iter(self.seen.borrow().open.difference(&listed).cloned().map(execution));
        self.copy_all(unlisted).await?;
        self.copy_named().await?;
        let seen = &mut *self.seen.borrow_mut();
        let before = std::mem::replace(&mut seen.unlisted, &seen.open - &listed);
        seen.rounds += 1;
        Ok(
            match (
                take(&mut seen.added),
                seen.unlisted.intersection(&before).next().or(seen.named.first()),
                seen.busy.first(),
            ) {
                (added @ 1.., ..) => {
                    Some(format!("{added} more open runs have appeared: Temporal's list lags, or clients still run"))
                }
                (_, Some((id, _)), _) => Some(format!("Temporal's list lags: it lacks workflow {id}")),
                (.., Some((id, _))) => {
                    Some(format!("a worker has a task of workflow {id}, behind which events may be buffered"))
                }
                _ => None,
            },
        )
    }

    /// Returns the runs that the list shows as open.
    async fn copy_listed(&self, closed_since: Option<Timestamp>) -> Result<BTreeSet<Run>, Failed> {
        let query = closed_since
            .map(|time| format!("CloseTime IS NULL OR CloseTime >= '{}'", format_time(time)))
            .unwrap_or_default();
        let (client, failed) = (&self.temporal.client, self.temporal.failed("list the runs"));
        let total = client.count_runs(self.namespace, &query).await.map_err(&failed)?;
        let mut bar = self.meridian.operator.progress_bar(format!("importing {}", self.namespace), "runs");
        let (mut open, mut next, mut done) = (BTreeSet::new(), Some(Bytes::new()), 0);
        while let Some(token) = next {
            let page = client.list_runs(self.namespace, &query, self.pace.page_size(), token).await.map_err(&failed)?;
            let wanted = page.runs.iter().zip(self.known_events(&page.executions()).await?);
            let wanted = wanted.filter(|(listed, known)| self.must_read(listed, *known));
            self.copy_all(wanted.filter_map(|(listed, _)| listed.execution.clone()).collect()).await?;
            open.extend(
                page.runs.iter().filter(|it| it.close_time.is_none()).filter_map(|it| it.execution.as_ref()).map(key),
            );
            if RUNS_PER_CALL < self.seen.borrow().named.len() {
                self.copy_named().await?;
            }
            done += page.runs.len() as i64;
            bar(done, total);
            next = Some(page.next_page_token).filter(|token| !token.is_empty());
        }
        Ok(open)
    }

    /// Whether a listed run, of which Meridian has this many events, must be read.
    fn must_read(&self, listed: &WorkflowExecutionInfo, known: i64) -> bool {
        self.note_queue(&listed.task_queue);
        self.note_attributes(listed.search_attributes.as_ref());
        let (seen, is_closed) = (self.seen.borrow(), listed.close_time.is_some());
        if 0 < known && (self.activated.is_some() || is_closed && listed.history_length == known) {
            self.tally.borrow_mut().unchanged += i64::from(seen.rounds == 0);
            return false;
        }
        is_closed || listed.execution.as_ref().is_some_and(|run| !seen.open.contains(&key(run)))
    }

    /// Copies the current run of each workflow of which a history names a run that is not here.
    async fn copy_named(&self) -> Result<(), Failed> {
        self.forget_named_that_are_here().await?;
        let workflows = BTreeSet::from_iter(take(&mut self.seen.borrow_mut().named).into_iter().map(|(id, _)| id));
        let mut current = Vec::new();
        for id in workflows {
            match self.describe(&execution((id, String::new()))).await {
                Err(status) if is_missing_run(&status) => {}
                described => {
                    let info = described.map_err(self.temporal.failed("describe a workflow"))?.workflow_execution_info;
                    current.extend(info.filter(|info| info.close_time.is_none()).and_then(|info| info.execution));
                }
            }
        }
        current.retain(|run| !self.seen.borrow().open.contains(&key(run)));
        self.copy_all(current).await?;
        self.forget_named_that_are_here().await
    }

    async fn forget_named_that_are_here(&self) -> Result<(), Failed> {
        let named = Vec::from_iter(take(&mut self.seen.borrow_mut().named).into_iter().map(execution));
        let missing = named.iter().zip(self.known_events(&named).await?).filter(|(_, known)| *known == 0);
        self.seen.borrow_mut().named = missing.map(|(run, _)| key(run)).collect();
        Ok(())
    }

    /// How many events Meridian has of each run.
    async fn known_events(&self, runs: &[WorkflowExecution]) -> Result<Vec<i64>, Failed> {
        let mut events = Vec::new();
        for runs in runs.chunks(RUNS_PER_CALL) {
            let request = ListImportedRunsRequest { namespace: self.namespace.into(), runs: runs.to_vec() };
            let known = call!(self.meridian, migrations.list_imported_runs(request));
            events.extend(known.map_err(self.meridian.failed("look the runs up"))?.events);
        }
        Ok(events)
    }

    /// Makes these runs here what they are in Temporal.
    pub(crate) async fn copy_all(&self, mut runs: Vec<WorkflowExecution>) -> Result<(), Failed> {
        runs.retain(|run| !self.seen.borrow().refused.contains(&key(run)));
        let wanted = runs
            .iter()
            .zip(self.known_events(&runs).await?)
            .filter(|(_, known)| *known == 0 || self.activated.is_none());
        stream::iter(wanted)
            .map(|(run, known)| self.copy(run, known))
            .buffer_unordered(CONCURRENT_COPIES)
            .try_collect()
            .await
    }

    async fn copy(&self, run: &WorkflowExecution, known: i64) -> Result<(), Failed> {
        let is_repeated = self.seen.borrow_mut().open.remove(&key(run));
        let (described, events) = match self.read(run, known).await {
            Ok(read) => read,
            Err(status) if is_missing_run(&status) && known == 0 => return Ok(()),
            Err(status) if is_missing_run(&status) => {
                // It may have continued as new first.
                self.seen.borrow_mut().named.insert(key(run));
                self.tally.borrow_mut().removed += 1;
                return self.remove(run).await;
            }
            Err(status) => return self.refuse_run(self.temporal, run, &status).await,
        };
        let info = described.workflow_execution_info.clone().unwrap_or_default();
        let is_by_server = is_started_by_server(&info, &events);
        if self.activated.zip(info.start_time).is_some_and(|(activated, started)| activated < started.into()) {
            if info.close_time.is_none() && !is_by_server {
                self.refuse(format!("workflow {} was started in Temporal after the activation", run.workflow_id));
            }
            return Ok(());
        }
        self.note_references(&described, &events);
        if events.is_empty() {
            self.tally.borrow_mut().unchanged += i64::from(!is_repeated);
        } else {
            let request = ImportRunRequest {
                execution: Some(run.clone()),
                pending_activities: described.pending_activities.clone(),
                start_request_id: start_request_id(&described).filter(|_| !is_by_server).unwrap_or_default(),
                ..Default::default()
            };
            match self.store(request, events).await {
                Ok(()) => self.tally.borrow_mut().copied += i64::from(!is_repeated),
                // Its retention has ended, or its workflow has gone on here.
                Err(status)
                    if matches!(status.code(), Code::NotFound | Code::AlreadyExists) && info.close_time.is_some() => {}
                Err(status) => return self.refuse_run(self.meridian, run, &status).await,
            }
        }
        if info.close_time.is_none() {
            let mut seen = self.seen.borrow_mut();
            seen.open.insert(key(run));
            seen.added += usize::from(known == 0 && !is_by_server);
            let task = described.pending_workflow_task.filter(|task| task.state() == PendingWorkflowTaskState::Started);
            seen.busy.extend(task.map(|_| key(run)));
        }
        Ok(())
    }

    /// Reads a run from Temporal. It comes without events if nothing of it can have changed.
    async fn read(&self, run: &WorkflowExecution, known: i64) -> Result<(Description, Vec<HistoryEvent>), Status> {
        let described = self.describe(run).await?;
        let length = described.workflow_execution_info.as_ref().map_or(0, |info| info.history_length);
        if length == known && described.pending_activities.is_empty() {
            return Ok((described, Vec::new()));
        }
        let mut events = self.temporal.client.history(self.namespace, run).await?;
        // What follows may not be stored there: a retried workflow task has no events until it ends.
        events.retain(|event| event.event_id <= length);
        Ok((described, events))
    }

    async fn describe(&self, run: &WorkflowExecution) -> Result<Description, Status> {
        let due = self.next_read.get().max(Instant::now());
        self.next_read.set(due + self.pace.time_for(1));
        sleep_until(due).await;
        let request =
            DescribeWorkflowExecutionRequest { namespace: self.namespace.into(), execution: Some(run.clone()) };
        call!(self.temporal, workflows.describe_workflow_execution(request))
    }

    pub(crate) async fn store(&self, request: ImportRunRequest, events: Vec<HistoryEvent>) -> Result<(), Status> {
        let events = Some(Events::History(History { events }));
        let request = ImportRunRequest { namespace: self.namespace.into(), events, ..request };
        let import = || async { self.meridian.migrations().import_run(request.clone()).await };
        with_retries_for(request.encoded_len(), import).await.map(drop)
    }

    async fn remove(&self, run: &WorkflowExecution) -> Result<(), Failed> {
        let request = RemoveImportedRunRequest { namespace: self.namespace.into(), run: Some(run.clone()) };
        let removed = call!(self.meridian, migrations.remove_imported_run(request));
        removed.map(drop).map_err(self.meridian.failed(&format!("remove workflow {}", run.workflow_id)))
    }

    /// Names a run as not carried, unless the side fails other calls, too.
    async fn refuse_run(&self, side: &Side, run: &WorkflowExecution, status: &Status) -> Result<(), Failed> {
        if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) {
            return Err(side.failed(&format!("copy workflow {}", run.workflow_id))(status.clone()));
        }
        if is_transient(status) {
            side.existing_namespace(self.namespace).await?;
        }
        self.seen.borrow_mut().refused.insert(key(run));
        self.refuse(format!("workflow {}, run {}: {}", run.workflow_id, run.run_id, status.message()));
        Ok(())
    }

    pub(crate) fn refuse(&self, what: String) {
        let (count, named) = &mut self.tally.borrow_mut().refused;
        *count += 1;
        named.extend((*count <= MAX_NAMED).then_some(what));
    }

    /// Notes the other runs and the task queues that a run names.
    fn note_references(&self, described: &Description, events: &[HistoryEvent]) {
        let (Some(info), named) = (&described.workflow_execution_info, &mut self.seen.borrow_mut().named) else {
            return;
        };
        self.note_queue(&info.task_queue);
        let mut later = Vec::from_iter(described.workflow_extended_info.as_ref().map(|it| &it.reset_run_id));
        for attributes in events.iter().filter_map(|event| event.attributes.as_ref()) {
            match attributes {
                Attributes::ActivityTaskScheduledEventAttributes(it) => {
                    it.task_queue.iter().for_each(|queue| self.note_queue(&queue.name))
                }
                Attributes::WorkflowExecutionStartedEventAttributes(it) => {
                    named.extend(it.parent_workflow_execution.iter().map(key))
                }
                Attributes::ChildWorkflowExecutionStartedEventAttributes(it) => {
                    named.extend(it.workflow_execution.iter().map(key))
                }
                Attributes::ChildWorkflowExecutionCompletedEventAttributes(it) => {
                    it.workflow_execution.iter().for_each(|run| _ = named.remove(&key(run)))
                }
                Attributes::WorkflowExecutionContinuedAsNewEventAttributes(it) => later.push(&it.new_execution_run_id),
                Attributes::WorkflowExecutionCompletedEventAttributes(it) => later.push(&it.new_execution_run_id),
                Attributes::WorkflowExecutionFailedEventAttributes(it) => later.push(&it.new_execution_run_id),
                Attributes::WorkflowExecutionTimedOutEventAttributes(it) => later.push(&it.new_execution_run_id),
                _ => {}
            }
        }
        let id = info.execution.clone().unwrap_or_default().workflow_id;
        named.extend(later.into_iter().filter(|run| !run.is_empty()).map(|run| (id.clone(), run.clone())));
    }

    pub(crate) fn note_queue(&self, name: &str) {
        let queues = &mut self.tally.borrow_mut().queues;
        if !name.is_empty() && queues.len() < MAX_QUEUES {
            queues.insert(name.into());
        }
    }

    pub(crate) fn note_attributes(&self, attributes: Option<&SearchAttributes>) {
        for (name, kind, _) in
            attributes.into_iter().flat_map(value::each).filter(|(name, ..)| !builtin::is_reserved(name))
        {
            self.tally.borrow_mut().search_attributes.entry(name.into()).or_insert(kind.to_wire().into());
        }
    }
}

/// Whether a run needs neither a client nor a worker to start: an action of a schedule, a retry or a later cron run.
fn is_started_by_server(info: &WorkflowExecutionInfo, events: &[HistoryEvent]) -> bool {
    let first = events.first().and_then(|event| event.attributes.as_ref());
    info.search_attributes.as_ref().is_some_and(|all| all.indexed_fields.contains_key("TemporalScheduledById"))
        || matches!(first, Some(Attributes::WorkflowExecutionStartedEventAttributes(it))
            if 1 < it.attempt || !it.cron_schedule.is_empty() && !it.continued_execution_run_id.is_empty())
}

/// The request id of a client's start. A parent recognises its child by the first event instead.
fn start_request_id(described: &Description) -> Option<String> {
    let info = described.workflow_execution_info.as_ref().filter(|info| info.parent_execution.is_none())?;
    info.execution.as_ref().filter(|run| run.run_id == info.first_run_id)?;
    let mut requests = described.workflow_extended_info.as_ref()?.request_id_infos.iter();
    requests.find(|(_, request)| request.event_type() == EventType::WorkflowExecutionStarted).map(|(id, _)| id.clone())
}

fn key(run: &WorkflowExecution) -> Run {
    (run.workflow_id.clone(), run.run_id.clone())
}

fn execution((workflow_id, run_id): Run) -> WorkflowExecution {
    WorkflowExecution { workflow_id, run_id }
}

const CONCURRENT_COPIES: usize = 16;
const RUNS_PER_CALL: usize = 500;
const MAX_NAMED: i64 = 100;
/// The settings of so many task queues are copied. An application with more makes one for each worker.
pub(crate) const MAX_QUEUES: usize = 1000;
