//! Workflow rules pause activities before an attempt starts. The frontend has already parsed their queries into
//! predicates.

use core::cmp::Ordering;

use proto::meridian::routing::v1::{
    Test,
    test::{Fact, Relation},
};

use super::{activity::Activity, control_state::Pause};
use crate::{
    ids::EventId,
    workflow::{MutableState, transaction::draft::Transition},
};

impl Transition<'_> {
    /// Pause an activity that is waiting for its next attempt if a rule matches. Returns whether one does. While a peer
    /// does not support activity pauses, the activity only stays in its queue.
    pub(in crate::workflow) fn apply_rules(&mut self, scheduled: EventId) -> bool {
        let Some(pause) = self.pause_by_rule(scheduled) else { return false };
        self.pause_activity(scheduled, pause);
        true
    }

    fn pause_by_rule(&self, scheduled: EventId) -> Option<Pause> {
        let (state, activity) = (&self.run.state, self.activity(scheduled)?);
        let mut rules = self.routing.rules(self.now);
        let rule =
            rules.find(|entry| entry.test.as_ref().is_some_and(|test| holds(test, state, activity)))?.rule.as_ref()?;
        if state.is_activity() || activity.control.pause.is_some() {
            return None;
        }
        Some(Pause {
            time: self.now,
            identity: rule.created_by_identity.clone(),
            reason: rule.description.clone(),
            rule_id: rule.spec.as_ref()?.id.clone(),
            ..Pause::default()
        })
    }
}

fn holds(test: &Test, state: &MutableState, activity: &Activity) -> bool {
    let is = |order: Ordering| match test.relation() {
        Relation::Equal => order.is_eq(),
        Relation::Less => order.is_lt(),
        Relation::Greater => order.is_gt(),
        Relation::StartsWith | Relation::Unspecified => false,
    };
    let number = |found: i64| is(found.cmp(&test.number));
    let text = |found: &str| match test.relation() {
        Relation::StartsWith => found.starts_with(&test.text),
        _ => is(found.cmp(&test.text)),
    };
    let own = match test.fact() {
        // A fact from a later release also decodes as unspecified, but has a relation.
        Fact::Unspecified => test.relation == 0,
        Fact::WorkflowId => text(state.run.workflow.workflow.as_str()),
        Fact::WorkflowType => text(state.execution.start.workflow_type()),
        Fact::StartTime => number(state.start_time().0),
        Fact::ExecutionStatus => number(i32::from(state.status()).into()),
        Fact::ActivityId => text(&activity.attributes.activity_id),
        Fact::ActivityType => text(activity.attributes.activity_type.as_ref().map_or("", |kind| &kind.name)),
        Fact::ActivityState => text("Scheduled"),
        Fact::TaskQueue => text(activity.task_queue()),
        Fact::Attempt => number(activity.attempt_number().into()),
        Fact::BackoffSeconds => {
            let ended = activity.last_attempt_complete_time.unwrap_or(activity.scheduled_time);
            number(activity.scheduled_time.since(ended).as_secs().cast_signed())
        }
        Fact::LastFailure => text(activity.last_failure.as_ref().map_or("", |failure| &failure.message)),
    };
    (own && test.all.iter().all(|part| holds(part, state, activity))) != test.is_negated
}
