//! Admission control: when a host is overloaded, calls wait in front of the shards, where their order can be chosen, and
//! not in the queues of the scheduler, the store and the replica, which leases and probes share.
//!
//! A call holds *slots* until its reply. `limit` finds how many may be held, and `queue` decides who gets the next.

mod limit;
mod queue;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use proto::temporal::api::enums::v1::ResourceExhaustedCause;
use replicator::{
    ids::NamespaceId,
    io::{Call, Failure, Response},
    time::Timestamp,
    version::ClusterName,
};
use tokio::time::{Instant, timeout};

pub use self::queue::Priority;
use self::{
    limit::Limit,
    queue::{FairQueue, Ticket},
};
use crate::byte_budget::CallKind;

/// The admission control of one resource. Clones share it.
#[derive(Clone)]
pub struct Admission(Arc<Mutex<State>>);

struct State {
    limit: Limit,
    queue: FairQueue,
    shed: u64,
}

/// A call's slots, or its place in the queue.
pub struct Permit {
    admission: Admission,
    ticket: Ticket,
}

/// The state of admission control, for metrics.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct AdmissionStats {
    /// The slots that may be held.
    pub limit: usize,
    /// The calls that wait for slots.
    pub waiting: usize,
    /// The calls that were rejected so far.
    pub shed: u64,
}

impl Admission {
    /// Allows this many slots, and fewer while the latencies of writes show queueing.
    #[must_use]
    pub fn with_limit(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            limit: Limit::new(slots, Instant::now()),
            queue: FairQueue::default(),
            shed: 0,
        })))
    }

    /// Waits for a call's turn. A caller that stops waiting leaves the queue.
    ///
    /// # Errors
    ///
    /// A refusal that SDKs retry. It comes at once if the namespace has a standing queue of this priority or, for a start, of tasks.
    pub async fn admit(&self, namespace: NamespaceId, priority: Priority, bytes: usize) -> Result<Permit, Failure> {
        let (now, shed) = (Instant::now(), || {
            let mut state = self.lock();
            state.shed += 1;
            overloaded(state.limit.slots())
        });
        let entered = {
            let State { limit, queue, .. } = &mut *self.lock();
            limit.on_arrival(now, queue.held());
            let must_finish_first =
                priority == Priority::Start && limit.is_lowered() && queue.has_backlog(namespace, now);
            (!must_finish_first).then(|| queue.enter(now, limit.slots(), namespace, priority, slots(bytes))).flatten()
        };
        let (ticket, turn) = entered.ok_or_else(shed)?;
        let permit = Permit { admission: self.clone(), ticket };
        if let Some(turn) = turn {
            let _ = Box::pin(timeout(MAX_WAIT, turn)).await.map_err(|_| shed())?;
        }
        Ok(permit)
    }

    /// Records a write that was admitted at `began`, and has waited for the store and for this replica. Returns how much
    /// longer it should hold its slots.
    ///
    /// Namespaces share their streams, so an asynchronous one can fill a replica's queue without ever waiting in it.
    pub(crate) fn record_write(&self, began: Instant, replica: Option<ClusterName>) -> Duration {
        let (State { limit, queue, .. }, now) = (&mut *self.lock(), Instant::now());
        let hold = if replica.is_none() { limit.replica_delay(now) } else { Duration::ZERO };
        limit.on_write(now, began, replica, queue.held());
        hold
    }

    /// Records how long a task has waited for its worker. Workers have few calls in flight, so most of the work that goes
    /// before starts waits in task queues, and not here.
    pub(crate) fn record_task(&self, namespace: NamespaceId, waited: Duration) {
        if MAX_TASK_WAIT < waited {
            self.lock().queue.report_backlog(namespace, Instant::now() + MAX_TASK_WAIT / 2);
        }
    }

    pub(crate) fn stats(&self) -> AdmissionStats {
        let state = self.lock();
        AdmissionStats { limit: state.limit.slots(), waiting: state.queue.waiting(), shed: state.shed }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let State { limit, queue, .. } = &mut *self.admission.lock();
        queue.leave(&self.ticket, limit.slots());
    }
}

/// The rejection of a call that has had no effect. SDKs retry it with backoff.
fn overloaded(slots: usize) -> Failure {
    let message =
        format!("too many requests are pending on this host: the limit of admission control is {slots} slots");
    Failure::ResourceExhausted { message, cause: ResourceExhaustedCause::SystemOverloaded.into() }
}

/// `None` for the calls of peers and operators, which never wait.
pub(crate) fn priority(call: &Call) -> Option<Priority> {
    match call {
        Call::UnconfirmedView | Call::Divergence | Call::InputOutcomes(_) | Call::StartBatch(..) => None,
        Call::Start(_)
        | Call::SignalWithStart(_)
        | Call::UpdateWithStart(..)
        | Call::StartActivityExecution(_)
        | Call::StartOperation(_)
        | Call::CreateSchedule(_) => Some(Priority::Start),
        Call::ExternalRequest(_) | Call::CompleteOperation(..) | Call::RequestCancel(_) | Call::Terminate(_) => {
            Some(Priority::Finish)
        }
        call if call.is_from_worker() => Some(Priority::Finish),
        _ => Some(Priority::Normal),
    }
}

/// The account that a call's bytes count in.
pub(crate) fn kind(call: &Call) -> CallKind {
    match priority(call) {
        _ if call.may_wait() => CallKind::Waiting,
        Some(Priority::Finish) => CallKind::Report,
        _ => CallKind::Other,
    }
}

/// Whether a successful call has waited for one write and its confirmation, and for nothing else.
pub(crate) fn is_plain_write(call: &Call) -> bool {
    matches!(
        call,
        Call::Start(_)
            | Call::SignalWithStart(_)
            | Call::Signal(_)
            | Call::StartActivityExecution(_)
            | Call::StartOperation(_)
            | Call::CompleteActivity { .. }
            | Call::CompleteWorkflowTask(..)
    )
}

/// How long the task that a response hands out has waited.
pub(crate) fn task_wait(response: &Response) -> Option<Duration> {
    match response {
        Response::WorkflowTask(task) => Some(task.claim.started_time.since(task.scheduled_time)),
        Response::ActivityTask(task) => {
            Some(Timestamp::from(task.poll.started_time?).since(task.poll.current_attempt_scheduled_time?.into()))
        }
        _ => None,
    }
}

/// The slots that a call or a write of this size counts for.
pub(crate) fn slots(bytes: usize) -> usize {
    1 + bytes / 4_096
}

/// More slots than admission control leaves to callers when a store is slow by itself.
pub const BUSY_SLOTS: usize = 3 * limit::MIN_SLOTS;

/// The slots of a host's shards while nothing queues.
pub(crate) const MAX_SLOTS: usize = 4_096;

/// Half the deadline that SDKs give a call.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Tasks that wait longer than this are a backlog.
const MAX_TASK_WAIT: Duration = Duration::from_secs(1);
