//! The invariants that only conversations check. Each rule has its own file, and observes everything that happens on
//! the testbed. `world_checkers` adds the invariants that conversations share with generated worlds.
//!
//! Writes and messages take no time on the testbed, so these rules can be stricter about time than the checkers of
//! worlds.

mod past;

mod awaited_peers;
mod backlog_retention;
mod batch_jobs;
mod child_workflows;
mod error_reasons;
mod external_requests;
mod fields;
mod frame_packing;
mod handovers;
mod idempotent_requests;
mod inbound_task_reports;
mod input_outcomes;
mod inputs_applied_once;
mod inputs_survive_conflicts;
mod namespace_changes;
mod nexus_requests;
mod nothing_overdue;
mod operator_reports;
mod operator_settings;
mod outbound_concurrency;
mod prompt_replication;
mod quarantine_retries;
mod quiescent_shard;
mod removed_namespaces;
mod removed_runs;
mod replayable_events;
mod request_fields_preserved;
mod required_fields;
mod resets;
mod restore_recovery;
mod resync_requests;
mod run_inheritance;
mod run_transitions;
mod schedules;
mod sent_matches_stored;
mod shard_status;
mod standalone_executions;
mod stored_state;
mod sync_replicas;
mod task_dispatch;
mod updates;
mod waiting_callers;
mod worker_versioning;
mod world_checkers;
mod write_limits;

use std::sync::Arc;

use proto::temporal::{
    api::{history::v1::HistoryEvent, workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion},
    server::api::replication::v1::ReplicationTask,
};
use replicator::{
    ids::{EventId, NamespaceId, RunKey},
    io::{Call, Delivery, OutboundId, Output, Reply, Request, RequestId, Response, StartedWorkflowTask, Transaction},
    namespace::{Namespace, Pause},
    shard::ConfirmationStatus,
    version::ClusterName,
    workflow::MutableState,
};
use simulations::{
    checkers::{Exchange, Fact, verdict::Verdict},
    world::is_decided_here,
};

pub(crate) use self::{
    namespace_changes::{NamespaceRequest, RequestKind},
    past::{Disturbance, Past},
};
use crate::testbed::{Cluster, Testbed};

/// Something that happens in one cluster.
pub(crate) enum ClusterEvent<'a> {
    /// A step starts, with this verb and these arguments.
    Step(&'a str, &'a str),
    Requested(RequestId, &'a Request),
    /// The shard emits an output. An interceptor may still hold it.
    Emitted(&'a Output),
    Replied(&'a Exchange<'a>),
    /// A transaction is durable. The second field has the previous states of its runs.
    Committed(&'a Transaction, &'a [Arc<MutableState>]),
    /// A peer's task arrives, with any changes that interceptors have made.
    TaskReceived(&'a ReplicationTask),
    /// A handler has responded.
    Delivered(&'a OutboundId, &'a Delivery),
    /// An operator or a peer requests a change to a namespace.
    NamespaceRequested(&'a NamespaceRequest<'a>),
    /// A shard reports the confirmation status of a namespace's writes.
    ConfirmationReported(NamespaceId, &'a ConfirmationStatus),
    /// The record of a namespace has changed.
    NamespaceChanged,
    /// The store was restored from a backup.
    Restored,
    /// The process has restarted.
    Restarted,
    /// Everything that takes no time has happened.
    Idle,
}

/// The testbed, as seen from the cluster in which something happens.
#[derive(Clone, Copy)]
struct Context<'a> {
    testbed: &'a Testbed,
    past: &'a Past,
    at: usize,
}

trait Rule {
    fn invariant(&self) -> &'static str;

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict;
}

/// All rules.
pub(crate) struct Rules {
    pub(crate) past: Past,
    groups: [Group; 3],
}

/// Rules, with the disturbance that disables them.
type Group = (Option<Disturbance>, Vec<Box<dyn Rule>>);

impl Rules {
    pub(crate) fn new(clusters: usize) -> Self {
        let always: Vec<Box<dyn Rule>> = vec![
            Box::new(frame_packing::FramePacking::default()),
            Box::new(inbound_task_reports::InboundTaskReports::default()),
            Box::new(quarantine_retries::QuarantineRetries::default()),
            Box::new(resync_requests::ResyncRequests::default()),
            Box::new(removed_runs::RemovedRuns::default()),
            Box::new(operator_reports::OperatorReports::default()),
            Box::new(awaited_peers::AwaitedPeers::default()),
            Box::new(shard_status::ShardStatus::default()),
            Box::new(write_limits::WriteLimits::default()),
        ];
        let of_one_cluster: Vec<Box<dyn Rule>> = vec![
            Box::new(batch_jobs::BatchJobs),
            Box::new(external_requests::ExternalRequests::default()),
            Box::new(run_transitions::RunTransitions),
            Box::new(world_checkers::WorldCheckers::new(clusters)),
            Box::new(outbound_concurrency::OutboundConcurrency::default()),
            Box::new(removed_namespaces::RemovedNamespaces),
            Box::new(nothing_overdue::NothingOverdue),
            Box::new(replayable_events::ReplayableEvents),
            Box::new(run_inheritance::RunInheritance),
            Box::new(request_fields_preserved::RequestFieldsPreserved),
            Box::new(namespace_changes::NamespaceChanges),
            Box::new(task_dispatch::TaskDispatch::default()),
            Box::new(inputs_applied_once::InputsAppliedOnce::default()),
            Box::new(nexus_requests::NexusRequests::default()),
            Box::new(error_reasons::ErrorReasons),
            Box::new(idempotent_requests::IdempotentRequests::default()),
            Box::new(resets::Resets::default()),
            Box::new(schedules::Schedules),
            Box::new(sent_matches_stored::SentMatchesStored::default()),
            Box::new(operator_settings::OperatorSettings),
            Box::new(input_outcomes::InputOutcomes),
            Box::new(standalone_executions::StandaloneExecutions::default()),
            Box::new(stored_state::StoredState),
            Box::new(updates::Updates::default()),
            Box::new(worker_versioning::WorkerVersioning),
            Box::new(waiting_callers::WaitingCallers::default()),
        ];
        let among_peers: Vec<Box<dyn Rule>> = vec![
            Box::new(backlog_retention::BacklogRetention::default()),
            Box::new(required_fields::RequiredFields),
            Box::new(inputs_survive_conflicts::InputsSurviveConflicts),
            Box::new(child_workflows::ChildWorkflows),
            Box::new(handovers::Handovers::default()),
            Box::new(sync_replicas::SyncReplicas::default()),
            Box::new(prompt_replication::PromptReplication::default()),
            Box::new(restore_recovery::RestoreRecovery),
            Box::new(quiescent_shard::QuiescentShard::default()),
        ];
        let groups = [
            (None, always),
            (Some(Disturbance::Corruption), of_one_cluster),
            (Some(Disturbance::Forgery), among_peers),
        ];
        Self { past: Past::default(), groups }
    }

    /// Fails with the violated invariant and a description of the violation.
    pub(crate) fn observe(&mut self, testbed: &Testbed, at: usize, observed: &ClusterEvent<'_>) -> Verdict {
        if !self.past.note(testbed, at, observed) {
            return Ok(());
        }
        self.run_rules(testbed, at, observed)?;
        let ClusterEvent::Emitted(Output::Reply(id, reply)) = observed else { return Ok(()) };
        let Some(pending) = self.past.pending.remove(id) else { return Ok(()) };
        let exchange = pending.exchange(reply, testbed);
        exchange.map_or(Ok(()), |exchange| self.run_rules(testbed, at, &ClusterEvent::Replied(&exchange)))
    }

    fn run_rules(&mut self, testbed: &Testbed, at: usize, observed: &ClusterEvent<'_>) -> Verdict {
        let context = Context { testbed, past: &self.past, at };
        let enabled = self.groups.iter_mut().filter(|(end, _)| !context.past.had(end.as_slice()));
        let mut rules = enabled.flat_map(|(_, rules)| rules);
        rules.try_for_each(|rule| {
            rule.observe(context, observed).map_err(|text| format!("{}: {text}", rule.invariant()))
        })
    }
}

impl<'a> Context<'a> {
    fn here(self) -> &'a Cluster {
        &self.testbed.clusters[self.at]
    }

    /// Whether no disturbance of these kinds has occurred in the last `millis` milliseconds.
    fn is_free_of(self, kinds: &[Disturbance], millis: u64) -> bool {
        self.past.is_free_of(self.testbed.now, kinds, millis)
    }

    /// Whether the shard has had time to recover from held or broken outputs.
    fn is_healthy(self) -> bool {
        // Streams block a shard only after a namespace has changed.
        let fault = if self.past.had(&[Disturbance::NamespaceChange]) {
            Disturbance::ChannelFault
        } else {
            Disturbance::LocalChannelFault
        };
        self.here().shard.is_ready() && !self.here().shard.is_recovering() && self.is_free_of(&[fault], 500)
    }

    /// Whether the cluster knows a namespace to be active in it.
    fn is_active(self, namespace: NamespaceId) -> bool {
        let here = self.here();
        here.records.get(&namespace).is_some_and(|record| record.is_active_in(here.federation.topology.current()))
    }

    /// Whether a transaction's events for a run were decided here, rather than replicated from a peer.
    fn has_decided(self, transaction: &Transaction, run: &RunKey) -> bool {
        let record = self.here().records.get(&run.workflow.namespace);
        let is_alone =
            record.is_some_and(|it| !it.is_replicated() && self.is_active(it.id)) && !self.has_lost_its_peers(run);
        is_decided_here(self.at, transaction, run) || is_alone && !transaction.history.is_empty()
    }

    /// Whether a run's namespace is only in this cluster, while a former member may still send what it wrote.
    fn has_lost_its_peers(self, run: &RunKey) -> bool {
        let record = self.here().records.get(&run.workflow.namespace);
        record.is_some_and(|it| it.is_global && !it.is_replicated())
            && self.past.had(&[Disturbance::Partition, Disturbance::ChannelFault])
    }

    /// The pause under which the cluster currently holds back a namespace's writes.
    fn pause(self, namespace: NamespaceId) -> Option<&'a Pause> {
        let pause = self.here().records.get(&namespace)?.replication_state.pause();
        pause.filter(|pause| self.is_active(namespace) && self.testbed.now < pause.until)
    }

    /// The synchronous replica of a namespace that is active in the cluster.
    fn sync_replica(self, namespace: NamespaceId) -> Option<&'a ClusterName> {
        self.here().records.get(&namespace)?.sync_replica.as_ref().filter(|_| self.is_active(namespace))
    }

    /// The signal that a reply acknowledges, if it has a request id by which it can be found.
    fn acknowledged_signal(self, id: RequestId, reply: &Reply) -> Option<Fact> {
        let Request { workflow, call, .. } = &self.past.pending.get(&id)?.request;
        let (Call::Signal(signal), Ok(Response::Signaled { run })) = (call, reply) else { return None };
        let request_id = Some(signal.request_id.clone()).filter(|id| !id.is_empty())?;
        Some(Fact::Signaled { workflow: workflow.clone(), request_id, run: *run })
    }

    /// The runs that a transaction wrote and did not remove: each one's previous state, unless it is new, and its
    /// current state.
    fn written(
        self,
        transaction: &'a Transaction,
        before: &'a [Arc<MutableState>],
    ) -> impl Iterator<Item = (Option<&'a MutableState>, &'a MutableState)> {
        let runs = transaction.runs.iter().filter_map(move |write| self.here().state(&write.run));
        runs.map(|run| (before.iter().find(|old| old.run == run.run).map(AsRef::as_ref), run.as_ref()))
    }

    /// The record of a namespace, if the cluster currently decides for it.
    fn writable_namespace(self, namespace: NamespaceId) -> Option<&'a Namespace> {
        let record = self.here().records.get(&namespace).filter(|record| !record.is_removed());
        record.filter(|_| self.is_active(namespace) && self.pause(namespace).is_none() && self.is_healthy())
    }

    /// The runs that the cluster currently decides for.
    fn writable_runs(self) -> impl Iterator<Item = &'a MutableState> {
        self.here().states().filter(move |run| {
            let record = self.writable_namespace(run.run.workflow.namespace);
            record.is_some_and(|record| run.newest_version() <= record.home().version) && !run.execution.is_zombie()
        })
    }

    /// An event of a run's current branch.
    fn event(self, run: &MutableState, id: i64) -> Option<&'a HistoryEvent> {
        self.events(run, EventId::FIRST).find(|event| event.event_id == id)
    }

    /// Whether the cluster has more events than a shard keeps in memory for replication: 8 MiB, less the rows' overhead.
    fn may_exceed_task_cache(self) -> bool {
        8_000_000 < self.here().states().map(|run| run.local.history_size).sum::<i64>()
    }

    /// The events of a run from `first` on, without buffered events.
    fn events(self, run: &MutableState, first: EventId) -> impl Iterator<Item = &'a HistoryEvent> + use<'a> {
        let all = simulations::checkers::history(run, &self.here().store);
        all.into_iter().filter(move |event| first.0 <= event.event_id)
    }
}

/// Whether a run's workflow task is started.
fn has_started_task(run: &MutableState) -> bool {
    run.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
}

/// Whether a completion is only a workflow task heartbeat.
fn is_heartbeat(completion: &Completion) -> bool {
    completion.force_create_new_workflow_task && completion.commands.is_empty() && completion.messages.is_empty()
}

/// The workflow task that a response carries.
fn task_of(response: &Response) -> Option<&StartedWorkflowTask> {
    match response {
        Response::WorkflowTask(task) | Response::StartedEagerly(_, task) => Some(task),
        Response::WorkflowTaskCompleted { next, .. } => next.as_deref(),
        _ => None,
    }
}

/// The id of the update that a call sends.
fn update_of(call: &Call) -> Option<&str> {
    let (Call::Update(it) | Call::UpdateWithStart(_, it)) = call else { return None };
    Some(it.request.as_ref()?.meta.as_ref().map_or("", |meta| &meta.update_id))
}
