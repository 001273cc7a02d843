//! Workers take the tasks that matching offers, replay the workflow's program or run an activity, and respond to any
//! nearby cluster. They may crash while holding a task, fail, and get tasks twice.

use std::time::Duration;

use proto::temporal::api::{
    command::v1::command,
    common::v1::Payloads,
    enums::v1::{EventType, QueryResultType, WorkflowTaskFailedCause},
    history::v1::history_event::Attributes,
    query::v1::WorkflowQueryResult,
    taskqueue::v1::{StickyExecutionAttributes, TaskQueue},
    workflowservice::v1 as api,
};
use replicator::{
    batch,
    ids::{BranchId, EventId, RunKey, WorkflowKey},
    io::{ActivityClaim, Call, DispatchQueue, Failure, Reply, Request, Response, StartedActivity, StartedWorkflowTask},
    time::proto_duration,
};

use super::{
    Event, World,
    caches::{CachedTask, Process},
    calls::Purpose,
    offers::Offer,
    requests::signal,
    rollouts::{self, Worker},
    updates::respond_to_updates,
};
use crate::{
    bank,
    checkers::{Attempt, Fact, Observation},
    exemption::Exemption,
    network::SendOutcome,
    plan::workflow_name,
    program::{self, ActivityKind, Program, mistakes},
    random::Range,
    trace::{Place, name},
};

/// A worker's request to start an offered task.
pub(super) struct TaskStart {
    offer: Offer,
    request_id: String,
    taker: Taker,
}

/// The worker that gets a task: its version, and its process if the task is for one in particular.
pub(super) type Taker = (Worker, Option<Process>);

/// Finished work whose result has yet to be reported.
pub(super) struct Job {
    region: usize,
    to: usize,
    run: RunKey,
    /// A signal that the worker first sends to another workflow, and its request id.
    pending_signal: Option<(WorkflowKey, String)>,
    call: Call,
    tries: u32,
    /// What the acknowledgement of the result guarantees.
    fact: Option<Fact>,
    /// The number of heartbeats that the worker sends first.
    heartbeats: u64,
    worker: Worker,
    /// Set for a workflow task that a worker with a cache completes.
    cached: Option<CachedTask>,
}

impl World {
    /// Schedules the offer of a task to workers, once or twice.
    pub(super) fn offer_later(&mut self, cluster: usize, run: RunKey, scheduled: EventId, ticket: u64) {
        let incarnation = self.clusters[cluster].incarnation;
        let delay = self.random.workers.duration(self.plan.workers.poll);
        self.note_busy(&run, delay + STICKY_TIMEOUT);
        let offer = Offer { cluster, incarnation, run, scheduled, ticket };
        if self.random.workers.chance(self.plan.workers.repeat) {
            self.coverage.hit("path: task dispatched twice");
            let again = delay + self.random.workers.duration(Range::millis(0, 200));
            self.after(again, Event::Offer(offer.clone()));
        }
        self.after(delay, Event::Offer(offer));
    }

    fn note_busy(&mut self, run: &RunKey, time: Duration) {
        let until = self.busy_until.entry(run.run).or_default();
        *until = (*until).max(self.now + time + RETRY_DELAY * 2);
    }

    pub(super) fn on_offer(&mut self, offer: Offer) {
        let Offer { cluster, incarnation, ref run, scheduled, ticket } = offer;
        let here = &mut self.clusters[cluster];
        if here.incarnation != incarnation {
            return;
        }
        here.matching.take_renewal(run, scheduled, ticket);
        let Some(dispatch) = here.matching.get(run, scheduled, ticket).cloned() else { return };
        if matches!(&dispatch.queue, DispatchQueue::Workflow(queue) if queue == batch::QUEUE) {
            return self.continue_batch(offer);
        }
        let request_id = format!("poll-{}", self.new_id());
        let identity = request_id.clone();
        let queue = |name: &String| Some(TaskQueue { name: name.clone(), ..TaskQueue::default() });
        let worker = self.worker_for(cluster, &dispatch);
        let call = match &dispatch.queue {
            DispatchQueue::Activity(_) => Call::StartActivity {
                scheduled,
                attempt: dispatch.attempt,
                request_id: request_id.clone(),
                poll: Box::new(api::PollActivityTaskQueueRequest { identity, ..Default::default() }),
            },
            DispatchQueue::Workflow(name) | DispatchQueue::Sticky(name, _) => {
                let is_sticky = matches!(dispatch.queue, DispatchQueue::Sticky(..));
                // The only worker that polls this queue is gone.
                if is_sticky && self.random.workers.chance(self.plan.workers.vanish * 2) {
                    return;
                }
                Call::StartWorkflowTask {
                    scheduled,
                    request_id: request_id.clone(),
                    poll: Box::new(api::PollWorkflowTaskQueueRequest {
                        task_queue: queue(name),
                        deployment_options: worker.deployment(),
                        #[allow(deprecated, reason = "build-id rules still use it")]
                        worker_version_capabilities: worker.capabilities(),
                        identity,
                        ..Default::default()
                    }),
                }
            }
        };
        let request = Request { workflow: run.workflow.clone(), run: Some(run.run), call };
        let process = match &dispatch.queue {
            DispatchQueue::Sticky(name, _) => Some(Process::of_queue(cluster, name)),
            _ => None,
        };
        let start = TaskStart { offer, request_id, taker: (worker, process) };
        self.call(cluster, cluster, request, Purpose::StartTask(start));
    }

    pub(super) fn on_start_reply(&mut self, start: TaskStart, reply: Option<Reply>) {
        let TaskStart { offer, request_id, taker } = start;
        let Offer { cluster, incarnation, ref run, scheduled, ticket } = offer;
        let here = &mut self.clusters[cluster];
        if here.incarnation != incarnation {
            return;
        }
        match reply {
            None | Some(Err(Failure::Unavailable(_) | Failure::Damaged(_) | Failure::ResourceExhausted { .. })) => {
                self.after(RETRY_DELAY, Event::Offer(offer));
            }
            Some(Err(_)) if here.matching.take_renewal(run, scheduled, ticket) => {
                self.after(RETRY_DELAY, Event::Offer(offer));
            }
            Some(Err(_)) => here.matching.remove(run, scheduled, ticket),
            Some(Ok(response)) => {
                here.matching.remove(run, scheduled, ticket);
                self.show_grant(cluster, run, scheduled, &request_id, &response);
                self.deliver_task(cluster, offer.run, response, taker, request_id);
            }
        }
    }

    fn take_eagerly(&mut self, cluster: usize, run: &RunKey, task: StartedActivity, identity: String) {
        self.coverage.hit("path: activity dispatched eagerly");
        let (scheduled, response) = (task.scheduled, Response::ActivityTask(Box::new(task)));
        self.show_grant(cluster, run, scheduled, "the worker that scheduled it", &response);
        self.deliver_task(cluster, run.clone(), response, Taker::default(), identity);
    }

    /// Delivers a workflow task that a worker got in the response to another call.
    pub(super) fn deliver_inline_task(
        &mut self,
        cluster: usize,
        task: Box<StartedWorkflowTask>,
        taker: Taker,
        identity: String,
    ) {
        self.deliver_task(cluster, task.view.run.clone(), Response::WorkflowTask(task), taker, identity);
    }

    /// Whether a worker does something unusual. `chance` is per million.
    fn varies(&mut self, chance: u32) -> bool {
        self.plan.is_varied && !self.is_healed && self.random.workers.chance(chance)
    }

    /// Shows the checkers a write that was acknowledged to a worker.
    fn show_worker_write(&mut self, fact: &Fact) {
        self.show_confirmed(fact);
        self.observe(&Observation::Acknowledged { fact });
    }

    fn show_grant(&mut self, cluster: usize, run: &RunKey, scheduled: EventId, request_id: &str, response: &Response) {
        let branch = self.clusters[cluster].runs.get(run).map(|standing| standing.current_branch);
        if let Some(attempt) = branch.and_then(|branch| attempt(run, scheduled, branch, response)) {
            self.observe(&Observation::AttemptStarted { cluster, attempt: &attempt, request_id });
        } else if branch.is_some() && matches!(response, Response::WorkflowTask(_)) {
            self.coverage.exemptions.hit(Exemption::SpeculativeTaskAttempt);
        }
    }

    /// Sends a started task to its worker, which may never receive it.
    fn deliver_task(&mut self, cluster: usize, run: RunKey, response: Response, taker: Taker, identity: String) {
        if matches!(response, Response::WorkflowTask(_)) {
            self.note_busy(&run, program::WORKFLOW_TASK_TIMEOUT);
        }
        let region = self.random.workers.index(self.clusters.len());
        let region = if self.random.processes.chance(self.plan.workers.direct) { cluster } else { region };
        let transit = self.network.send(self.now, cluster, region);
        let vanishes = self.random.workers.chance(self.plan.workers.vanish);
        let (SendOutcome::Deliver(transit), false) = (transit, vanishes) else {
            return self.note(Place::Cluster(cluster), "drops", Some(&run.workflow.workflow), format_args!("a task"));
        };
        let pending_signal = match &response {
            Response::ActivityTask(task) => signal_of(&run, task),
            _ => None,
        };
        let ((call, fact, cached), time) = match response {
            Response::WorkflowTask(task) => (
                self.run_workflow_task(cluster, &run, &task, &taker, identity),
                self.random.workers.duration(self.plan.workers.think),
            ),
            Response::ActivityTask(task) => {
                let (call, fact) = self.run_activity(&run, &task, identity);
                ((call, fact, None), self.random.workers.duration(self.plan.workers.act))
            }
            _ => return,
        };
        let heartbeats =
            if claim_of(&call).is_some() && self.varies(300_000) { 1 + self.random.workers.below(3) } else { 0 };
        let job =
            Job { region, to: region, run, pending_signal, call, tries: 0, fact, heartbeats, worker: taker.0, cached };
        self.after(transit + time, Event::Work(Box::new(job)));
    }

    /// Replays the program over the task's history.
    fn run_workflow_task(
        &mut self,
        cluster: usize,
        run: &RunKey,
        task: &StartedWorkflowTask,
        (worker, process): &Taker,
        identity: String,
    ) -> (Call, Option<Fact>, Option<CachedTask>) {
        let is_shared = self.random.processes.chance(self.plan.workers.shared);
        let process = process.unwrap_or(if is_shared { Process::Shared } else { Process::Local(cluster) });
        let branch = &task.view.histories.current().branch;
        let stored = self.clusters[cluster].store.events(branch, EventId::FIRST, task.view.next_event_id);
        let history: Vec<_> = stored.flat_map(|batch| batch.iter()).chain(&task.transient).collect();
        if self.random.workers.chance(self.plan.workers.fail) {
            if self.caches.begin(process, run.run, task.claim.version, &history).is_some() {
                self.caches.evict(process, run.run);
            }
            return (failure_of(task, WorkflowTaskFailedCause::WorkflowWorkerUnhandledFailure, identity), None, None);
        }
        let input = match history.first().and_then(|event| event.attributes.as_ref()) {
            Some(Attributes::WorkflowExecutionStartedEventAttributes(start)) => start.input.clone(),
            _ => None,
        };
        let (mut commands, messages) = respond_to_updates(task, &history);
        let signals = history.iter().filter(|event| event.event_type() == EventType::WorkflowExecutionSignaled).count();
        let answer = || WorkflowQueryResult {
            result_type: QueryResultType::Answered.into(),
            answer: Some(program::payloads(signals.to_string().into_bytes())),
            ..Default::default()
        };
        commands.extend(Program::of_input(input.as_ref()).decide(history.iter().copied()));
        if commands
            .iter()
            .any(|c| c.command_type() == proto::temporal::api::enums::v1::CommandType::ContinueAsNewWorkflowExecution)
        {
            self.coverage.hit("path: continued as new");
        }
        for attributes in commands.iter_mut().flat_map(|command| &mut command.attributes) {
            if let command::Attributes::ScheduleActivityTaskCommandAttributes(activity) = attributes {
                activity.request_eager_execution = self.plan.is_eager;
            }
        }
        let is_sticky = self.random.workers.chance(self.plan.workers.sticky);
        // Otherwise, or if the process is busy with the run, a worker without a cache has the task.
        let cached = is_sticky.then(|| self.caches.begin(process, run.run, task.claim.version, &history)).flatten();
        if let Some(stale) = cached.filter(|cached| cached.differs_at.is_some()) {
            self.coverage.hit("path: worker has another branch in its cache");
            // An SDK notices only some differences.
            if !stale.has_gone_back && self.random.workers.chance(300_000) {
                self.caches.evict(process, run.run);
                return (failure_of(task, WorkflowTaskFailedCause::NonDeterministicError, identity), None, None);
            }
        }
        let sticky_attributes = cached.map(|_| StickyExecutionAttributes {
            worker_task_queue: Some(TaskQueue { name: process.queue(), ..TaskQueue::default() }),
            schedule_to_start_timeout: Some(proto_duration(STICKY_TIMEOUT)),
        });
        // Some invalid completions close the run, but the callers of a Nexus handler rely on its regular outcome.
        let is_handler = self.clusters[cluster]
            .states
            .get(run)
            .is_none_or(|state| !state.execution.start.attributes.completion_callbacks.is_empty());
        let is_corrupted =
            !is_handler && self.varies(60_000) && mistakes::corrupt(&mut commands, &mut self.random.workers);
        let completion = api::RespondWorkflowTaskCompletedRequest {
            query_results: task.queries.keys().map(|id| (id.clone(), answer())).collect(),
            return_new_workflow_task: self.varies(500_000),
            force_create_new_workflow_task: self.varies(30_000),
            #[allow(deprecated, reason = "older workers still send it")]
            binary_checksum: if is_corrupted { mistakes::INVALID_CHECKSUM_MARKER.into() } else { String::new() },
            commands,
            messages,
            identity,
            sticky_attributes,
            versioning_behavior: worker.deployment().map_or(0, |_| rollouts::behavior(run).into()),
            deployment_options: worker.deployment(),
            #[allow(deprecated, reason = "build-id rules still use it")]
            worker_version_stamp: worker.stamp(),
            ..Default::default()
        };
        let fact = Fact::WorkflowTaskCompleted { run: run.clone(), scheduled: task.claim.scheduled };
        (Call::CompleteWorkflowTask(task.claim.clone(), Box::new(completion)), Some(fact), cached)
    }

    fn run_activity(&mut self, run: &RunKey, task: &StartedActivity, identity: String) -> (Call, Option<Fact>) {
        let attempt = task.attempt;
        let activity = task.claim();
        if attempt > 1 {
            self.coverage.hit("path: activity retried");
        }
        let is_tried = task.poll.activity_id.ends_with("try");
        if self.random.workers.chance(self.plan.workers.fail) || is_tried && self.varies(600_000) {
            let failure = Some(Box::new(program::failure("it did not work")));
            let last_heartbeat = self.varies(300_000).then(|| program::payloads(identity.clone().into_bytes()));
            return (Call::FailActivity { activity, failure, last_heartbeat, identity }, None);
        }
        if self.random.workers.chance(self.plan.workers.fail) {
            let details = Some(program::payloads(b"halfway".to_vec()));
            return (Call::HeartbeatActivity { activity, details, identity }, None);
        }
        let result = self.book(run, task);
        let fact = Fact::ActivityCompleted { run: run.clone(), scheduled: task.scheduled };
        (Call::CompleteActivity { activity, result, identity }, Some(fact))
    }

    /// Books an activity's bank transaction, if it has one. The result is the receipt.
    fn book(&mut self, run: &RunKey, task: &StartedActivity) -> Option<Payloads> {
        let activity = activity_kind(task);
        if !bank::is_booked(activity) {
            return None;
        }
        let (receipt, is_new) = self.bank.book(run, &task.poll.activity_id);
        if is_new {
            self.coverage.hit("path: bank transaction booked");
            self.observe(&Observation::Booked { receipt, workflow: &run.workflow, activity });
        } else {
            self.coverage.hit("path: bank transaction retried");
        }
        Some(program::payloads(receipt.to_string().into_bytes()))
    }

    pub(super) fn on_work(&mut self, mut job: Job) {
        job.tries += 1;
        let request = match &job.pending_signal {
            Some((workflow, request_id)) => {
                self.observe(&Observation::SignalSent { workflow, request_id });
                Request { workflow: workflow.clone(), run: None, call: signal(workflow, request_id) }
            }
            None => Request { workflow: job.run.workflow.clone(), run: Some(job.run.run), call: job.next_call() },
        };
        let (from, to) = (job.region, job.to);
        self.call(from, to, request, Purpose::Job(Box::new(job)));
    }

    pub(super) fn on_job_reply(&mut self, mut job: Job, reply: Option<Reply>) {
        let pause = match reply {
            Some(Ok(Response::Signaled { run })) => {
                if let Some((workflow, request_id)) = job.pending_signal.take() {
                    self.coverage.hit("path: signal sent by an activity");
                    self.show_worker_write(&Fact::Signaled { workflow, request_id, run });
                }
                return self.on_work(job);
            }
            Some(Ok(Response::Heartbeat { cancel_requested, .. })) if 0 < job.heartbeats => {
                self.coverage.hit("path: activity heartbeat recorded");
                job.heartbeats -= 1;
                if let Some((activity, identity)) = claim_of(&job.call).filter(|_| cancel_requested) {
                    self.coverage.hit("path: activity cancelled");
                    (job.call, job.fact, job.heartbeats) =
                        (Call::CancelActivity { activity, details: None, identity }, None, 0);
                }
                Range::millis(1, 1_200)
            }
            Some(Ok(response)) => {
                let is_discarded = matches!(response, Response::WorkflowTaskCompleted { reset_to: Some(_), .. });
                if let Response::WorkflowTaskCompleted { reset_to, .. } = response {
                    self.keep_cached(&job, reset_to);
                }
                if let Some(fact) = job.fact.as_ref().filter(|_| !is_discarded) {
                    self.show_worker_write(fact);
                }
                if let Response::WorkflowTaskCompleted { activities, next, .. } = response
                    && let Call::CompleteWorkflowTask(_, completion) = job.call
                {
                    activities
                        .into_iter()
                        .for_each(|task| self.take_eagerly(job.to, &job.run, task, completion.identity.clone()));
                    if let Some(task) = next {
                        let taker = (job.worker, job.cached.map(|cached| cached.process));
                        self.deliver_inline_task(job.to, task, taker, completion.identity);
                    }
                }
                return;
            }
            Some(Err(Failure::NotActive { active, .. })) => {
                job.to = (0..self.clusters.len()).find(|cluster| name(*cluster) == active).expect("a known cluster");
                Range::millis(1, 50)
            }
            None | Some(Err(Failure::Unavailable(_) | Failure::Damaged(_) | Failure::ResourceExhausted { .. })) => {
                job.to = self.random.workers.index(self.clusters.len());
                Range::millis(20, 400)
            }
            // The signal's target does not exist, or no longer does.
            Some(Err(_)) if job.pending_signal.take().is_some() => return self.on_work(job),
            Some(Err(_)) => return self.evict_cached(&job),
        };
        if job.tries < MAX_TRIES {
            let pause = self.random.workers.duration(pause);
            self.after(pause, Event::Work(Box::new(job)));
        } else {
            self.evict_cached(&job);
        }
    }

    /// A worker's completion was accepted, and the run stays in its cache.
    fn keep_cached(&mut self, job: &Job, reset_to: Option<EventId>) {
        let Some(CachedTask { process, differs_at, has_gone_back }) = job.cached else { return };
        self.caches.keep(process, job.run.run, reset_to);
        if let Some(differs_at) = differs_at {
            self.observe(&Observation::StaleCompletionAccepted { run: &job.run, differs_at, has_gone_back });
        }
    }

    fn evict_cached(&mut self, job: &Job) {
        if let Some(cached) = job.cached {
            self.caches.evict(cached.process, job.run.run);
        }
    }

    /// Ends all worker faults.
    pub(super) fn heal_workers(&mut self) {
        self.plan.workers.vanish = 0;
        self.plan.workers.fail = 0;
    }
}

impl Job {
    fn next_call(&self) -> Call {
        let Some((activity, identity)) = claim_of(&self.call).filter(|_| 0 < self.heartbeats) else {
            return self.call.clone();
        };
        let details = Some(program::payloads(format!("{identity}: {} to go", self.heartbeats).into_bytes()));
        Call::HeartbeatActivity { activity, details, identity }
    }
}

fn failure_of(task: &StartedWorkflowTask, cause: WorkflowTaskFailedCause, identity: String) -> Call {
    let failed = api::RespondWorkflowTaskFailedRequest { cause: cause.into(), identity, ..Default::default() };
    Call::FailWorkflowTask(task.claim.clone(), Box::new(failed))
}

/// The attempt that a call ends, and its worker.
fn claim_of(call: &Call) -> Option<(ActivityClaim, String)> {
    match call {
        Call::CompleteActivity { activity, identity, .. } | Call::FailActivity { activity, identity, .. } => {
            Some((activity.clone(), identity.clone()))
        }
        _ => None,
    }
}

/// The kind of an activity.
fn activity_kind(task: &StartedActivity) -> ActivityKind {
    let kind = task.poll.activity_type.as_ref().map_or("", |kind| &kind.name);
    ActivityKind::of(kind, task.poll.input.as_ref())
}

/// The signal that an activity sends, if any. Every attempt sends the same signal.
fn signal_of(run: &RunKey, task: &StartedActivity) -> Option<(WorkflowKey, String)> {
    let ActivityKind::Signal(to) = activity_kind(task) else { return None };
    let workflow = WorkflowKey { namespace: run.workflow.namespace, workflow: workflow_name(to).into() };
    Some((workflow, format!("{}-{}", run.run, task.scheduled)))
}

/// The attempt that a worker was given.
fn attempt(run: &RunKey, scheduled: EventId, branch: BranchId, response: &Response) -> Option<Attempt> {
    let (attempt, version) = match response {
        // A speculative task may be discarded. The next one then has the same id.
        Response::WorkflowTask(task) if task.claim.attempt == 1 && !task.transient.is_empty() => return None,
        Response::WorkflowTask(task) => (task.claim.attempt, task.claim.version),
        Response::ActivityTask(task) => (task.attempt, task.version),
        _ => return None,
    };
    Some(Attempt { run: run.clone(), scheduled, attempt, version, branch })
}

/// How long matching waits before it offers a task again that could not be started.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The schedule-to-start timeout of a sticky queue.
const STICKY_TIMEOUT: Duration = Duration::from_millis(700);
/// A worker gives up after this many tries.
const MAX_TRIES: u32 = 12;
