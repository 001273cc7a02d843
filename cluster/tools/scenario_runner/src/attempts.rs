//! When and in which cluster each activity task was started. A history has only the attempts whose results have survived.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::{divergence::v1::Writer, token::v1::TaskToken},
    temporal::api::workflowservice::v1 as api,
};
use reports::lanes::{Attempt, seconds};
use scenario::Deployment;

#[derive(Default)]
pub(crate) struct Attempts {
    /// By namespace and workflow ID.
    all: BTreeMap<(String, String), Vec<Attempt>>,
    /// By task token: the workflow, the index of the attempt, and when the worker got the task.
    running: BTreeMap<Bytes, ((String, String), usize, Duration)>,
    /// For the first tasks: their start by the cluster's clock, less their arrival by the scenario's clock.
    offsets: Vec<f64>,
}

impl Attempts {
    /// Notes a call before it is sent: an attempt has ended even if its result reaches no cluster.
    pub(crate) fn on_request(&mut self, method: &str, request: &Bytes, now: Duration) -> Option<()> {
        match method {
            "RespondActivityTaskCompleted" => {
                self.end(&decode::<api::RespondActivityTaskCompletedRequest>(request)?.task_token, false, now)
            }
            "RespondActivityTaskFailed" => {
                self.end(&decode::<api::RespondActivityTaskFailedRequest>(request)?.task_token, true, now)
            }
            _ => None,
        }
    }

    /// Notes a successful call. Returns `None` for one that says nothing about attempts.
    pub(crate) fn on_response(&mut self, method: &str, response: &Bytes, now: Duration) -> Option<()> {
        match method {
            "PollWorkflowTaskQueue" if self.offsets.len() < MAX_OFFSETS => {
                let started = decode::<api::PollWorkflowTaskQueueResponse>(response)?.started_time?;
                self.offsets.push(seconds(started) - now.as_secs_f64());
                Some(())
            }
            "PollActivityTaskQueue" => self.begin(decode(response)?, now),
            "RespondWorkflowTaskCompleted" => {
                let eager = decode::<api::RespondWorkflowTaskCompletedResponse>(response)?.activity_tasks;
                eager.into_iter().try_for_each(|task| self.begin(task, now))
            }
            _ => None,
        }
    }

    /// The latest attempts of a workflow.
    pub(crate) fn of(&self, namespace: &str, workflow_id: &str, deployment: &Deployment) -> Vec<Attempt> {
        let all = self.all.get(&(namespace.into(), workflow_id.into())).map_or(&[][..], Vec::as_slice);
        let named = |attempt: &Attempt| {
            let version = attempt.writer.version;
            let (cluster, _) = deployment.cluster_names().zip(1..).find(|(_, initial)| version % 10 == *initial)?;
            Some(Attempt { writer: Writer { version, cluster: cluster.into() }, ..attempt.clone() })
        };
        all[all.len().saturating_sub(MAX_DRAWN)..].iter().filter_map(named).collect()
    }

    /// The start of the scenario by the clusters' clocks, from the task that reached its worker fastest.
    pub(crate) fn start_of_scenario(&self) -> Option<f64> {
        self.offsets.iter().copied().reduce(f64::max)
    }

    fn begin(&mut self, task: api::PollActivityTaskQueueResponse, now: Duration) -> Option<()> {
        let (execution, from) = (task.workflow_execution?, seconds(task.started_time?));
        // A poll may be forwarded, so only the token tells the cluster. It has two bytes of header, and a checksum of four.
        let token = TaskToken::decode(task.task_token.get(2..task.task_token.len().checked_sub(4)?)?).ok()?;
        let attempt = Attempt {
            run: execution.run_id,
            activity_id: task.activity_id,
            name: task.activity_type?.name,
            writer: Writer { version: token.start_version, cluster: String::new() },
            from,
            to: from,
            has_failed: false,
        };
        let workflow = (task.workflow_namespace, execution.workflow_id);
        let attempts = self.all.entry(workflow.clone()).or_default();
        self.running.insert(Bytes::copy_from_slice(&task.task_token), (workflow, attempts.len(), now));
        attempts.push(attempt);
        Some(())
    }

    fn end(&mut self, token: &Bytes, has_failed: bool, now: Duration) -> Option<()> {
        let (workflow, index, began) = self.running.remove(token)?;
        let attempt = self.all.get_mut(&workflow)?.get_mut(index)?;
        (attempt.to, attempt.has_failed) = (attempt.from + now.saturating_sub(began).as_secs_f64(), has_failed);
        Some(())
    }
}

fn decode<T: Message + Default>(bytes: &Bytes) -> Option<T> {
    T::decode(bytes.clone()).ok()
}

const MAX_OFFSETS: usize = 8;
const MAX_DRAWN: usize = 500;
