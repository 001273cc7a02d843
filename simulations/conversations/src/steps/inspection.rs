//! Steps that only inspect: visibility, task queues, stores and a shard's status.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::{Context, Result};
use prost::Message;
use proto::temporal::api::{common::v1::WorkflowType, workflow::v1::WorkflowExecutionInfo};
use replicator::{
    divergence::Input,
    ids::EventId,
    io::{Call, Dispatch, VisibilityRecord},
    routing::Affinity,
    shard::{PeerReplicationStatus, Unreplicated},
    workflow::{MutableState, comparison::summary::Summary, conflicts::reapplied::is_input, kinds::SchedulerState},
};

use super::Actors;
use crate::{
    notation::{show, time},
    printer::{abridged, cluster, only_if, words},
    rules::ClusterEvent,
};

impl Actors {
    pub(super) fn inspect(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (here, namespace, now) = (&self.testbed.clusters[self.at], self.workflow.namespace, self.testbed.now);
        let mut lines: Vec<String> = match verb {
            "offers" => here.offers.values().map(offer).collect(),
            "requests" => vec![format!("{} requests", here.outbound.len())],
            "listed" => {
                let record = here.visibility.get(&self.state()?.run).context("it has no visibility record")?;
                vec![self.testbed.printer.diff(&execution_info(record)?)]
            }
            "runs" => {
                let run = |state: &MutableState| {
                    let is_current = here.store.current(&state.run.workflow) == Some(state.run.run);
                    let (run, status, last) = (state.run.run, state.status(), state.next_event_id().previous());
                    let marks = [only_if(is_current, "current"), only_if(state.execution.is_zombie(), "zombie")];
                    self.testbed.printer.names.shorten(&format!("{run} {status:?} {last} {}", words(marks)))
                };
                let mut runs: Vec<_> = here.states().filter(|it| it.local.hidden.is_none()).map(run).collect();
                runs.sort();
                abridged(runs).chunks(usize::MAX).map(|runs| runs.join(", ")).collect()
            }
            "rows" => {
                let mut counts = BTreeMap::<_, usize>::new();
                here.store.tasks().for_each(|(_, task)| *counts.entry(task.kind.category()).or_default() += 1);
                vec![format!("{counts:?}")]
            }
            "summary" => vec![format!("{:x?}", Summary::from_record(self.state()?.encode_record()))],
            "progress" => self.state()?.batch_progress().iter().map(show).collect(),
            "actions" => {
                let info = self.state()?.kind_state::<SchedulerState>().and_then(|it| it.state.info);
                vec![self.testbed.printer.diff(&info.context("it is not a schedule")?)]
            }
            "fates" => return self.request_input_outcomes(rest).map(|()| true),
            "status" => here.shard.peer_statuses().map(|one| peer_status(&one)).collect(),
            "lag" => {
                let lags = here.shard.lags();
                lags.map(|lag| {
                    format!("{}: {:?} since {:?}", cluster(lag.stream.cluster), lag.tasks, lag.since.map(time))
                })
                .collect()
            }
            "health" => {
                let shard = &here.shard;
                let marks = [
                    only_if(shard.is_ready(), "ready"),
                    only_if(shard.is_writing(), "writing"),
                    only_if(shard.is_recovering(), "recovering"),
                    if shard.is_synced(namespace) { "complete" } else { "incomplete" }.into(),
                ];
                let resyncs =
                    shard.pending_resyncs().map(|(id, from)| format!("(wants {id} from {})", cluster(from.cluster)));
                let unquiesced =
                    shard.unquiesced_peers(namespace).into_iter().map(|name| format!("(waits for {name})"));
                vec![words(marks.into_iter().chain(resyncs).chain(unquiesced))]
            }
            "quarantine" => {
                let all = here.shard.quarantined();
                all.map(|task| {
                    format!("{} since {}, {} tries: {}", task.run.run, time(task.since), task.tries, task.reason)
                })
                .collect()
            }
            "unarchived" => {
                here.shard.archival_backlog().map(|(_, runs, since)| format!("{runs} since {}", time(since))).collect()
            }
            "cache" => {
                vec![format!(
                    "{} workflows, {} evicted",
                    here.shard.cache_stats().workflows,
                    here.shard.cache_stats().evicted
                )]
            }
            "confirmation" => {
                let polled = self.here().shard.poll_confirmation(now, namespace);
                polled.iter().for_each(|confirmation| {
                    self.testbed.notify_rules(self.at, &ClusterEvent::ConfirmationReported(namespace, confirmation))
                });
                polled.iter().map(|it| format!("{it:?}")).collect()
            }
            _ => return Ok(false),
        };
        lines.sort_by_key(|line| self.testbed.printer.names.shorten(line));
        lines.extend(lines.is_empty().then(|| "none".into()));
        lines.iter().for_each(|line| self.testbed.print(line));
        Ok(true)
    }

    /// The stored state of the run that steps apply to.
    fn state(&self) -> Result<Arc<MutableState>> {
        self.testbed.clusters[self.at].run(&self.workflow, self.run).cloned().context("there is no such run")
    }

    /// Requests the outcomes of the inputs that were written under a version.
    fn request_input_outcomes(&mut self, version: &str) -> Result<()> {
        use replicator::history::event::Attributes::WorkflowExecutionSignaledEventAttributes as Signaled;
        let (state, version) = (self.state()?, version.parse::<i64>()?);
        let mut inputs = BTreeMap::new();
        for history in state.histories.all() {
            let batches =
                self.here().store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
            for event in batches.flat_map(|batch| batch.iter()).filter(|event| event.version == version) {
                match &event.attributes {
                    Some(Signaled(signal)) => inputs.insert(state.origin(event), signal.request_id.clone()),
                    Some(other) if is_input(other) => inputs.insert(state.origin(event), String::new()),
                    _ => None,
                };
            }
        }
        self.send_request(
            self.run,
            Call::InputOutcomes(inputs.into_iter().map(|(origin, request_id)| Input { origin, request_id }).collect()),
        );
        Ok(())
    }
}

fn offer(offer: &Dispatch) -> String {
    let Dispatch { run, scheduled, attempt, queue, scheduled_time, directive } = offer;
    words([
        format!("{} {scheduled} attempt {attempt} on {queue:?} since {}", run.run, time(*scheduled_time)),
        directive.priority.as_ref().map(show).unwrap_or_default(),
        only_if(directive.affinity != Affinity::Target, format!("{:?}", directive.affinity)),
    ])
}

fn execution_info(record: &VisibilityRecord) -> Result<WorkflowExecutionInfo> {
    let record = record.clone();
    Ok(WorkflowExecutionInfo {
        r#type: Some(WorkflowType { name: record.workflow_type }),
        task_queue: record.task_queue,
        status: record.status,
        start_time: Some(record.start_time.into()),
        execution_time: Some(record.execution_time.into()),
        close_time: record.close_time.map(Into::into),
        history_length: record.history_length,
        history_size_bytes: record.history_size,
        state_transition_count: record.state_transitions,
        memo: Some(Message::decode(record.memo)?),
        search_attributes: Some(Message::decode(record.search_attributes)?),
        parent_execution: record.parent,
        root_execution: record.root,
        ..WorkflowExecutionInfo::default()
    })
}

fn peer_status(status: &PeerReplicationStatus) -> String {
    let mut sum = Unreplicated::default();
    status.unreplicated.values().for_each(|unreplicated| sum.merge(unreplicated));
    let Unreplicated { tasks, events, bytes, workflows, since } = sum;
    let lacks = format!("lacks {tasks} tasks, {events} events, ~{bytes} bytes of {} workflows", workflows.len());
    let contact = status.received.map(|contact| {
        let newest = contact.newest_task_time.map(|newest| format!(" of {}", time(newest))).unwrap_or_default();
        format!("({} {}{newest})", if contact.is_open { "heard" } else { "lost" }, time(contact.last_contact))
    });
    words([
        format!("{} {}", cluster(status.peer), if status.is_open { "connected" } else { "away" }),
        only_if(!workflows.is_empty(), lacks),
        since.map(|since| format!("since {}", time(since))).unwrap_or_default(),
        only_if(!status.is_fully_counted(), "(not counted)"),
        only_if(status.has_gap, "(gap)"),
        only_if(!status.resyncing.is_empty(), "(full resend)"),
        only_if(!status.recovering.is_empty(), "(awaited)"),
        status
            .throttled
            .map(|(limit, since)| format!("({} since {})", limit.as_str(), time(since)))
            .unwrap_or_default(),
        contact.unwrap_or_default(),
    ])
}
