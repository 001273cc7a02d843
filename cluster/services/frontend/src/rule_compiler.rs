//! Compiles the query and the predicate of a workflow rule to the test that shards evaluate.

use std::collections::BTreeMap;

use proto::meridian::routing::v1::{
    Test,
    test::{Fact, Relation},
};
use replicator::search::Names;
use store::visibility::filter::{self, Attribute, Comparison, Condition, Query, Value};

use crate::errors::Error;

/// Attribute names, each with its fact and, if workflow visibility has no such attribute, a field to parse it as.
type AttributeTable = &'static [(&'static str, Fact, Option<&'static str>)];

const WORKFLOW_ATTRIBUTES: AttributeTable = &[
    ("WorkflowId", Fact::WorkflowId, None),
    ("WorkflowType", Fact::WorkflowType, None),
    ("StartTime", Fact::StartTime, None),
    ("ExecutionStatus", Fact::ExecutionStatus, None),
];

/// Temporal's server and its documentation differ in two names. Both variants are accepted.
const ACTIVITY_ATTRIBUTES: AttributeTable = &[
    ("TaskQueue", Fact::TaskQueue, None),
    ("ActivityId", Fact::ActivityId, Some("Keyword01")),
    ("ActivityType", Fact::ActivityType, Some("Keyword02")),
    ("ActivityState", Fact::ActivityState, Some("Keyword03")),
    ("ActivityStatus", Fact::ActivityState, Some("Keyword04")),
    ("LastFailure", Fact::LastFailure, Some("Keyword05")),
    ("Attempts", Fact::Attempt, Some("Int01")),
    ("ActivityAttempt", Fact::Attempt, Some("Int02")),
    ("BackoffInterval", Fact::BackoffSeconds, Some("Int03")),
];

pub(crate) fn compile(query: &str, predicate: &str) -> Result<Test, Error> {
    let part = |field, text, known| read(text, known).map_err(|problem| Error::invalid(format!("{field}: {problem}")));
    Ok(all(vec![
        part("spec.visibility_query", query, WORKFLOW_ATTRIBUTES)?,
        part("spec.activity_start.predicate", predicate, ACTIVITY_ATTRIBUTES)?,
    ]))
}

fn read(text: &str, known: AttributeTable) -> Result<Test, String> {
    let fields: BTreeMap<_, _> =
        known.iter().filter_map(|&(name, _, field)| Some((field?.into(), name.into()))).collect();
    match filter::parse(text, Names::new(&fields))? {
        Query { condition, group_by: None, order_by } if order_by.is_empty() => {
            condition.map_or(Ok(Test::default()), |condition| translate(condition, known, 0))
        }
        _ => Err("a rule cannot group or order".into()),
    }
}

fn translate(condition: Condition, known: AttributeTable, depth: usize) -> Result<Test, String> {
    if MAX_DEPTH < depth {
        return Err(format!("conditions are nested more than {MAX_DEPTH} levels deep"));
    }
    let each =
        |parts: Vec<_>| parts.into_iter().map(|part| translate(part, known, depth + 1)).collect::<Result<_, _>>();
    let is = |attribute: &Attribute, relation: Relation, value| {
        let found = known.iter().find(|(name, ..)| *name == attribute.name());
        let (_, fact, _) = found.ok_or_else(|| format!("the attribute {} is not supported", attribute.name()))?;
        let test = Test { fact: (*fact).into(), relation: relation.into(), ..Test::default() };
        Ok::<_, String>(match value {
            Value::Text(text) => Test { text, ..test },
            Value::Number(number) => Test { number, ..test },
        })
    };
    Ok(match condition {
        Condition::All(parts) => all(each(parts)?),
        Condition::Any(parts) => any(each(parts)?),
        Condition::Not(part) => not(translate(*part, known, depth)?),
        Condition::Compare(of, Comparison::Equal, value) => is(&of, Relation::Equal, value)?,
        Condition::Compare(of, Comparison::NotEqual, value) => not(is(&of, Relation::Equal, value)?),
        Condition::Compare(of, Comparison::Less, value) => is(&of, Relation::Less, value)?,
        Condition::Compare(of, Comparison::GreaterOrEqual, value) => not(is(&of, Relation::Less, value)?),
        Condition::Compare(of, Comparison::Greater, value) => is(&of, Relation::Greater, value)?,
        Condition::Compare(of, Comparison::LessOrEqual, value) => not(is(&of, Relation::Greater, value)?),
        Condition::Between(of, low, high) => {
            not(any(vec![is(&of, Relation::Less, low)?, is(&of, Relation::Greater, high)?]))
        }
        Condition::In(of, values) => {
            any(values.into_iter().map(|value| is(&of, Relation::Equal, value)).collect::<Result<_, _>>()?)
        }
        Condition::StartsWith(of, text) => is(&of, Relation::StartsWith, Value::Text(text))?,
        Condition::IsNull(of) => return Err(format!("{} is never null in a rule", of.name())),
    })
}

fn all(all: Vec<Test>) -> Test {
    Test { all, ..Test::default() }
}

fn any(parts: Vec<Test>) -> Test {
    not(all(parts.into_iter().map(not).collect()))
}

fn not(test: Test) -> Test {
    Test { is_negated: !test.is_negated, ..test }
}

/// Maximum nesting depth. Messages that are nested much deeper cannot be decoded.
const MAX_DEPTH: usize = 20;
