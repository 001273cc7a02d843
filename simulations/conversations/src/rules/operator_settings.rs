//! Operators' settings are enforced: workflow rules pause the activities that they match, and no others. An activity on
//! a rate-limited queue is not dispatched eagerly.

use std::cmp::Ordering;

use proto::{
    meridian::routing::v1::{
        Test,
        test::{Fact, Relation},
    },
    temporal::api::enums::v1::TaskQueueType,
};
use replicator::{
    io::{Call, Response},
    routing::Routing,
    workflow::{MutableState, activities::activity::Activity},
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::FIRST_NAMESPACE;

pub(super) struct OperatorSettings;

impl Rule for OperatorSettings {
    fn invariant(&self) -> &'static str {
        "operators' settings are enforced"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let record = &context.testbed.settings.routing;
        // A setting may have changed while a write was held.
        if *record == Default::default() || context.past.had(&[Disturbance::ChannelFault]) {
            return Ok(());
        }
        match *observed {
            ClusterEvent::Committed(transaction, before)
                if !context.past.had(&[Disturbance::Partition, Disturbance::NamespaceChange]) =>
            {
                // The testbed has settings only for its first namespace.
                let is_ruled = |run: &MutableState| is_ordinary(run) && run.run.workflow.namespace == FIRST_NAMESPACE;
                let runs = context.written(transaction, before).filter(|(_, run)| is_ruled(run));
                runs.filter(|(_, run)| context.is_active(run.run.workflow.namespace))
                    .try_for_each(|(old, run)| old.map_or(Ok(()), |old| check_rules(context, old, run)))
            }
            ClusterEvent::Replied(exchange) => {
                let (Ok(Response::WorkflowTaskCompleted { activities, .. }), Some(run)) =
                    (exchange.reply, exchange.after)
                else {
                    return Ok(());
                };
                let routing = Routing::new(record.clone());
                let eager = activities
                    .iter()
                    .filter(|_| run.run.workflow.namespace == FIRST_NAMESPACE)
                    .filter_map(|task| run.activities.table.get(&task.scheduled));
                let configs = eager.filter_map(|it| routing.config(TaskQueueType::Activity, it.task_queue()));
                let mut rates = configs.flat_map(|it| [&it.queue_rate_limit, &it.fairness_keys_rate_limit_default]);
                require(
                    rates.all(|it| it.as_ref().is_none_or(|it| it.rate_limit.is_none())),
                    "an activity on a rate-limited queue is not dispatched eagerly",
                )
            }
            _ => Ok(()),
        }
    }
}

fn check_rules(context: Context<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let routing = Routing::new(context.testbed.settings.routing.clone());
    for (scheduled, activity) in run.activities.table.iter() {
        let was = old.activities.table.get(scheduled);
        let has_started = activity.started.is_some() && was.is_none_or(|was| was.started.is_none());
        let is_requested =
            context.past.pending.values().any(|pending| matches!(pending.request.call, Call::PauseActivity(_)));
        let pause = activity.control.pause.as_ref().filter(|_| was.is_none_or(|was| was.control.pause.is_none()));
        let paused_by = pause.filter(|_| !is_requested).map(|it| [&it.rule_id, &it.identity, &it.reason]);
        let has_failed = was.is_some_and(|was| was.started.is_some() && was.control == activity.control)
            && activity.started.is_none()
            && activity.control.pause.is_none();
        if has_started || has_failed || paused_by.is_some() {
            let mut rules = routing.rules(context.testbed.now);
            let first = rules.find(|entry| entry.test.as_ref().is_some_and(|test| holds(test, run, activity)));
            let rule = first.and_then(|entry| entry.rule.as_ref());
            let expected = rule.and_then(|it| Some([&it.spec.as_ref()?.id, &it.created_by_identity, &it.description]));
            same("the rule that has paused it", paused_by, expected)?;
        }
    }
    Ok(())
}

fn holds(test: &Test, run: &MutableState, activity: &Activity) -> bool {
    let ended = activity.last_attempt_complete_time;
    let number = match test.fact() {
        Fact::StartTime => Some(run.start_time().0),
        Fact::ExecutionStatus => Some(run.status() as i64),
        Fact::Attempt => Some(i64::from(activity.attempt - activity.control.attempt_offset)),
        Fact::BackoffSeconds => Some(ended.map_or(0, |end| activity.scheduled_time.since(end).as_secs() as i64)),
        _ => None,
    };
    let text = match test.fact() {
        Fact::WorkflowId => Some(run.run.workflow.workflow.as_str()),
        Fact::WorkflowType => Some(run.execution.start.workflow_type()),
        Fact::ActivityId => Some(&*activity.attributes.activity_id),
        Fact::ActivityType => Some(activity.attributes.activity_type.as_ref().map_or("", |it| &it.name)),
        Fact::ActivityState => Some("Scheduled"),
        Fact::TaskQueue => Some(activity.task_queue()),
        Fact::LastFailure => Some(activity.last_failure.as_ref().map_or("", |it| &it.message)),
        _ => None,
    };
    let order = number.map(|it| it.cmp(&test.number)).or(text.map(|it| it.cmp(&test.text)));
    let is_true = match test.relation() {
        Relation::Equal => order == Some(Ordering::Equal),
        Relation::Less => order == Some(Ordering::Less),
        Relation::Greater => order == Some(Ordering::Greater),
        Relation::StartsWith => text.is_some_and(|it| it.starts_with(&test.text)),
        Relation::Unspecified => order.is_none() && test.relation == 0,
    };
    test.is_negated ^ (is_true && test.all.iter().all(|part| holds(part, run, activity)))
}
