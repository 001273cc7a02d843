//! What has to hold in any conversation. Each rule has a file, and sees everything that happens on the stage.
//!
//! The stage takes no time for writes and messages. So these rules can be stricter about time than those of worlds.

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
    /// A step begins, with this word and this rest.
    Step(&'a str, &'a str),
    Asked(RequestId, &'a Request),
    /// The shard says something. A valve may still hold it up.
    Said(&'a Output),
    Answered(&'a Exchange<'a>),
    /// A transaction is durable. These were its runs before.
    Committed(&'a Transaction, &'a [Arc<MutableState>]),
    /// A peer's task arrives, as the valves have left it.
    Heard(&'a ReplicationTask),
    /// A handler has answered.
    Delivered(&'a OutboundId, &'a Delivery),
    /// An operator or a peer wants a namespace to change.
    Wished(&'a Wish<'a>),
    /// A shard says how the writes of a namespace are confirmed.
    Confirms(NamespaceId, &'a Confirmation),
    /// The record of a namespace has changed.
    Changed,
    /// The store is that of a backup.
    Restored,
    /// The process is a new one.
    Restarted,
    /// Everything has happened that takes no time.
    Settled,
}

/// Where something happens.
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

/// All of them.
pub(crate) struct Rules {
    pub(crate) past: Past,
    groups: [Group; 3],
}

/// Rules, with the trouble after which they no longer hold.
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

    /// Fails with the promise that is broken, and how.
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

    /// Whether nothing of these kinds has happened in the last milliseconds.
    fn is_calm(self, kinds: &[Trouble], millis: u64) -> bool {
        self.past.is_calm(self.stage.now, kinds, millis)
    }

    /// Whether the shard has had time to make up for what valves did to it.
    fn is_well(self) -> bool {
        // Streams hold a shard up only after a namespace has changed.
        let valves = if self.past.had(&[Trouble::Change]) { Trouble::Valve } else { Trouble::InnerValve };
        self.here().shard.is_ready() && !self.here().shard.is_recovering() && self.is_calm(&[valves], 500)
    }

    /// Whether the cluster knows a namespace to be active in it.
    fn is_active(self, namespace: NamespaceId) -> bool {
        let here = self.here();
        here.records.get(&namespace).is_some_and(|record| record.is_active_in(here.federation.topology.current()))
    }

    /// Whether the events that a transaction has for a run were decided here, and not heard from a peer.
    fn has_decided(self, transaction: &Transaction, run: &RunKey) -> bool {
        let record = self.here().records.get(&run.workflow.namespace);
        let is_alone =
            record.is_some_and(|it| !it.is_replicated() && self.is_active(it.id)) && !self.has_lost_its_peers(run);
        is_decided_here(self.at, transaction, run) || is_alone && !transaction.history.is_empty()
    }

    /// Whether a run's namespace is in this cluster alone, while one that has left may still send what it wrote.
    fn has_lost_its_peers(self, run: &RunKey) -> bool {
        let record = self.here().records.get(&run.workflow.namespace);
        record.is_some_and(|it| it.is_global && !it.is_replicated()) && self.past.had(&[Trouble::Cut, Trouble::Valve])
    }

    /// The pause in which the cluster holds back the writes of a namespace at this moment.
    fn pause(self, namespace: NamespaceId) -> Option<&'a Pause> {
        let pause = self.here().records.get(&namespace)?.replication_state.pause();
        pause.filter(|pause| self.is_active(namespace) && self.stage.now < pause.until)
    }

    /// The runs that a transaction has written and not removed: as they were, unless they are new, and as they are.
    fn written(
        self,
        transaction: &'a Transaction,
        before: &'a [Arc<MutableState>],
    ) -> impl Iterator<Item = (Option<&'a MutableState>, &'a MutableState)> {
        let runs = transaction.runs.iter().filter_map(move |write| self.here().state(&write.run));
        runs.map(|run| (before.iter().find(|old| old.run == run.run).map(AsRef::as_ref), run.as_ref()))
    }

    /// The record of a namespace, if the cluster decides for it at this moment.
    fn deciding(self, namespace: NamespaceId) -> Option<&'a Namespace> {
        let record = self.here().records.get(&namespace).filter(|record| !record.is_removed());
        record.filter(|_| self.is_active(namespace) && self.pause(namespace).is_none() && self.is_well())
    }

    /// The runs that the cluster decides for at this moment.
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

    /// The events of a run from one on, without those that wait behind a workflow task.
    fn events(self, run: &MutableState, first: EventId) -> impl Iterator<Item = &'a HistoryEvent> + use<'a> {
        let all = simulations::checkers::history(run, &self.here().store);
        all.into_iter().filter(move |event| first.0 <= event.event_id)
    }
}

/// Whether a worker has the workflow task of a run.
fn is_worked_on(run: &MutableState) -> bool {
    run.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
}

/// Whether a worker only asks for more time.
fn is_heartbeat(completion: &Completion) -> bool {
    completion.force_create_new_workflow_task && completion.commands.is_empty() && completion.messages.is_empty()
}

/// The workflow task that comes with an answer.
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
