//! Invariants of every conversation. Each rule has its own file, and observes everything that happens on the testbed.
//!
//! Writes and messages take no time on the testbed, so these rules can be stricter about time than the checkers of
//! worlds.

mod past;

mod backlogs;
mod batches;
mod calls;
mod changes;
mod checked;
mod complete;
mod conflicts;
mod couriers;
mod dissolved;
mod due;
mod events;
mod family;
mod fields;
mod frames;
mod handed_over;
mod heard;
mod heirs;
mod kept;
mod namespaces;
mod offers;
mod once;
mod operations;
mod partners;
mod peers;
mod quarantines;
mod questions;
mod recoveries;
mod refusals;
mod removals;
mod repeats;
mod reports;
mod resends;
mod resets;
mod rest;
mod schedules;
mod sent;
mod settings;
mod shown;
mod standalone;
mod status;
mod stored;
mod updates;
mod versions;
mod waiting;
mod writes;

use std::sync::Arc;

use proto::temporal::{
    api::{history::v1::HistoryEvent, workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion},
    server::api::replication::v1::ReplicationTask,
};
use replicator::{
    ids::{EventId, NamespaceId, RunKey},
    io::{Call, Delivery, OutboundId, Output, Request, RequestId, Response, StartedWorkflowTask, Transaction},
    namespace::{Namespace, Pause},
    shard::Confirmation,
    workflow::MutableState,
};
use simulations::{
    checkers::{Exchange, verdict::Verdict},
    world::is_decided_here,
};

pub(crate) use self::{
    namespaces::{Wanted, Wish},
    past::{Past, Trouble},
};
use crate::stage::{Cluster, Stage};

/// Something that happens in one cluster.
pub(crate) enum Moment<'a> {
    /// A step starts, with this verb and these arguments.
    Step(&'a str, &'a str),
    Asked(RequestId, &'a Request),
    /// The shard emits an output. An interceptor may still hold it.
    Said(&'a Output),
    Answered(&'a Exchange<'a>),
    /// A transaction is durable. The second field has the previous states of its runs.
    Committed(&'a Transaction, &'a [Arc<MutableState>]),
    /// A peer's task arrives, with any changes that interceptors have made.
    Heard(&'a ReplicationTask),
    /// A handler has responded.
    Delivered(&'a OutboundId, &'a Delivery),
    /// An operator or a peer requests a change to a namespace.
    Wished(&'a Wish<'a>),
    /// A shard reports the confirmation status of a namespace's writes.
    Confirms(NamespaceId, &'a Confirmation),
    /// The record of a namespace has changed.
    Changed,
    /// The store was restored from a backup.
    Restored,
    /// The process has restarted.
    Restarted,
    /// Everything that takes no time has happened.
    Settled,
}

/// The testbed, as seen from the cluster in which something happens.
#[derive(Clone, Copy)]
struct Scene<'a> {
    stage: &'a Stage,
    past: &'a Past,
    at: usize,
}

trait Rule {
    fn promise(&self) -> &'static str;

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict;
}

/// All rules.
pub(crate) struct Rules {
    pub(crate) past: Past,
    groups: [Group; 3],
}

/// Rules, with the disturbance that disables them.
type Group = (Option<Trouble>, Vec<Box<dyn Rule>>);

impl Rules {
    pub(crate) fn new() -> Self {
        let always: Vec<Box<dyn Rule>> = vec![
            Box::new(frames::Frames::default()),
            Box::new(heard::Heard::default()),
            Box::new(quarantines::Quarantines::default()),
            Box::new(questions::Questions::default()),
            Box::new(removals::Removals::default()),
            Box::new(reports::Reports::default()),
            Box::new(resends::Resends::default()),
            Box::new(status::Status::default()),
            Box::new(writes::Writes),
        ];
        let of_one_cluster: Vec<Box<dyn Rule>> = vec![
            Box::new(batches::Batches),
            Box::new(calls::Calls::default()),
            Box::new(changes::Changes),
            Box::new(checked::Checked::new()),
            Box::new(couriers::Couriers::default()),
            Box::new(dissolved::Dissolved),
            Box::new(due::Due),
            Box::new(events::Events),
            Box::new(heirs::Heirs),
            Box::new(kept::Kept),
            Box::new(namespaces::Namespaces),
            Box::new(offers::Offers::default()),
            Box::new(once::Once::default()),
            Box::new(operations::Operations::default()),
            Box::new(refusals::Refusals),
            Box::new(repeats::Repeats::default()),
            Box::new(resets::Resets::default()),
            Box::new(schedules::Schedules),
            Box::new(sent::Sent::default()),
            Box::new(settings::Settings),
            Box::new(shown::Shown),
            Box::new(standalone::Standalone::default()),
            Box::new(stored::Stored),
            Box::new(updates::Updates::default()),
            Box::new(versions::Versions),
            Box::new(waiting::Waiting::default()),
        ];
        let among_peers: Vec<Box<dyn Rule>> = vec![
            Box::new(backlogs::Backlogs::default()),
            Box::new(complete::Complete),
            Box::new(conflicts::Conflicts),
            Box::new(family::Family),
            Box::new(handed_over::HandedOver::default()),
            Box::new(partners::Partners::default()),
            Box::new(peers::Peers::default()),
            Box::new(recoveries::Recoveries),
            Box::new(rest::Rest::default()),
        ];
        let groups = [(None, always), (Some(Trouble::Damage), of_one_cluster), (Some(Trouble::Forgery), among_peers)];
        Self { past: Past::default(), groups }
    }

    /// Fails with the violated invariant and a description of the violation.
    pub(crate) fn see(&mut self, stage: &Stage, at: usize, moment: &Moment<'_>) -> Verdict {
        if !self.past.note(stage, at, moment) {
            return Ok(());
        }
        self.show(stage, at, moment)?;
        let Moment::Said(Output::Reply(id, reply)) = moment else { return Ok(()) };
        let Some(asked) = self.past.asked.remove(id) else { return Ok(()) };
        let exchange = asked.exchange(reply, stage);
        exchange.map_or(Ok(()), |exchange| self.show(stage, at, &Moment::Answered(&exchange)))
    }

    fn show(&mut self, stage: &Stage, at: usize, moment: &Moment<'_>) -> Verdict {
        let scene = Scene { stage, past: &self.past, at };
        let holding = self.groups.iter_mut().filter(|(end, _)| !scene.past.had(end.as_slice()));
        let mut rules = holding.flat_map(|(_, rules)| rules);
        rules.try_for_each(|rule| rule.see(scene, moment).map_err(|text| format!("{}: {text}", rule.promise())))
    }
}

impl<'a> Scene<'a> {
    fn here(self) -> &'a Cluster {
        &self.stage.clusters[self.at]
    }

    /// Whether no disturbance of these kinds has occurred in the last `millis` milliseconds.
    fn is_calm(self, kinds: &[Trouble], millis: u64) -> bool {
        self.past.is_calm(self.stage.now, kinds, millis)
    }

    /// Whether the shard has had time to recover from held or broken outputs.
    fn is_well(self) -> bool {
        // Streams block a shard only after a namespace has changed.
        let valves = if self.past.had(&[Trouble::Change]) { Trouble::Valve } else { Trouble::InnerValve };
        self.here().shard.is_ready() && !self.here().shard.is_recovering() && self.is_calm(&[valves], 500)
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
        record.is_some_and(|it| it.is_global && !it.is_replicated()) && self.past.had(&[Trouble::Cut, Trouble::Valve])
    }

    /// The pause under which the cluster currently holds back a namespace's writes.
    fn pause(self, namespace: NamespaceId) -> Option<&'a Pause> {
        let pause = self.here().records.get(&namespace)?.replication_state.pause();
        pause.filter(|pause| self.is_active(namespace) && self.stage.now < pause.until)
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
    fn deciding(self, namespace: NamespaceId) -> Option<&'a Namespace> {
        let record = self.here().records.get(&namespace).filter(|record| !record.is_removed());
        record.filter(|_| self.is_active(namespace) && self.pause(namespace).is_none() && self.is_well())
    }

    /// The runs that the cluster currently decides for.
    fn decided(self) -> impl Iterator<Item = &'a MutableState> {
        self.here().states().filter(move |run| {
            let record = self.deciding(run.run.workflow.namespace);
            record.is_some_and(|record| run.newest_version() <= record.failover_version) && !run.execution.is_zombie()
        })
    }

    /// An event of a run's current branch.
    fn event(self, run: &MutableState, id: i64) -> Option<&'a HistoryEvent> {
        self.events(run, EventId::FIRST).find(|event| event.event_id == id)
    }

    /// The events of a run from `first` on, without buffered events.
    fn events(self, run: &MutableState, first: EventId) -> impl Iterator<Item = &'a HistoryEvent> + use<'a> {
        let all = simulations::checkers::history(run, &self.here().store);
        all.into_iter().filter(move |event| first.0 <= event.event_id)
    }
}

/// Whether a run's workflow task is started.
fn is_worked_on(run: &MutableState) -> bool {
    run.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
}

/// Whether a completion is only a workflow task heartbeat.
fn is_heartbeat(completion: &Completion) -> bool {
    completion.force_create_new_workflow_task && completion.commands.is_empty() && completion.messages.is_empty()
}

/// The workflow task that a response carries.
fn task_of(answer: &Response) -> Option<&StartedWorkflowTask> {
    match answer {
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
