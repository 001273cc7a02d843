//! What the rewind of one workflow would do. The plan and the reset both begin with this survey, so they cannot disagree.

use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::rewind::v1::{Callee, Effects, Relation, Rewind, Stop, WorkflowPlan, WorkflowRewind},
    temporal::api::enums::v1::WorkflowExecutionStatus as Status,
};

use super::{
    chain::{Chain, Obstacle, last_run},
    scan::{Purpose, Scanned},
    selection::{RewindSelection, Selection},
    work::{Call, Repeated, Work},
};
use crate::{
    ids::{EventId, RunId},
    time::Timestamp,
    workflow::{
        MutableState,
        external::revocation::PARENT_CLOSE_REASON,
        identity::{RESETTER, SERVER},
        kinds::schedules,
        transaction::{draft::Draft, postponed::Postponed},
    },
};

/// A plan, with the histories from which it was made.
pub(in crate::workflow) struct Survey<'a> {
    pub(in crate::workflow) plan: WorkflowPlan,
    /// `None` if the plan has an obstacle.
    pub(in crate::workflow) chain: Option<Chain<'a>>,
}

/// Surveys the chain of a run, or the current chain. `None` if it is not stored.
pub(in crate::workflow) fn survey<'a>(
    draft: &Draft<'a>,
    named: Option<RunId>,
    params: &WorkflowRewind,
    purpose: Purpose,
) -> Result<Option<Survey<'a>>, Postponed> {
    let mut plan =
        WorkflowPlan { first_run_id: named.map(|run| run.to_string()).unwrap_or_default(), ..Default::default() };
    let chain = match last_run(draft, named) {
        Ok(None) => return Ok(None),
        Ok(Some(last)) => {
            plan = identify(draft, &draft.runs[&last].state);
            examine(draft, last, params, purpose, &mut plan)
        }
        Err(obstacle) => Err(obstacle),
    };
    match chain {
        Ok(chain) => Ok(Some(Survey { plan, chain: Some(chain) })),
        Err(Obstacle::Refused(obstacle)) => Ok(Some(Survey { plan: WorkflowPlan { obstacle, ..plan }, chain: None })),
        Err(Obstacle::Postponed(until)) => Err(until),
    }
}

/// The part of a plan that needs no history.
fn identify(draft: &Draft<'_>, last: &MutableState) -> WorkflowPlan {
    let start = &last.execution.start;
    WorkflowPlan {
        first_run_id: start.first_run.to_string(),
        run_ids: [last.run.run.to_string()].into(),
        is_id_reused: draft.resolve(None).is_some_and(|current| current != last.run.run),
        is_open: last.is_open(),
        parent: start.attributes.parent_workflow_execution.clone(),
        parent_event_id: start.attributes.parent_initiated_event_id,
        ..WorkflowPlan::default()
    }
}

fn examine<'a>(
    draft: &Draft<'a>,
    last: RunId,
    params: &WorkflowRewind,
    purpose: Purpose,
    plan: &mut WorkflowPlan,
) -> Result<Chain<'a>, Obstacle> {
    let (rewind, state) = (params.rewind.clone().unwrap_or_default(), &draft.runs[&last].state);
    let to = rewind.to.map_or(Timestamp::ZERO, Timestamp::from);
    let parent = plan.parent.as_ref().map(|parent| parent.workflow_id.clone());
    let selection = selection(params, &rewind, to, parent.clone());
    let chain = Chain::back_from(draft, last, (to, &selection), purpose)?;
    let works = Vec::from_iter(chain.links().iter().map(|(run, scanned)| (*run, work_of(draft, *run, scanned))));
    let rewound = works.iter().rev().find_map(|(_, work)| work.rewind);
    let replaced = match rewound.filter(|_| purpose == Purpose::Plan) {
        Some((_, base)) => Chain::replaced(draft, base, (to, &selection))?,
        None => Chain::default(),
    };
    plan.run_ids = run_ids(&chain);
    (plan.rewind_time, plan.replaced_run_ids) = (rewound.map(|(time, _)| time.into()), run_ids(&replaced));
    plan.is_late = to < draft.runs[&chain.base()].state.execution.start.time;
    let stored_works = chain.links().iter().filter_map(|(_, scanned)| scanned.tail().work.as_ref());
    plan.first_change_time = stored_works.filter_map(|work| work.first_change).min().map(Into::into);
    if !plan.is_open && plan.first_change_time.is_none() {
        return Ok(chain);
    }

    let has_changes = chain.links().iter().any(|(_, scanned)| scanned.tail().has_changes);
    plan.cut = if chain.prefix().has_task && has_changes { chain.cut().0 } else { 0 };
    let (_, of_last) = works.iter().rfind(|(run, _)| *run == last).expect("the chain ends with its last run");
    plan.set_stop(stop(state, of_last, &rewind, parent.as_deref()));
    plan.refusal = match chain.prefix().has_task || plan.is_open {
        true => chain.check_room(draft.limits).err().unwrap_or_default(),
        false => "it closed before its first workflow task".into(),
    };
    let longest = chain.links().iter().map(|(_, scanned)| scanned.total().bytes).max().unwrap_or(0);
    plan.memory_bytes = longest.min(PAGE_BYTES) + COPIES_OF_AN_INPUT * chain.inputs_from(0).bytes;

    let (mut repeated, mut effects) = (Repeated::default(), Effects::default());
    for (run, work) in &works {
        work.add_activities_to(&mut repeated, *run);
        let is_by_caller = |(_, sender): &(Timestamp, Option<String>)| sender.is_none() || *sender != parent;
        let keeps_cancellation = !rewind.excludes_cancellations && work.cancellation.as_ref().is_some_and(is_by_caller);
        effects.cancelled |= i64::from(keeps_cancellation);
    }
    effects.paused = state.pause().is_some_and(|pause| !rewind.excludes_pauses || pause.time <= to).into();
    (effects.activities, plan.activities) = (repeated.by_type.into_values().collect(), repeated.named);
    (plan.callees, effects.foreign_children) = callees(draft, &works, &replaced)?;
    plan.effects = Some(effects);
    Ok(chain)
}

fn selection(params: &WorkflowRewind, rewind: &Rewind, to: Timestamp, parent: Option<String>) -> Selection {
    let of_rewind = RewindSelection {
        to,
        cancellations: !rewind.excludes_cancellations,
        pauses: !rewind.excludes_pauses,
        parent: parent.filter(|_| params.parent_cut != 0).map(|parent| (parent, EventId(params.parent_cut))),
        rewound_operations: params.rewound_operations.iter().copied().map(EventId).collect(),
    };
    let (signals, updates) = (!rewind.excludes_signals, !rewind.excludes_updates);
    Selection { signals, updates, operations: true, options: true, rewind: Some(of_rewind) }
}

/// What a run has done, with its buffered events. The reset flushes those.
fn work_of(draft: &Draft<'_>, run: RunId, scanned: &Scanned) -> Work {
    let (tail, _) = scanned.continued(draft.runs[&run].state.local.buffered.iter());
    tail.work.expect("the scan of a rewind follows the work")
}

/// From the last run back.
fn run_ids(chain: &Chain<'_>) -> Vec<String> {
    let mut ids = Vec::from_iter(chain.links().iter().rev().map(|(run, _)| run.to_string()));
    ids.dedup();
    ids
}

/// Who has closed a workflow since the time, unless the operator undoes that. No caller has asked for a termination by the server.
fn stop(last: &MutableState, work: &Work, rewind: &Rewind, parent: Option<&str>) -> Stop {
    match (last.execution.close().map(|close| close.status), &work.cancellation, &work.termination) {
        (Some(Status::Canceled), Some((_, sender)), _) if !rewind.excludes_cancellations => {
            if sender.is_some() && sender.as_deref() == parent { Stop::ByParent } else { Stop::ByCaller }
        }
        (Some(Status::Terminated), _, Some(termination)) if !rewind.excludes_terminations => {
            match (&*termination.identity, &*termination.reason) {
                (SERVER, PARENT_CLOSE_REASON) => Stop::ByParent,
                (SERVER, schedules::TERMINATED) => Stop::ByCaller,
                (SERVER | RESETTER, _) => Stop::None,
                _ => Stop::ByCaller,
            }
        }
        _ => Stop::None,
    }
}

/// The children and handlers in the workflow's own namespace, and the number of its other children.
fn callees(draft: &Draft<'_>, works: &[(RunId, Work)], replaced: &Chain<'_>) -> Result<(Vec<Callee>, i64), Obstacle> {
    let own_id = draft.namespace.id.to_string();
    let surviving =
        works.iter().flat_map(|(run, work)| work.calls.values().map(|call| (*run, call, call.callee.relation())));
    let of_replaced_runs = replaced.links().iter().flat_map(|(run, scanned)| {
        let calls = scanned.tail().work.iter().flat_map(|work| work.calls.values());
        calls.filter(|call| call.callee.relation() == Relation::Discarded).map(|call| (*run, call, Relation::Replaced))
    });
    let (mut callees, mut foreign, mut seen, mut bytes) = (Vec::new(), 0, BTreeSet::new(), 0);
    for (run, Call { callee, namespace, closes_with_parent }, relation) in surviving.chain(of_replaced_runs) {
        let state = &draft.runs[&run].state;
        let writer = state.lineage.original_run(run, EventId(callee.event_id));
        let is_own = match relation {
            Relation::Handler => *namespace == draft.namespace.name,
            _ => namespace.is_empty() || *namespace == own_id,
        };
        // A reset run has the events of its base run too.
        if !seen.insert((writer, callee.event_id)) || !is_own {
            foreign += i64::from(!is_own && matches!(relation, Relation::Inherited | Relation::Discarded));
            continue;
        }
        let policy_time = state.execution.close().filter(|_| *closes_with_parent).map(|close| close.time.into());
        let callee =
            Callee { relation: relation.into(), caller_run_id: writer.to_string(), policy_time, ..callee.clone() };
        bytes += prost::Message::encoded_len(&callee);
        if MAX_CALLEE_BYTES < bytes {
            return Err(Obstacle::Refused(format!("it has more than {} children", callees.len())));
        }
        callees.push(callee);
    }
    Ok((callees, foreign))
}

/// The plan must fit into one message.
const MAX_CALLEE_BYTES: usize = 3 << 20;

/// The most that one read of a history returns.
const PAGE_BYTES: i64 = 3 << 20;

/// An input is held by the scan, as an event, in its batch, and by the store.
const COPIES_OF_AN_INPUT: i64 = 4;
