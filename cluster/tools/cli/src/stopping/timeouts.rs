//! The open workflows that would time out while their tasks are held.

use std::fmt;

use futures_util::future::join_all;
use proto::temporal::api::{
    common::v1::WorkflowExecution,
    enums::v1::PendingActivityState,
    workflow::v1::PendingActivityInfo,
    workflowservice::v1::{
        DescribeWorkflowExecutionRequest, DescribeWorkflowExecutionResponse, ListWorkflowExecutionsRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::{
    namespace::Holds,
    time::{Timestamp, duration},
};
use reports::{
    table::Table,
    text::{Text, plural},
    time::format_timestamp,
};
use serde::Serialize;
use tonic::{Code, Status};

use crate::connection::Connection;

/// The result of the search.
#[derive(Debug, Default, Serialize)]
pub(super) struct Timeouts {
    /// The number of open workflows that were examined.
    examined: usize,
    /// Why some were not; `None` if all were.
    incomplete_because: Option<Text>,
    /// The first timeout of each workflow that has one, earliest first.
    workflows: Vec<Timeout>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Timeout {
    workflow_id: Text,
    time: String,
    /// Which timeout it is.
    timeout: Text,
}

impl Timeouts {
    /// Examines the open workflows, the newest first.
    pub(super) async fn find(channel: &Connection, namespace: &str, holds: Holds<'_>, now: Timestamp) -> Self {
        let mut found = Self::default();
        found.incomplete_because = match found.examine(channel, namespace, holds, now).await {
            Ok(Examined::All) => None,
            Ok(Examined::Limit) => Some(format!("the search ends after {MAX_EXAMINED} workflows").into()),
            Err(status) => Some(status.message().into()),
        };
        found.workflows.sort_by(|one, other| one.time.cmp(&other.time));
        found
    }

    async fn examine(
        &mut self,
        channel: &Connection,
        namespace: &str,
        holds: Holds<'_>,
        now: Timestamp,
    ) -> Result<Examined, Status> {
        let client = || WorkflowServiceClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let describe = async |execution: Option<WorkflowExecution>| {
            let request = DescribeWorkflowExecutionRequest { namespace: namespace.into(), execution };
            client().describe_workflow_execution(request).await
        };
        let mut request = ListWorkflowExecutionsRequest {
            namespace: namespace.into(),
            query: "ExecutionStatus = 'Running'".into(),
            page_size: PAGE_SIZE,
            ..Default::default()
        };
        while self.examined < MAX_EXAMINED {
            let page = client().list_workflow_executions(request.clone()).await?.into_inner();
            for chunk in page.executions.chunks(CONCURRENCY) {
                for described in join_all(chunk.iter().map(|it| describe(it.execution.clone()))).await {
                    match described {
                        Ok(described) => self.workflows.extend(first_timeout(described.get_ref(), holds, now)),
                        Err(status) if status.code() == Code::NotFound => {}
                        Err(status) => return Err(status),
                    }
                    self.examined += 1;
                }
            }
            if page.next_page_token.is_empty() {
                return Ok(Examined::All);
            }
            request.next_page_token = page.next_page_token;
        }
        Ok(Examined::Limit)
    }
}

enum Examined {
    All,
    Limit,
}

/// The earliest timeout that passes while the run cannot prevent it, because it waits for a task that is held.
fn first_timeout(run: &DescribeWorkflowExecutionResponse, holds: Holds<'_>, now: Timestamp) -> Option<Timeout> {
    let info = run.workflow_execution_info.as_ref().filter(|it| it.close_time.is_none())?;
    let waiting = run.pending_activities.iter().filter(|it| it.state() == PendingActivityState::Scheduled);
    let held = waiting.filter_map(|activity| {
        let queue = activity.activity_options.as_ref().and_then(|it| it.task_queue.as_ref());
        Some((activity, holds.end_for(Some(queue.map_or(&info.task_queue, |it| &it.name)), now)?))
    });
    let run_is_held_until = held.clone().map(|(_, end)| end).chain(holds.end_for(Some(&info.task_queue), now)).max()?;
    let extended = run.workflow_extended_info.iter();
    let of_run = extended.flat_map(|it| [(it.execution_expiration_time, "execution"), (it.run_expiration_time, "run")]);
    // A run without a timeout is described with a time before the epoch.
    let of_run = of_run.filter_map(|(time, kind)| Some((Timestamp::from(time?), format!("workflow {kind}"))));
    let of_run = of_run.filter(|(time, _)| Timestamp::ZERO < *time && *time < run_is_held_until);
    let of_activities = held.flat_map(|(activity, end)| deadlines(activity).filter(move |(time, _)| *time < end));
    let (time, timeout) = of_run.chain(of_activities).min()?;
    let workflow_id = info.execution.as_ref()?.workflow_id.as_str().into();
    Some(Timeout { workflow_id, time: format_timestamp(time), timeout: timeout.into() })
}

/// The timeouts of an activity that waits for a worker.
fn deadlines(activity: &PendingActivityInfo) -> impl Iterator<Item = (Timestamp, String)> {
    let to_start = activity.activity_options.as_ref().map(|it| duration(it.schedule_to_start_timeout.as_ref()));
    let since = activity.next_attempt_schedule_time.or(activity.scheduled_time).map(Timestamp::from);
    let start_by = since.zip(to_start.filter(|it| !it.is_zero())).map(|(since, timeout)| since + timeout);
    let close_by = activity.expiration_time.map(Timestamp::from).filter(|time| Timestamp::ZERO < *time);
    let name = activity.activity_type.as_ref().map_or("", |it| &it.name);
    [(start_by, "schedule-to-start"), (close_by, "schedule-to-close")]
        .into_iter()
        .filter_map(move |(time, kind)| Some((time?, format!("{kind} of activity {name}"))))
}

impl fmt::Display for Timeouts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, examined) = (self.workflows.len(), plural(self.examined, "open workflow"));
        if count == 0 {
            writeln!(f, "Examined {examined}: none would time out during the hold.")?;
        } else {
            writeln!(f, "Examined {examined}: {count} would time out, unless the hold is released earlier.")?;
            let mut table = Table::new(&["WORKFLOW", "AT", "TIMEOUT"]);
            for Timeout { workflow_id, time, timeout } in self.workflows.iter().take(MAX_ROWS) {
                table.row([workflow_id.cell(), time.clone(), timeout.cell()]);
            }
            table.fmt(f)?;
        }
        if MAX_ROWS < count {
            writeln!(f, "These are the first {MAX_ROWS}; --plan --output json lists all.")?;
        }
        self.incomplete_because.iter().try_for_each(|cause| writeln!(f, "Others were not examined: {cause}."))
    }
}

const MAX_EXAMINED: usize = 10_000;
const PAGE_SIZE: i32 = 500;
const CONCURRENCY: usize = 20;
const MAX_ROWS: usize = 20;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use proto::temporal::api::{
        activity::v1::ActivityOptions,
        common::v1::ActivityType,
        taskqueue::v1::TaskQueue,
        workflow::v1::{WorkflowExecutionExtendedInfo, WorkflowExecutionInfo},
    };
    use replicator_types::{namespace::Hold, time::proto_duration};

    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_millis(seconds * 1000)
    }

    /// A run on the queue `orders` that times out at 100 s. Its activity on `pay` must start by 40 s.
    fn run(state: PendingActivityState) -> DescribeWorkflowExecutionResponse {
        let options = ActivityOptions {
            task_queue: Some(TaskQueue { name: "pay".into(), ..Default::default() }),
            schedule_to_start_timeout: Some(proto_duration(Duration::from_secs(30))),
            ..Default::default()
        };
        DescribeWorkflowExecutionResponse {
            workflow_execution_info: Some(WorkflowExecutionInfo {
                execution: Some(WorkflowExecution::default()),
                task_queue: "orders".into(),
                ..Default::default()
            }),
            workflow_extended_info: Some(WorkflowExecutionExtendedInfo {
                run_expiration_time: Some(at(100).into()),
                ..Default::default()
            }),
            pending_activities: vec![PendingActivityInfo {
                activity_type: Some(ActivityType { name: "Charge".into() }),
                state: state.into(),
                scheduled_time: Some(at(10).into()),
                activity_options: Some(options),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn only_a_timeout_within_a_hold_that_stops_the_run_counts() {
        use PendingActivityState::{Scheduled, Started};
        for (task_queue, until, state, expected) in [
            (None, None, Scheduled, "schedule-to-start of activity Charge"),
            (Some("pay"), Some(50), Scheduled, "schedule-to-start of activity Charge"),
            (Some("pay"), Some(30), Scheduled, ""),
            (Some("pay"), None, Started, ""),
            (Some("orders"), None, Scheduled, "workflow run"),
            (Some("orders"), Some(90), Scheduled, ""),
            (Some("mail"), None, Scheduled, ""),
        ] {
            let hold = Hold { task_queue, until: until.map(at), reason: "" };
            let data = BTreeMap::from([(Hold::key(task_queue), hold.to_value())]);
            let found = first_timeout(&run(state), Holds(&data), at(20));
            assert_eq!(found.as_ref().map_or("", |it| it.timeout.as_str()), expected, "{hold:?}");
        }
    }
}
