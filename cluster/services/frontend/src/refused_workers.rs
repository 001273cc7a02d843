//! Workers whose polls are rejected permanently. They keep polling, and their users only see workflows that make no
//! progress. So each such worker is logged once.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use prost::Message;
use proto::temporal::api::workflowservice::v1::{
    PollActivityTaskQueueRequest, PollNexusTaskQueueRequest, PollWorkflowTaskQueueRequest,
};
use tonic::{Code, Status};

use crate::caller::Caller;

/// The workers that were already logged. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(crate) struct RefusedWorkers(Arc<Mutex<BTreeSet<Refused>>>);

/// One worker at one queue.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Refused {
    namespace: String,
    task_queue: String,
    worker: String,
    /// Why the poll was rejected.
    reason: String,
}

impl RefusedWorkers {
    /// Handles a rejected call: if it is a poll that is rejected permanently, logs the worker.
    pub(crate) fn record(&self, caller: &Caller, status: &Status) {
        if let Some(Refused { namespace, task_queue, worker, reason }) = self.first_occurrence(caller, status) {
            tracing::warn!(namespace, task_queue, worker, reason, "a worker gets no tasks: its polls are refused");
        }
    }

    /// Returns the worker if it should be logged and has not been logged yet.
    fn first_occurrence(&self, caller: &Caller, status: &Status) -> Option<Refused> {
        let is_permanent =
            matches!(status.code(), Code::InvalidArgument | Code::FailedPrecondition | Code::Unimplemented);
        // A poll that another cluster or host forwarded is logged there.
        if !is_permanent || !caller.rpc.is_poll || caller.was_forwarded() {
            return None;
        }
        let refused = Refused::read(caller, status)?;
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (logged.len() < MAX_LOGGED_WORKERS && logged.insert(refused.clone())).then_some(refused)
    }
}

impl Refused {
    fn read(caller: &Caller, status: &Status) -> Option<Self> {
        let request = caller.request.clone();
        let (namespace, queue, worker) = match caller.rpc.name {
            "PollActivityTaskQueue" => {
                let poll = PollActivityTaskQueueRequest::decode(request).ok()?;
                (poll.namespace, poll.task_queue, poll.identity)
            }
            "PollNexusTaskQueue" => {
                let poll = PollNexusTaskQueueRequest::decode(request).ok()?;
                (poll.namespace, poll.task_queue, poll.identity)
            }
            _ => {
                let poll = PollWorkflowTaskQueueRequest::decode(request).ok()?;
                (poll.namespace, poll.task_queue, poll.identity)
            }
        };
        Some(Self {
            namespace: truncated(&namespace),
            task_queue: truncated(&queue.unwrap_or_default().name),
            worker: truncated(&worker),
            reason: truncated(status.message()),
        })
    }
}

/// Truncates a text, which may have been rejected for being too long.
fn truncated(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

/// Maximum number of logged workers. Otherwise a worker that changes its name with every poll could fill the memory and
/// the log.
const MAX_LOGGED_WORKERS: usize = 1_000;

/// Maximum length of a logged text, in characters.
const MAX_TEXT_CHARS: usize = 200;

#[cfg(test)]
mod tests {
    use proto::temporal::api::taskqueue::v1::TaskQueue;
    use tonic::metadata::MetadataMap;

    use super::*;
    use crate::rpcs;

    #[test]
    fn a_worker_is_logged_once() {
        let workers = RefusedWorkers::default();
        let unsupported = Status::unimplemented("workers are not versioned");
        assert_eq!(logged(&workers, "one", &unsupported).as_deref(), Some("n q one: workers are not versioned"));
        assert_eq!(logged(&workers, "one", &unsupported), None, "it was named");
        assert_eq!(logged(&workers, "two", &Status::unavailable("later")), None, "it may come again");
        assert_eq!(logged(&workers, "two", &unsupported).as_deref(), Some("n q two: workers are not versioned"));
        let long = logged(&workers, &"x".repeat(5_000), &unsupported).expect("another one");
        assert!(long.len() < 300, "{long}");
    }

    #[test]
    fn the_number_of_logged_workers_is_limited() {
        let workers = RefusedWorkers::default();
        let count = (0..2 * MAX_LOGGED_WORKERS)
            .filter(|worker| logged(&workers, &worker.to_string(), &Status::unimplemented("")).is_some());
        assert_eq!(count.count(), MAX_LOGGED_WORKERS);
    }

    #[test]
    fn a_nexus_worker_is_logged() {
        let poll = PollNexusTaskQueueRequest {
            namespace: "n".into(),
            task_queue: Some(TaskQueue { name: "q".into(), ..Default::default() }),
            identity: "one".into(),
            ..Default::default()
        };
        let line = logged_poll(&RefusedWorkers::default(), "PollNexusTaskQueue", &poll, &Status::unimplemented("no"));
        assert_eq!(line.as_deref(), Some("n q one: no"));
    }

    fn logged(workers: &RefusedWorkers, worker: &str, status: &Status) -> Option<String> {
        let poll = PollWorkflowTaskQueueRequest {
            namespace: "n".into(),
            task_queue: Some(TaskQueue { name: "q".into(), ..Default::default() }),
            identity: worker.into(),
            ..Default::default()
        };
        logged_poll(workers, "PollWorkflowTaskQueue", &poll, status)
    }

    fn logged_poll(workers: &RefusedWorkers, method: &str, poll: &impl Message, status: &Status) -> Option<String> {
        let caller = Caller {
            rpc: rpcs::WORKFLOW.find(method).expect("it is built"),
            request: poll.encode_to_vec().into(),
            headers: MetadataMap::new(),
            origin: Default::default(),
            deadline: None,
            is_internal: false,
        };
        let refused = workers.first_occurrence(&caller, status)?;
        Some(format!("{} {} {}: {}", refused.namespace, refused.task_queue, refused.worker, refused.reason))
    }
}
