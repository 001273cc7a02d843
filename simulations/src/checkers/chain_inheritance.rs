//! A run inherits what it should from its predecessor, and every cluster knows the request that started the chain
//! and the signals that the chain has consumed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use proto::temporal::api::{
    enums::v1::{ContinueAsNewInitiator as Initiator, RetryState},
    history::v1::{WorkflowExecutionStartedEventAttributes as Started, history_event::Attributes as E},
};
use replicator::{
    ids::RunId,
    time::Timestamp,
    workflow::{
        MutableState,
        chains::record::{ChainRecord, MAX_INPUTS},
        state::execution::Start,
    },
};

use super::{
    Checker, Finding, Observation, Replay,
    cron::Cron,
    defaults::duration_or_zero,
    has_inherited_signal, is_ordinary,
    retries_follow_policy::{is_nearly_equal, retry_backoff},
    verdict::{Verdict, require, same},
};
use crate::exemption::{Exemption, Exemptions};

/// The start of each run, as the first cluster stored it.
pub(super) struct ChainInheritance {
    starts: BTreeMap<RunId, Arc<Start>>,
    /// The chain record of each run, as the first cluster stored it.
    records: BTreeMap<RunId, ChainRecord>,
    /// Whether all clusters support the fields that carry request ids.
    has_ids: bool,
    /// The expected successors of runs that have just closed.
    successors: BTreeMap<RunId, Successor>,
}

/// The expected successor of a run that did not continue as new.
struct Successor {
    /// When the predecessor began.
    last: Timestamp,
    /// The retry backoff; `None` if the cron schedule starts the successor.
    delay: Option<Duration>,
    start: Started,
}

impl Checker for ChainInheritance {
    fn invariant(&self) -> &'static str {
        "a run inherits the options of its chain"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Committed { runs, .. } => runs.iter().try_for_each(|state| {
                let result = self.check_record(state, runs, exemptions);
                let result =
                    result.and_then(|()| if is_ordinary(state) { self.check(state, exemptions) } else { Ok(()) });
                result.map_err(|text| Finding::of(&state.run, text))
            }),
            Observation::Decided { before, after, replay } if before.is_none_or(MutableState::is_open) => {
                let inherits = self
                    .successors
                    .remove(&after.run.run)
                    .map_or(Ok(()), |successor| successor.check(&after.execution.start));
                inherits.and_then(|()| self.check_end(replay)).map_err(|text| Finding::of(&after.run, text))
            }
            _ => Ok(()),
        }
    }
}

impl ChainInheritance {
    pub(super) fn new(has_ids: bool) -> Self {
        Self { starts: BTreeMap::new(), records: BTreeMap::new(), has_ids, successors: BTreeMap::new() }
    }

    /// A new run's record has the signals of its predecessor, which is among `written`. It is the same in all clusters.
    fn check_record(
        &mut self,
        state: &MutableState,
        written: &[Arc<MutableState>],
        exemptions: &mut Exemptions,
    ) -> Verdict {
        if let Some(first) = self.records.get(&state.run.run) {
            let result = same("its chain record", &state.chain, first);
            return exemptions.excuse(result, !self.has_ids, Exemption::ChainRecordWithTemporal);
        }
        self.records.insert(state.run.run, state.chain.clone());
        let starts_it =
            |run: &&Arc<MutableState>| run.execution.close().is_some_and(|it| it.next_run == Some(state.run.run));
        let predecessor = written.iter().find(starts_it);
        check_lineage(state, predecessor.map(AsRef::as_ref))?;
        let fits = |run: &&Arc<MutableState>| run.signals.requests.len() + run.updates.table.len() <= MAX_INPUTS;
        let mut signals = predecessor.filter(fits).into_iter().flat_map(|run| run.signals.requests.keys());
        require(signals.all(|id| has_inherited_signal(state, id)), "it knows the signals of its predecessor")
    }

    fn check(&mut self, state: &MutableState, exemptions: &mut Exemptions) -> Verdict {
        let start = &state.execution.start;
        if let Some(first) = self.starts.get(&start.first_run) {
            let result = same("its start request id", &start.request_id, &first.request_id);
            exemptions.excuse(result, !self.has_ids, Exemption::StartRequestIdWithTemporal)?;
        }
        if self.starts.contains_key(&state.run.run) {
            return Ok(());
        }
        self.starts.insert(state.run.run, start.clone());
        let before =
            RunId::parse(&start.attributes.continued_execution_run_id).ok().and_then(|run| self.starts.get(&run));
        let Some((old, new)) = before.map(|before| (&before.attributes, &start.attributes)) else { return Ok(()) };
        same("its first run", &new.first_execution_run_id, &old.first_execution_run_id)?;
        same("its workflow id", &new.workflow_id, &old.workflow_id)?;
        same("its parent", &new.parent_workflow_execution, &old.parent_workflow_execution)?;
        same("its initiated event in the parent", &new.parent_initiated_event_id, &old.parent_initiated_event_id)?;
        same("its version in the parent", &new.parent_initiated_event_version, &old.parent_initiated_event_version)?;
        same("its parent's namespace", &new.parent_workflow_namespace, &old.parent_workflow_namespace)?;
        same("its parent's namespace id", &new.parent_workflow_namespace_id, &old.parent_workflow_namespace_id)?;
        same("its root", &new.root_workflow_execution, &old.root_workflow_execution)?;
        same("its execution timeout", &new.workflow_execution_timeout, &old.workflow_execution_timeout)?;
        same(
            "whether it has an execution expiration time",
            new.workflow_execution_expiration_time.is_some(),
            old.workflow_execution_expiration_time.is_some(),
        )?;
        require(
            new.initiator() != Initiator::Unspecified && new.identity.is_empty(),
            "it has an initiator and no identity",
        )
    }

    /// A run that fails or times out is retried if its policy and execution timeout allow it. Otherwise its cron
    /// schedule repeats it.
    fn check_end(&mut self, replay: &Replay<'_>) -> Verdict {
        let Some((end, now)) = replay.event(replay.events.len() as i64) else { return Ok(()) };
        let mut start = replay.start()?.clone();
        let has_time = replay.expires[1].is_none_or(|end| now < end);
        let retry = |failure| match has_time {
            true => retry_backoff(start.retry_policy.as_ref(), start.attempt, failure, now, replay.expires[1]),
            false => Err(RetryState::Timeout),
        };
        let (next, retried, is_repeated) = match end {
            E::WorkflowExecutionCompletedEventAttributes(end) => {
                (start.last_completion_result, start.continued_failure) = (end.result.clone(), None);
                (&end.new_execution_run_id, None, true)
            }
            E::WorkflowExecutionFailedEventAttributes(end) => {
                let retried = retry(end.failure.as_ref());
                start.continued_failure.clone_from(&end.failure);
                (&end.new_execution_run_id, Some((retried, end.retry_state())), true)
            }
            E::WorkflowExecutionTimedOutEventAttributes(end) => {
                let failure = super::retries_follow_policy::timeout_of_run();
                let retried = retry(Some(&failure));
                start.continued_failure = Some(failure);
                (&end.new_execution_run_id, Some((retried, end.retry_state())), has_time)
            }
            _ => return Ok(()),
        };
        if let Some((retried, recorded)) = retried {
            same("its retry state", recorded, retried.err().unwrap_or(RetryState::InProgress))?;
        }
        let delay = retried.and_then(|(retried, _)| retried.ok());
        let follows = delay.is_some() || is_repeated && !start.cron_schedule.is_empty();
        same("whether a run follows", !next.is_empty(), follows)?;
        self.successors
            .extend(RunId::parse(next).ok().map(|next| (next, Successor { last: replay.began.1, delay, start })));
        Ok(())
    }
}

/// A new run's first event names the run, its chain and its predecessor. A reset shares that event with its base.
fn check_lineage(run: &MutableState, predecessor: Option<&MutableState>) -> Verdict {
    let (start, id) = (&run.execution.start.attributes, run.run.run.to_string());
    if run.lineage.resets().is_empty() {
        same("its original run id", &start.original_execution_run_id, &id)?;
        same("its workflow id", &*start.workflow_id, run.run.workflow.workflow.as_str())?;
        let is_first = start.continued_execution_run_id.is_empty();
        same("whether it is the first of its chain", start.first_execution_run_id == id, is_first)?;
    }
    let Some(predecessor) = predecessor else { return Ok(()) };
    same("its previous run", &start.continued_execution_run_id, &predecessor.run.run.to_string())
}

impl Successor {
    fn check(&self, start: &Start) -> Verdict {
        let (old, new) = (&self.start, &start.attributes);
        let options = |it: &Started| {
            let timeouts = [it.workflow_run_timeout, it.workflow_task_timeout].map(duration_or_zero);
            let names = (it.workflow_type.clone(), it.task_queue.clone(), it.cron_schedule.clone());
            (
                timeouts,
                names,
                it.input.clone(),
                it.header.clone(),
                it.retry_policy.clone(),
                it.last_completion_result.clone(),
            )
        };
        same("its options", options(new), options(old))?;
        let kind = |it: &Started| it.continued_failure.clone().map(|failure| failure.failure_info);
        same("its continued failure", kind(new), kind(old))?;
        let waits = duration_or_zero(new.first_workflow_task_backoff);
        let Some(delay) = self.delay else {
            same("its attempt", (new.initiator(), new.attempt), (Initiator::CronSchedule, 1))?;
            require(new.inherited_pinned_version.is_none(), "each cron run starts on the current version")?;
            return Cron::parse(&new.cron_schedule)
                .ok_or("its cron schedule is invalid")?
                .check(self.last, start.time, waits);
        };
        same("its attempt", (new.initiator(), new.attempt), (Initiator::Retry, old.attempt + 1))?;
        require(is_nearly_equal(waits, delay), "its backoff matches the retry policy")
    }
}
