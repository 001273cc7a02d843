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
    shard::{Exposure, Standing},
    workflow::{MutableState, comparison::summary::Summary, conflicts::reapplied::is_input, kinds::SchedulerState},
};

use super::Speakers;
use crate::{
    notation::{show, time},
    rules::Moment,
    sights::{abridged, cluster, only_if, words},
};

impl Speakers {
    pub(super) fn look(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (here, namespace, now) = (&self.stage.clusters[self.at], self.workflow.namespace, self.stage.now);
        let mut lines: Vec<String> = match verb {
            "offers" => here.offers.values().map(offer).collect(),
            "requests" => vec![format!("{} requests", here.outbound.len())],
            "listed" => {
                let record = here.lists.get(&self.state()?.run).context("it has no visibility record")?;
                vec![self.stage.sights.news(&listed(record)?)]
            }
            "runs" => {
                let run = |state: &MutableState| {
                    let is_current = here.store.current(&state.run.workflow) == Some(state.run.run);
                    let (run, status, last) = (state.run.run, state.status(), state.next_event_id().previous());
                    let marks = [only_if(is_current, "current"), only_if(state.execution.is_zombie(), "zombie")];
                    self.stage.sights.names.shorten(&format!("{run} {status:?} {last} {}", words(marks)))
                };
                let mut runs: Vec<_> = here.states().map(run).collect();
                runs.sort();
                abridged(runs).chunks(usize::MAX).map(|runs| runs.join(", ")).collect()
            }
            "rows" => {
                let mut counts = BTreeMap::<_, usize>::new();
                here.store.tasks().for_each(|(_, task)| *counts.entry(task.kind.category()).or_default() += 1);
                vec![format!("{counts:?}")]
            }
            "summary" => vec![format!("{:x?}", Summary::of(self.state()?.encode_record()))],
            "progress" => self.state()?.batch_progress().iter().map(show).collect(),
            "actions" => {
                let info = self.state()?.kind_state::<SchedulerState>().and_then(|it| it.state.info);
                vec![self.stage.sights.news(&info.context("it is not a schedule")?)]
            }
            "fates" => return self.ask_for_fates(rest).map(|()| true),
            "status" => here.shard.standings().map(|one| standing(&one)).collect(),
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
                    if shard.is_seeded(namespace) { "complete" } else { "incomplete" }.into(),
                ];
                let wanted = shard.seeding().map(|(id, from)| format!("(wants {id} from {})", cluster(from.cluster)));
                let unheard = shard.unheard(namespace).into_iter().map(|name| format!("(waits for {name})"));
                vec![words(marks.into_iter().chain(wanted).chain(unheard))]
            }
            "quarantine" => {
                let all = here.shard.quarantined();
                all.map(|task| {
                    format!("{} since {}, {} tries: {}", task.run.run, time(task.since), task.tries, task.reason)
                })
                .collect()
            }
            "unarchived" => {
                here.shard.unarchived().map(|(_, runs, since)| format!("{runs} since {}", time(since))).collect()
            }
            "cache" => {
                vec![format!("{} workflows, {} evicted", here.shard.cache().workflows, here.shard.cache().evicted)]
            }
            "confirmation" => {
                let told = self.here().shard.confirmation(now, namespace);
                told.iter().for_each(|told| self.stage.witness(self.at, &Moment::Confirms(namespace, told)));
                told.iter().map(|it| format!("{it:?}")).collect()
            }
            _ => return Ok(false),
        };
        lines.sort_by_key(|line| self.stage.sights.names.shorten(line));
        lines.extend(lines.is_empty().then(|| "none".into()));
        lines.iter().for_each(|line| self.stage.see(line));
        Ok(true)
    }

    /// The stored state of the run that steps apply to.
    fn state(&self) -> Result<Arc<MutableState>> {
        self.stage.clusters[self.at].run(&self.workflow, self.run).cloned().context("there is no such run")
    }

    /// Requests the outcomes of the inputs that were written under a version.
    fn ask_for_fates(&mut self, version: &str) -> Result<()> {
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
        self.ask(
            self.run,
            Call::Fates(inputs.into_iter().map(|(origin, request_id)| Input { origin, request_id }).collect()),
        );
        Ok(())
    }
}

fn offer(offer: &Dispatch) -> String {
    let Dispatch { run, scheduled, attempt, queue, scheduled_time, directions } = offer;
    words([
        format!("{} {scheduled} attempt {attempt} on {queue:?} since {}", run.run, time(*scheduled_time)),
        directions.priority.as_ref().map(show).unwrap_or_default(),
        only_if(directions.affinity != Affinity::Target, format!("{:?}", directions.affinity)),
    ])
}

fn listed(record: &VisibilityRecord) -> Result<WorkflowExecutionInfo> {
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

fn standing(standing: &Standing) -> String {
    let mut sum = Exposure::default();
    standing.exposures.values().for_each(|exposure| sum.merge(exposure));
    let Exposure { tasks, events, bytes, workflows, since } = sum;
    let lacks = format!("lacks {tasks} tasks, {events} events, ~{bytes} bytes of {} workflows", workflows.len());
    let heard = standing.heard.map(|heard| {
        let newest = heard.newest.map(|newest| format!(" of {}", time(newest))).unwrap_or_default();
        format!("({} {}{newest})", if heard.is_open { "heard" } else { "lost" }, time(heard.at))
    });
    words([
        format!("{} {}", cluster(standing.peer), if standing.is_open { "connected" } else { "away" }),
        only_if(!workflows.is_empty(), lacks),
        since.map(|since| format!("since {}", time(since))).unwrap_or_default(),
        only_if(!standing.is_counted(), "(not counted)"),
        only_if(standing.has_gap, "(gap)"),
        only_if(!standing.seeding.is_empty(), "(full resend)"),
        only_if(!standing.awaited.is_empty(), "(awaited)"),
        standing
            .held_back
            .map(|(limit, since)| format!("({} since {})", limit.as_str(), time(since)))
            .unwrap_or_default(),
        heard.unwrap_or_default(),
    ])
}
