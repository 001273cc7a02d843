//! The workflow rule of the worlds that have one: it blocks every attempt of the first workflow, and every retry of the
//! next ones.

use std::time::Duration;

use proto::{
    meridian::routing::v1::{
        Record, Rule, Test,
        test::{Fact, Relation},
    },
    temporal::api::rules::v1::{WorkflowRule, WorkflowRuleSpec},
};
use replicator::time::Timestamp;

use crate::plan::{BEGIN, workflow_name};

/// The affected workflows, each with the number of attempts that it may make.
fn allowed() -> impl Iterator<Item = (String, i64)> {
    (1..10).map(|number| (workflow_name(number), i64::from(1 < number)))
}

fn end() -> Timestamp {
    BEGIN + Duration::from_secs(30)
}

/// Whether the rule forbids an attempt to start.
pub(crate) fn forbids(workflow: &str, attempt: i32, time: Timestamp) -> bool {
    time < end() && allowed().any(|(name, max_attempts)| name == workflow && max_attempts < attempt.into())
}

/// The same rule as a routing record, for shards.
pub(crate) fn record() -> Record {
    let is = |fact: Fact, relation: Relation| Test { fact: fact.into(), relation: relation.into(), ..Test::default() };
    let not_all = |all| Test { is_negated: true, all, ..Test::default() };
    let passes = allowed().map(|(text, number)| {
        not_all(vec![
            Test { text, ..is(Fact::WorkflowId, Relation::Equal) },
            Test { number, ..is(Fact::Attempt, Relation::Greater) },
        ])
    });
    let spec = Some(WorkflowRuleSpec { id: "hold".into(), expiration_time: Some(end().into()), ..Default::default() });
    let rule = Some(WorkflowRule { spec, ..Default::default() });
    let entry = Rule { rule, test: Some(not_all(passes.collect())), ..Rule::default() };
    Record { rules: [("hold".into(), entry)].into(), ..Record::default() }
}
