//! The surviving history of a workflow: the current branches of its runs, without the runs that have lost a conflict.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use proto::{
    meridian::divergence::v1::{
        DescribeDivergenceRequest, LostRun, divergence_service_client::DivergenceServiceClient,
    },
    temporal::api::{
        enums::v1::{EventType, WorkflowTaskFailedCause},
        history::v1::{HistoryEvent, history_event::Attributes},
    },
};
use tonic::{Request, Status};

use super::pauses;
use crate::{
    application::workflow::{self, Progress},
    client::{CALL_TIMEOUT, Client, if_found},
    context::Context,
    traffic::{Input, Seen, WorkflowKey},
};

/// A summary. It is empty if the workflow does not exist.
#[derive(Clone, Default)]
pub(crate) struct Surviving {
    /// How often one chain of runs has each input. A reset begins another chain.
    pub(super) inputs: BTreeMap<Input, u64>,
    /// The run ID and the ID of each activity.
    pub(super) activities: BTreeSet<(String, String)>,
    /// For each result of an activity, its events. A run may use an activity ID again.
    pub(super) results: BTreeMap<Input, BTreeSet<i64>>,
    pub(super) has_current_run: bool,
    pub(super) is_open: bool,
    /// Whether it is a built-in workflow that can go on without another input.
    pub(super) is_busy: bool,
    /// The started event of a running workflow task. Signals that are buffered behind it are not in the history yet.
    pub(super) started_task: Option<i64>,
    /// The types of the last events of an open run, for a message.
    pub(super) last_events: String,
    pub(super) is_nondeterministic: bool,
    pub(super) longest_pause: Duration,
    /// In a scenario with a `rewind` or a batch reset: the events of each chain, oldest first. The chain of the current run comes first.
    pub(super) chains: Vec<Vec<HistoryEvent>>,
}

/// Reads workflows from their active clusters.
pub(super) async fn read_all(
    context: &Context,
    workflows: &BTreeMap<WorkflowKey, Seen>,
) -> Result<BTreeMap<WorkflowKey, Surviving>, Status> {
    let reads =
        Vec::from_iter(workflows.iter().map(|(key, seen)| {
            async move { Ok((key.clone(), Box::pin(read(context, key, &seen.runs)).await?)) }.boxed()
        }));
    stream::iter(reads).buffer_unordered(CONCURRENT_READS).try_collect().boxed().await
}

/// Follows the chain of the current run backwards, and then that of each other run that the application has seen, or that was reset.
async fn read(context: &Context, key: &WorkflowKey, seen_runs: &[String]) -> Result<Surviving, Status> {
    let cluster = context.namespaces.placement(&key.namespace).get(&key.id.as_str().into()).cluster.to_string();
    let (client, mut surviving) = (Client::observer(&context.gateway, &cluster), Surviving::default());
    let described = if_found(client.describe(key).await)?;
    surviving.is_open = described.as_ref().is_some_and(|it| it.close_time.is_none());
    let current = described.and_then(|it| it.execution).map(|it| it.run_id);
    surviving.has_current_run = current.is_some();
    let has_rewind = context.scenario.requests().any(|it| {
        matches!(
            it,
            scenario::Request::Rewind { .. } | scenario::Request::Batch { action: scenario::BatchAction::Reset, .. }
        )
    });
    let mut heads = VecDeque::from_iter(current.iter().chain(seen_runs.iter().rev()).cloned());
    while let Some(head) = &heads.pop_front() {
        if surviving.inputs.contains_key(&Input::Start(head.clone())) {
            continue;
        }
        if current.as_ref() != Some(head)
            && let Some(lost) = lost_run(context, &cluster, key, head).await?
        {
            surviving.inputs.extend(lost.is_duplicate.then(|| (Input::Start(head.clone()), 1)));
            continue;
        }
        let (mut chain, mut chain_events, mut next) = (BTreeMap::new(), Vec::new(), Some(head.clone()));
        while let Some(run) = next
            && let Some(events) = if_found(client.history(key, &run, Bytes::new()).await)?
        {
            if current.as_ref() == Some(&run) && surviving.is_open {
                surviving.add_open_run(key, &events);
            }
            // No worker may have had a task of the run that a reset has replaced.
            heads.extend(events.iter().filter_map(base_run));
            next = surviving.add_run(&run, &events, &mut chain);
            chain_events.splice(..0, events);
        }
        if has_rewind && current.is_some() {
            surviving.chains.push(chain_events);
        }
        for (input, count) in chain {
            surviving.inputs.entry(input).and_modify(|most| *most = count.max(*most)).or_insert(count);
        }
    }
    Ok(surviving)
}

/// The run from which a reset has forked, if the event records a reset.
fn base_run(event: &HistoryEvent) -> Option<String> {
    match event.attributes.as_ref()? {
        Attributes::WorkflowTaskFailedEventAttributes(it) => Some(it.base_run_id.clone()).filter(|run| !run.is_empty()),
        _ => None,
    }
}

async fn lost_run(context: &Context, cluster: &str, key: &WorkflowKey, run: &str) -> Result<Option<LostRun>, Status> {
    let mut request = Request::new(DescribeDivergenceRequest {
        namespace: key.namespace.clone(),
        workflow_id: key.id.clone(),
        run_id: run.into(),
        with_outline: false,
    });
    request.set_timeout(CALL_TIMEOUT);
    let described = if_found(
        DivergenceServiceClient::new(context.gateway.balancer.channel(cluster)).describe_divergence(request).await,
    )?;
    Ok(described.and_then(|it| it.into_inner().run?.conflicts.into_iter().find_map(|it| it.lost_run)))
}

impl Surviving {
    /// The acknowledged inputs that it lacks.
    pub(super) fn missing(&self, seen: &Seen) -> u64 {
        let is_missing = |input: &&Input| !self.inputs.contains_key(input) && !self.is_deleted(seen);
        seen.inputs.keys().filter(is_missing).count() as u64
    }

    /// A deletion explains no gap in a workflow that still has a current run.
    fn is_deleted(&self, seen: &Seen) -> bool {
        seen.may_be_deleted && !self.has_current_run
    }

    /// Whether it has an acknowledged write. One result does not stand for two: the first was lost, and the activity repeated.
    pub(super) fn has(&self, write: &Input, seen: &Seen) -> bool {
        let acknowledged = seen.results.iter().filter(|(result, _)| result == write).count();
        let has_result = self.results.get(write).is_some_and(|events| acknowledged <= events.len());
        self.inputs.contains_key(write) || has_result || self.is_deleted(seen)
    }

    fn add_open_run(&mut self, key: &WorkflowKey, events: &[HistoryEvent]) {
        let Some((first, last)) = events.first().zip(events.last()) else { return };
        let is_built_in = matches!(&first.attributes, Some(Attributes::WorkflowExecutionStartedEventAttributes(it)) if it.workflow_type == workflow::workflow_type());
        let is_idle =
            matches!(last.event_type(), EventType::WorkflowTaskCompleted | EventType::WorkflowExecutionUpdateCompleted);
        self.is_busy = is_built_in && !(is_idle && workflow::replay(key, events, 0) == Progress::NeedsInput);
        let latest = &events[events.len().saturating_sub(NAMED_EVENTS)..];
        self.last_events =
            Vec::from_iter(latest.iter().map(|it| format!("{} {:?}", it.event_id, it.event_type()))).join(", ");
        self.started_task = (last.event_type() == EventType::WorkflowTaskStarted).then_some(last.event_id);
    }

    /// Counts a run's inputs in `chain`, and returns the run before it.
    fn add_run(&mut self, run: &str, events: &[HistoryEvent], chain: &mut BTreeMap<Input, u64>) -> Option<String> {
        self.longest_pause = self.longest_pause.max(pauses::longest(events));
        let mut count = |input, times| *chain.entry(input).or_default() += times;
        let (mut previous, mut activity_ids) = (None, BTreeMap::new());
        for (event, attributes) in events.iter().filter_map(|event| Some((event.event_id, event.attributes.as_ref()?)))
        {
            match attributes {
                Attributes::WorkflowExecutionStartedEventAttributes(it) => {
                    count(Input::Start(run.into()), 1);
                    previous = Some(it.continued_execution_run_id.clone()).filter(|it| !it.is_empty());
                }
                Attributes::WorkflowExecutionSignaledEventAttributes(it) if !it.request_id.is_empty() => {
                    count(Input::Signal(it.request_id.clone()), 1)
                }
                // A reapplied update is admitted first, and accepted later.
                Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it) => {
                    count(Input::Update(it.request.clone().and_then(|it| it.meta).unwrap_or_default().update_id), 0)
                }
                Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it) => {
                    count(Input::Update(it.protocol_instance_id.clone()), 1)
                }
                Attributes::ActivityTaskScheduledEventAttributes(it) => {
                    self.activities.insert((run.into(), it.activity_id.clone()));
                    activity_ids.insert(event, it.activity_id.clone());
                }
                Attributes::ActivityTaskCompletedEventAttributes(it) => {
                    let id = activity_ids.remove(&it.scheduled_event_id).unwrap_or_default();
                    self.results.entry(Input::ActivityResult(run.into(), id)).or_default().insert(event);
                }
                Attributes::WorkflowTaskFailedEventAttributes(it) => {
                    self.is_nondeterministic |= it.cause() == WorkflowTaskFailedCause::NonDeterministicError
                }
                _ => {}
            }
        }
        previous
    }
}

const NAMED_EVENTS: usize = 5;
const CONCURRENT_READS: usize = 32;
