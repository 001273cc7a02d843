//! Imports schedules with their state.
//!
//! A schedule is stored as the run with which Temporal's worker would go on: its input is the whole state. The server adopts
//! such a run once the namespace is active, as it does after a migration. So nothing is left to fail after the activation.

use os::Failed;
use prost::{Message as _, Name as _};
use proto::{
    meridian::migration::v1::ImportRunRequest,
    temporal::{
        api::{
            common::v1::{Payload, Payloads, WorkflowExecution, WorkflowType},
            enums::v1::{EventType, ScheduleOverlapPolicy as Overlap},
            history::v1::{HistoryEvent, WorkflowExecutionStartedEventAttributes, history_event::Attributes},
            schedule::v1::{Schedule, ScheduleInfo, schedule_action::Action},
            taskqueue::v1::TaskQueue,
            workflowservice::v1::{
                DescribeScheduleRequest, DescribeScheduleResponse, DescribeWorkflowExecutionRequest,
                ListScheduleMatchingTimesRequest, ListSchedulesRequest,
            },
        },
        server::api::schedule::v1::{BufferedStart, InternalState, StartScheduleArgs},
    },
};
use replicator_types::{
    schedule,
    search::{Type, value},
    time::Timestamp,
    version::temporal::SYSTEM_TASK_QUEUE,
};
use temporal_client::is_missing_run;
use tonic::{Code, Status};

use crate::migration::{import_runs::Pass, side::call};

impl Pass<'_> {
    /// Copies each schedule as it is now, unless Meridian has had one with its id. Returns how many were copied.
    pub(crate) async fn copy_schedules(&self) -> Result<i64, Failed> {
        let (mut request, mut count) =
            (ListSchedulesRequest { namespace: self.namespace.into(), ..Default::default() }, 0);
        loop {
            let page = call!(self.temporal, workflows.list_schedules(request));
            let page = page.map_err(self.temporal.failed("list the schedules"))?;
            for id in page.schedules.into_iter().map(|entry| entry.schedule_id) {
                match self.copy_schedule(&id).await {
                    Ok(None) => {}
                    Ok(Some(workflows)) => {
                        self.copy_all(workflows).await?;
                        count += 1;
                    }
                    Err(status) => self.refuse(format!("schedule {id}: {}", status.message())),
                }
            }
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                return Ok(count);
            }
        }
    }

    /// Returns its latest workflows, which may have started after the list was read.
    async fn copy_schedule(&self, id: &str) -> Result<Option<Vec<WorkflowExecution>>, Status> {
        let (namespace, now) = (self.namespace.to_owned(), os::wall_clock());
        if self.activated.is_some() {
            let execution = Some(WorkflowExecution { workflow_id: schedule::workflow_id(id), run_id: String::new() });
            let request = DescribeWorkflowExecutionRequest { namespace: namespace.clone(), execution };
            match call!(self.meridian, workflows.describe_workflow_execution(request)) {
                Err(status) if is_missing_run(&status) => {}
                known => return known.map(|_| None),
            }
        }
        let request = DescribeScheduleRequest { namespace, schedule_id: id.into() };
        let described = match call!(self.temporal, workflows.describe_schedule(request)) {
            Err(status) if status.code() == Code::NotFound => return Ok(None),
            described => described?,
        };
        self.note_attributes(described.search_attributes.as_ref());
        if let Some(Action::StartWorkflow(workflow)) =
            described.schedule.as_ref().and_then(|it| it.action.as_ref()?.action.as_ref())
        {
            self.note_attributes(workflow.search_attributes.as_ref());
            workflow.task_queue.iter().for_each(|queue| self.note_queue(&queue.name));
        }
        let info = described.info.clone().unwrap_or_default();
        let state = self.internal_state(id, &info, own_buffer_size(described.schedule.as_ref()), now).await?;
        self.store(ImportRunRequest::default(), vec![first_event(id, described, state, now)]).await?;
        let mut workflows =
            Vec::from_iter(info.recent_actions.into_iter().filter_map(|action| action.start_workflow_result));
        workflows.retain(|recent| !info.running_workflows.contains(recent));
        Ok(Some([workflows, info.running_workflows].concat()))
    }

    /// What a description does not show. At most `own_buffer_size` of the buffered actions can be the schedule's own.
    async fn internal_state(
        &self,
        id: &str,
        info: &ScheduleInfo,
        own_buffer_size: usize,
        now: Timestamp,
    ) -> Result<InternalState, Status> {
        let last = info.recent_actions.last();
        let last_time = last.and_then(|action| action.schedule_time).or(info.create_time).map_or(now, Timestamp::from);
        let mut state = InternalState {
            last_processed_time: Some(now.max(last_time).into()),
            conflict_token: 1,
            ..Default::default()
        };
        if 0 < info.buffer_size {
            // The buffered actions are those that were due next, unless a caller has requested them.
            let request = ListScheduleMatchingTimesRequest {
                namespace: self.namespace.into(),
                schedule_id: id.into(),
                start_time: Some(last_time.into()),
                end_time: Some(os::wall_clock().into()),
            };
            let times = call!(self.temporal, workflows.list_schedule_matching_times(request))?.start_time.into_iter();
            for time in times
                .filter(|time| last_time < Timestamp::from(*time))
                .take(own_buffer_size.min(info.buffer_size as usize))
            {
                state.buffered_starts.push(BufferedStart {
                    nominal_time: Some(time),
                    actual_time: Some(time),
                    ..Default::default()
                });
                state.last_processed_time = Some(now.max(time.into()).into());
            }
            if let unknown @ 1.. = info.buffer_size - state.buffered_starts.len() as i64 {
                self.refuse(format!("{unknown} buffered actions of schedule {id}, from a backfill or a trigger: Temporal does not tell their times"));
            }
        }
        let Some(workflow) = last.and_then(|action| action.start_workflow_result.clone()) else { return Ok(state) };
        // The last workflow was given the outcome of those before it.
        let events = match self
            .temporal
            .client
            .history(self.namespace, &WorkflowExecution { run_id: String::new(), ..workflow })
            .await
        {
            Err(status) if is_missing_run(&status) => {
                self.refuse(format!(
                    "the last result of schedule {id}, if it has one: its workflow is past the retention"
                ));
                Vec::new()
            }
            events => events?,
        };
        for attributes in events.into_iter().filter_map(|event| event.attributes) {
            (state.last_completion_result, state.continued_failure) = match attributes {
                Attributes::WorkflowExecutionStartedEventAttributes(it) => {
                    (it.last_completion_result, it.continued_failure)
                }
                Attributes::WorkflowExecutionCompletedEventAttributes(it) => (it.result, None),
                Attributes::WorkflowExecutionFailedEventAttributes(it) => (state.last_completion_result, it.failure),
                _ => continue,
            };
        }
        Ok(state)
    }
}

/// How many of its regular actions a schedule lets wait.
fn own_buffer_size(schedule: Option<&Schedule>) -> usize {
    let is_paused = schedule.and_then(|it| it.state.as_ref()).is_some_and(|state| state.paused);
    match schedule.map(schedule::decide::overlap_policy) {
        _ if is_paused => 0,
        Some(Overlap::BufferAll) => usize::MAX,
        Some(Overlap::BufferOne | Overlap::CancelOther | Overlap::TerminateOther) => 1,
        _ => 0,
    }
}

fn first_event(id: &str, described: DescribeScheduleResponse, state: InternalState, now: Timestamp) -> HistoryEvent {
    let is_paused = described.schedule.as_ref().and_then(|it| it.state.as_ref()).is_some_and(|state| state.paused);
    let mut search_attributes = described.search_attributes.unwrap_or_default();
    search_attributes
        .indexed_fields
        .insert("TemporalSchedulePaused".into(), value::typed_payload(Type::Bool, is_paused.to_string()));
    let info = described.info.map(|info| ScheduleInfo { future_action_times: Vec::new(), buffer_size: 0, ..info });
    let input = StartScheduleArgs { schedule: described.schedule, info, initial_patch: None, state: Some(state) };
    let metadata =
        [("encoding".into(), "binary/protobuf".into()), ("messageType".into(), StartScheduleArgs::full_name().into())];
    let input = Payload { metadata: metadata.into(), data: input.encode_to_vec().into(), ..Payload::default() };
    let started = WorkflowExecutionStartedEventAttributes {
        workflow_id: schedule::workflow_id(id),
        workflow_type: Some(WorkflowType { name: schedule::TYPE.into() }),
        task_queue: Some(TaskQueue { name: SYSTEM_TASK_QUEUE.into(), ..TaskQueue::default() }),
        input: Some(Payloads { payloads: vec![input] }),
        identity: "meridian import".into(),
        attempt: 1,
        memo: described.memo,
        search_attributes: Some(search_attributes),
        ..Default::default()
    };
    HistoryEvent {
        event_id: 1,
        event_time: Some(now.into()),
        event_type: EventType::WorkflowExecutionStarted.into(),
        attributes: Some(Attributes::WorkflowExecutionStartedEventAttributes(started)),
        ..HistoryEvent::default()
    }
}
