//! Executes the outputs of shards, subject to the interceptors.

use anyhow::Result;
use prost::Message;
use proto::temporal::{api::history::v1::History, server::api::replication::v1::replication_task::Attributes};
use replicator::io::{
    Call, CallOutcome, CommitOutcome, Failure, Frame, Load, LoadId, Loaded, Output, Reply, Report, Request, RequestId,
    Response, StreamEvent, StreamKey, StreamRole, Transaction, VisibilityWrite,
};
use simulations::{
    checkers::{Finding, Observation},
    trace::{name, number},
    world::peer_history,
};

use super::{Caller, SHARD, Testbed, id_of, number_of};
use crate::{
    notation::{change, show},
    printer::{self, Detail, only_if},
    rules::ClusterEvent,
};

/// The kinds of outputs that steps can watch, hold or break.
pub(crate) const CHANNELS: [&str; 14] = [
    "acks",
    "archive",
    "backlog",
    "branches",
    "calls",
    "fetches",
    "frames",
    "namespaces",
    "queues",
    "range",
    "routine",
    "runs",
    "workflows",
    "writes",
];

fn channel(output: &Output) -> Option<&'static str> {
    Some(match output {
        Output::Commit(_) => "writes",
        Output::Load(_, Load::AcquireShard { .. }) => "range",
        Output::Load(_, Load::Tasks { .. }) => "queues",
        Output::Load(_, Load::Current(_) | Load::Run(_)) => "workflows",
        Output::Load(_, Load::Branch { .. }) => "branches",
        Output::Load(_, Load::Backlog { .. }) => "backlog",
        Output::Load(_, Load::Runs { .. }) => "runs",
        Output::Load(_, Load::PeerHistory { .. }) => "fetches",
        // The announcement of features is part of opening a stream, and that of terms is part of acquiring a shard.
        Output::Frame(_, frame) if is_introduction(frame) => return None,
        Output::Frame(key, _) if key.role == StreamRole::Source => "frames",
        Output::Frame(..) => "acks",
        Output::Call(..) => "calls",
        Output::Archive(..) => "archive",
        Output::RefreshNamespace { .. } => "namespaces",
        Output::Report(report) if is_routine(report) => "routine",
        _ => return None,
    })
}

fn is_introduction(frame: &Frame) -> bool {
    let Frame::Tasks(frame) = frame else { return false };
    let states_terms = |more: &proto::meridian::replication::v1::StreamExtension| {
        more.terms.is_some() && frame.replication_tasks.is_empty()
    };
    frame.meridian.as_ref().is_some_and(|more| !more.features.is_empty() || states_terms(more))
}

fn is_milestone(report: &Report) -> bool {
    matches!(report, Report::Decided { .. })
}

fn is_routine(report: &Report) -> bool {
    matches!(
        report,
        Report::Ready { .. } | Report::Applied { .. } | Report::Promoted { .. } | Report::OwnershipLost { .. }
    )
}

impl Testbed {
    pub(super) fn on_output(&mut self, at: usize, output: Output) {
        self.notify_rules(at, &ClusterEvent::Emitted(&output));
        self.costs.note(&output);
        if let Some(channel) = channel(&output)
            && let Some(interceptor) = self.clusters[at].interceptors.get_mut(channel)
        {
            if interceptor.is_watched {
                let text = format!("{} {}", name(at), describe_output(&output, channel, self.printer.detail));
                self.printer.print(self.now, &text);
            }
            if let Some(held) = &mut interceptor.held {
                return held.push(output);
            }
        }
        self.execute(at, output);
    }

    pub(crate) fn execute(&mut self, at: usize, output: Output) {
        let (now, here) = (self.now, &mut self.clusters[at]);
        let interceptor = channel(&output).and_then(|channel| here.interceptors.get_mut(channel));
        let fault = interceptor.and_then(|interceptor| {
            if interceptor.is_persistent { interceptor.fault.clone() } else { interceptor.fault.take() }
        });
        match output {
            Output::Commit(transaction) => self.write(at, &transaction, fault.as_deref()),
            Output::Load(id, load) => self.read(at, id, load, fault.as_deref()),
            Output::Reply(id, reply) => self.deliver_reply(id, *reply),
            Output::Frame(key, frame) => self.send(at, key, frame, fault.as_deref()),
            Output::Dispatch(offer) => drop(here.offers.insert((offer.run.clone(), offer.scheduled), offer)),
            Output::StoredBacklog(..) => {}
            Output::Withdraw(run, scheduled) => drop(here.offers.remove(&(run, scheduled))),
            Output::Outbound(id, request) => drop(here.outbound.insert(id, *request)),
            Output::Archive(key, run) => here.shard.handle_archived(now, run.workflow.namespace, key, fault.is_none()),
            Output::Call(id, _) if fault.as_deref() == Some("") => here.shard.handle_call_outcome(now, id, None),
            Output::Call(id, request) => {
                let active =
                    here.records.get(&request.workflow.namespace).and_then(|to| number(to.home().cluster.as_str()));
                // With any other fault the call is delivered, and its response is lost.
                if fault.is_some() {
                    here.shard.handle_call_outcome(now, id.clone(), None);
                }
                let caller = if fault.is_some() { Caller::Earlier("lost".into()) } else { Caller::Run(at, id) };
                self.send_request(active.unwrap_or(at), *request, caller);
            }
            Output::Handover(_, progress) => self.print(&format!("{} is {progress:?}", name(at))),
            Output::Report(report) if !is_routine(&report) && !is_milestone(&report) => {
                let who = if self.names_clusters { name(at) } else { "the cluster" };
                self.print(&format!("{who} {}", printer::report(&report)));
            }
            Output::Report(_) | Output::Notify(_) | Output::RefreshNamespace { .. } | Output::ReinstateFailover(..) => {
            }
        }
    }

    fn write(&mut self, at: usize, transaction: &Transaction, fault: Option<&str>) {
        let outcome = match fault {
            None => self.commit(at, transaction),
            Some("unanswered") => {
                self.commit(at, transaction);
                CommitOutcome::Unknown
            }
            Some("lost") => CommitOutcome::Unknown,
            Some("unexpected") => CommitOutcome::ConditionFailed,
            Some(_) => CommitOutcome::Unavailable,
        };
        self.clusters[at].shard.handle_commit(self.now, transaction.id, outcome);
    }

    fn commit(&mut self, at: usize, transaction: &Transaction) -> CommitOutcome {
        let here = &mut self.clusters[at];
        let written = || transaction.runs.iter().map(|write| &write.run);
        let before = here.states_of(written());
        let outcome = here.store.write(transaction);
        if outcome != CommitOutcome::Committed {
            return outcome;
        }
        written().for_each(|run| here.read(run));
        let runs = here.states_of(written());
        for state in &runs {
            self.printer.names.register_run(&state.run);
            for batch in &transaction.history {
                if state.histories.all().iter().any(|history| history.branch.id == batch.branch) {
                    self.printer.written(state.run.run, &here.store.written(batch));
                }
            }
        }
        transaction.removed().for_each(|run| drop(here.visibility.remove(run)));
        transaction.hidden.iter().for_each(|run| drop(here.visibility.remove(run)));
        for VisibilityWrite::Put(record) in &transaction.visibility {
            here.visibility.insert(record.run.clone(), (**record).clone());
        }
        let observation = Observation::Committed { cluster: at, transaction, runs: &runs, store: &here.store };
        panic_on_violation(self.checkers.observe(&observation));
        self.notify_rules(at, &ClusterEvent::Committed(transaction, &before));
        outcome
    }

    fn read(&mut self, at: usize, id: LoadId, load: Load, fault: Option<&str>) {
        let loaded = match (load, fault) {
            (Load::PeerHistory { from, run, after, before }, None) if self.are_linked(at, number_of(from)) => {
                let request = Request { workflow: run.workflow, run: Some(run.run), call: Call::UnconfirmedView };
                return self.send_request(number_of(from), request, Caller::Peer(at, id, [after, before]));
            }
            (load, None) => self.clusters[at].store.read(SHARD, &load, PAGE_SIZE),
            (load, Some("damaged")) => corrupt(self.clusters[at].store.read(SHARD, &load, PAGE_SIZE)),
            (_, Some(_)) => Loaded::Failed("no answer".into()),
        };
        self.clusters[at].shard.handle_loaded(self.now, id, loaded);
    }

    fn deliver_reply(&mut self, id: RequestId, reply: Reply) {
        let Some((at, caller)) = self.callers.remove(&id) else { return self.print("an answer that nobody waits for") };
        let whose = match caller {
            Caller::Step => String::new(),
            Caller::Earlier(step) => format!("({step}) "),
            Caller::Run(from, id) => {
                return self.clusters[from].shard.handle_call_outcome(self.now, id, CallOutcome::from_reply(&reply));
            }
            Caller::Peer(from, id, [after, before]) => {
                let loaded = match reply {
                    Ok(Response::View(view)) => peer_history(&self.clusters[at].store, &view, after, before),
                    Err(Failure::NotFound(_)) => Loaded::PeerNotFound,
                    _ => Loaded::Failed("refused".into()),
                };
                return self.clusters[from].shard.handle_loaded(self.now, id, loaded);
            }
        };
        let text = whose + &self.printer.reply(&reply);
        self.print(&text);
        self.replies.push(reply);
    }

    fn send(&mut self, at: usize, key: StreamKey, mut frame: Box<Frame>, fault: Option<&str>) {
        let to = number_of(key.cluster);
        if !self.are_linked(at, to) || fault == Some("") {
            return;
        }
        if let Some(Err(error)) = fault.map(|fields| alter(&mut frame, fields))
            // A generated conversation may send other tasks than those that the step was written for.
            && self.rules.is_none()
        {
            panic!("{error:#}");
        }
        if let Frame::Tasks(frame) = &*frame {
            frame.replication_tasks.iter().for_each(|task| self.notify_rules(to, &ClusterEvent::TaskReceived(task)));
        }
        let role = if key.role == StreamRole::Source { StreamRole::Target } else { StreamRole::Source };
        let key = StreamKey { cluster: id_of(at), shard: SHARD, role };
        self.clusters[to].shard.handle_stream(self.now, key, StreamEvent::Frame(frame));
    }
}

/// Ends the conversation if an invariant is violated.
fn panic_on_violation(result: Result<(), (&str, Finding)>) {
    if let Err((invariant, finding)) = result {
        panic!("{invariant}: {}", finding.text);
    }
}

/// Modifies an acknowledgement, every task of a frame, the last `event` of each task, or `each` of their events.
fn alter(frame: &mut Frame, fields: &str) -> Result<()> {
    let tasks = match frame {
        Frame::Ack(ack) => return change(ack, fields).map(|changed| *ack = changed),
        Frame::Tasks(messages) => &mut messages.replication_tasks,
    };
    for task in tasks {
        match (fields.split_once(' '), &mut task.attributes) {
            (Some((which @ ("event" | "each"), fields)), Some(Attributes::HistoryTaskAttributes(attributes))) => {
                let blob = attributes.events.get_or_insert_default();
                let mut history = History::decode(blob.data.clone())?;
                for event in history.events.iter_mut().rev().take(if which == "each" { usize::MAX } else { 1 }) {
                    *event = change(event, fields)?;
                }
                blob.data = history.encode_to_vec().into();
            }
            _ => *task = change(task, fields)?,
        }
    }
    Ok(())
}

fn corrupt(mut loaded: Loaded) -> Loaded {
    match &mut loaded {
        Loaded::Current(Some(run)) | Loaded::Run(Some(run)) => run.items.clear(),
        Loaded::Branch { batches, .. } => drop(batches.pop()),
        _ => {}
    }
    loaded
}

fn describe_output(output: &Output, channel: &str, detail: Detail) -> String {
    match output {
        Output::Frame(key, frame) => format!("to {}: {}", printer::cluster(key.cluster), printer::frame(frame, detail)),
        Output::Commit(write) => {
            let runs = write.runs.iter().map(|run| run.run.run.to_string());
            let record = only_if(write.shard_state.is_some(), "its record");
            printer::words(["writes".into()].into_iter().chain(runs).chain([record]))
        }
        Output::Call(_, request) => match &request.call {
            Call::ExternalRequest(external) if Detail::Most <= detail => format!("calls {}", show(&**external)),
            _ => format!("calls {}", request.workflow.workflow),
        },
        Output::Archive(_, run) => format!("archives {}", run.run),
        Output::Report(report) => printer::report(report),
        _ => format!("asks for {channel}"),
    }
}

/// The number of event batches that one read returns.
const PAGE_SIZE: usize = 3;
