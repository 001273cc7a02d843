//! Schedules, batch jobs, standalone activities and standalone Nexus operations are stored as runs. Workflow lists
//! exclude them, and their own lists contain nothing else.

use proto::temporal::api::enums::v1::WorkflowExecutionStatus;
use replicator_types::{activity, batch, nexus, schedule, search::Names};

use super::{
    Attribute, Column, Comparison, Condition, Query, Value,
    lexer::TokenKind,
    parser::{parse_tokens, tokenize},
};

/// Parse a query on the schedules of a namespace that has these search attributes. It may filter on schedule ids and on
/// search attributes.
///
/// # Errors
///
/// A message that names the offending token or attribute.
pub fn parse_schedules(query: &str, names: Names<'_>) -> Result<Query, String> {
    let mut tokens = tokenize(query)?;
    for token in &mut tokens {
        let (TokenKind::Word(name) | TokenKind::Quoted(name)) = &mut token.kind else { continue };
        if name == "ScheduleId" {
            *name = Column::WorkflowId.name().into();
        } else if Column::ALL.iter().any(|column| column.name() == name) {
            return Err(format!("invalid query filter for schedules: cannot filter on \"{name}\""));
        }
    }
    let mut query = parse_tokens(tokens, names)?;
    if let Some(condition) = &mut query.condition {
        rewrite_ids(condition, schedule::workflow_id);
        rewrite_divisions(condition);
    }
    let open = [has_id_prefix(schedule::PREFIX), is_running()];
    query.condition = Some(Condition::All(query.condition.into_iter().chain(open).collect()));
    Ok(query)
}

/// Parse a query on the standalone activities of a namespace that has these search attributes.
///
/// # Errors
///
/// A message that names the offending token or attribute.
pub fn parse_activities(query: &str, names: Names<'_>) -> Result<Query, String> {
    let columns = [
        ("ActivityId", Column::WorkflowId),
        ("ActivityType", Column::WorkflowType),
        ("ScheduleTime", Column::StartTime),
    ];
    parse_standalone(query, names, &columns, activity::workflow_id)
}

/// Parse a query on the standalone Nexus operations of a namespace.
///
/// # Errors
///
/// A message that names the offending token or attribute.
pub fn parse_operations(query: &str, names: Names<'_>) -> Result<Query, String> {
    let columns = [
        ("OperationId", Column::WorkflowId),
        ("Endpoint", Column::RootWorkflowId),
        ("Service", Column::TaskQueue),
        ("Operation", Column::WorkflowType),
        ("ScheduleTime", Column::StartTime),
    ];
    parse_standalone(query, names, &columns, nexus::workflow_id)
}

/// Parse a query on runs whose columns have other names, and whose workflow ids are built by `run`.
fn parse_standalone(
    query: &str,
    names: Names<'_>,
    columns: &[(&str, Column)],
    run: fn(&str) -> String,
) -> Result<Query, String> {
    let mut tokens = tokenize(query)?;
    for token in &mut tokens {
        let (TokenKind::Word(name) | TokenKind::Quoted(name)) = &mut token.kind else { continue };
        if let Some((_, column)) = columns.iter().find(|(known, _)| known == name) {
            *name = column.name().into();
        }
    }
    let mut query = parse_tokens(tokens, names)?;
    if let Some(condition) = &mut query.condition {
        rewrite_ids(condition, run);
    }
    query.condition = Some(Condition::All(query.condition.into_iter().chain([has_id_prefix(&run(""))]).collect()));
    Ok(query)
}

/// All batch jobs, or those that are open.
#[must_use]
pub fn batches(only_open: bool) -> Query {
    let open = only_open.then(is_running);
    Query {
        condition: Some(Condition::All([has_id_prefix(batch::PREFIX)].into_iter().chain(open).collect())),
        ..Query::default()
    }
}

/// Restrict a query to ordinary workflows, unless it specifies a workflow id. A query that filters on the namespace
/// division also finds schedules and batch jobs.
#[must_use]
pub fn only_workflows(mut query: Query) -> Query {
    let asks_for_division = query.condition.as_mut().is_some_and(rewrite_divisions);
    if query.condition.as_ref().is_some_and(|condition| condition.workflow_id().is_some()) {
        return query;
    }
    let divided = DIVISIONS.iter().map(|(prefix, _)| *prefix).filter(|_| !asks_for_division);
    let runs = divided.chain([activity::PREFIX, nexus::PREFIX]).map(lacks_id_prefix);
    Query { condition: Some(Condition::All(query.condition.into_iter().chain(runs).collect())), ..query }
}

fn has_id_prefix(prefix: &str) -> Condition {
    Condition::StartsWith(Attribute::Column(Column::WorkflowId), prefix.into())
}

fn is_running() -> Condition {
    let running = Value::Number(i32::from(WorkflowExecutionStatus::Running).into());
    Condition::Compare(Attribute::Column(Column::ExecutionStatus), Comparison::Equal, running)
}

fn lacks_id_prefix(prefix: &str) -> Condition {
    Condition::Not(Box::new(has_id_prefix(prefix)))
}

/// Rewrite conditions on `TemporalNamespaceDivision` as conditions on the workflow id, from which it is derived: no
/// record stores it. Returns whether there were any.
fn rewrite_divisions(condition: &mut Condition) -> bool {
    let attribute = match condition {
        Condition::All(parts) | Condition::Any(parts) => {
            return parts.iter_mut().map(rewrite_divisions).filter(|found| *found).count() > 0;
        }
        Condition::Not(part) => return rewrite_divisions(part),
        Condition::Compare(attribute, ..)
        | Condition::Between(attribute, ..)
        | Condition::In(attribute, _)
        | Condition::StartsWith(attribute, _)
        | Condition::IsNull(attribute) => attribute,
    };
    if attribute.name() != "TemporalNamespaceDivision" {
        return false;
    }
    let matching = DIVISIONS.iter().filter(|(_, name)| condition.holds_for(&|_| vec![Value::Text((*name).into())]));
    let mut any: Vec<_> = matching.map(|(prefix, _)| has_id_prefix(prefix)).collect();
    // For all other runs, the attribute is null.
    any.push(Condition::All(
        DIVISIONS.iter().map(|(prefix, _)| lacks_id_prefix(prefix)).chain([condition.clone()]).collect(),
    ));
    *condition = Condition::Any(any);
    true
}

/// The workflow id prefix and the name of each division.
const DIVISIONS: [(&str, &str); 3] = [
    (schedule::PREFIX, "TemporalScheduler"),
    (batch::PREFIX, "TemporalBatcher"),
    // Only a migration brings these.
    ("temporal-sys-worker-deployment", "TemporalWorkerDeployment"),
];

/// Rewrite schedule or activity ids in a condition as the workflow ids of their runs.
fn rewrite_ids(condition: &mut Condition, run: fn(&str) -> String) {
    let is_id = |attribute: &Attribute| *attribute == Attribute::Column(Column::WorkflowId);
    let name = |value: &mut Value| {
        if let Value::Text(id) = value {
            *id = run(id);
        }
    };
    match condition {
        Condition::All(parts) | Condition::Any(parts) => parts.iter_mut().for_each(|part| rewrite_ids(part, run)),
        Condition::Not(part) => rewrite_ids(part, run),
        Condition::Compare(attribute, _, value) if is_id(attribute) => name(value),
        Condition::Between(attribute, low, high) if is_id(attribute) => {
            name(low);
            name(high);
        }
        Condition::In(attribute, values) if is_id(attribute) => values.iter_mut().for_each(name),
        Condition::StartsWith(attribute, prefix) if is_id(attribute) => *prefix = run(prefix),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn schedules_are_found_by_their_ids() {
        let registered = BTreeMap::new();
        let names = Names::new(&registered);
        let id = |query: &str| {
            let query = parse_schedules(query, names)?;
            Ok(query.condition.and_then(|condition| condition.workflow_id().map(str::to_owned)))
        };
        assert_eq!(id("ScheduleId = 'a'"), Ok(Some("temporal-sys-scheduler:a".into())));
        assert_eq!(id("TemporalSchedulePaused = true"), Ok(None));
        let refused = "invalid query filter for schedules: cannot filter on \"WorkflowId\"";
        assert_eq!(id("WorkflowId = 'a'"), Err::<Option<String>, String>(refused.into()));
    }

    #[test]
    fn lists_of_runs_leave_them_out() {
        let registered = BTreeMap::new();
        let of = |query: &str| {
            let query = super::super::parse(query, Names::new(&registered)).unwrap();
            only_workflows(query.clone()) != query
        };
        assert!(of("") && of("WorkflowType = 'a'"));
        assert!(!of("WorkflowId = 'a'"));
    }

    #[test]
    fn divisions_follow_from_ids() {
        let registered = BTreeMap::new();
        let found = |query: &str| {
            let query = query.replace("Division", "TemporalNamespaceDivision");
            let condition = only_workflows(super::super::parse(&query, Names::new(&registered)).unwrap()).condition;
            ["order", schedule::PREFIX, batch::PREFIX, activity::PREFIX].map(|id| {
                let has_id = |attribute: &Attribute| attribute.name() == "WorkflowId";
                condition.as_ref().unwrap().holds_for(&|it| Vec::from_iter(has_id(it).then(|| Value::Text(id.into()))))
            })
        };
        assert_eq!(found("Division = 'TemporalScheduler'"), [false, true, false, false]);
        assert_eq!(found("NOT Division = 'TemporalScheduler'"), [false, false, true, false]);
        assert_eq!(found("Division IS NULL"), [true, false, false, false]);
        assert_eq!(found("Division IS NOT NULL"), [false, true, true, false]);
    }
}
