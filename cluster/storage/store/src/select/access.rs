//! Chooses the index from which a list or count starts.
//!
//! A condition on a search attribute, the status, the type or the start time can drive a query. Where the choice is not
//! obvious, the store first counts the matches of each, up to a limit.

use replicator_types::ids::NamespaceId;

use super::{Dialect, Select, Statement, conditions, field};
use crate::visibility::filter::{Attribute, Column, Comparison, Condition, Order, Query};

/// What a query is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Purpose {
    /// A page, in list order.
    List,
    /// The number of all matches.
    Count,
}

/// The secondary indexes of `visibility` in a database.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Indexes {
    /// There are none.
    Absent,
    /// The database chooses among them by its statistics.
    Planned,
    /// The database has no statistics, so a statement names its index.
    Named,
}

/// A statement that counts the matches of the conditions that could drive a query, if there is a choice. Each row is a
/// condition's index and its number of matching runs, for [`most_selective`].
pub(crate) fn selectivity_query(
    dialect: &'static Dialect,
    namespace: NamespaceId,
    query: &Query,
    purpose: Purpose,
) -> Option<Statement> {
    let conditions = conditions(query);
    let (fields, columns) = (field::candidates(&conditions), column_candidates(dialect, &conditions));
    let is_obvious = match columns[..] {
        [] => fields.len() < 2,
        _ => sole_column(dialect, &conditions, purpose).is_some(),
    };
    if is_obvious || query.condition.as_ref().and_then(Condition::workflow_id).is_some() {
        return None;
    }
    let limit = if columns.is_empty() { MAX_PAGE_MATCHES } else { MAX_SELECTIVE_MATCHES };
    let mut select = Select::new(dialect, String::new());
    for at in fields.into_iter().chain(columns) {
        select.text.push_str(if select.text.is_empty() { "" } else { " UNION ALL " });
        select.text.push_str(&format!("SELECT CAST({at} AS BIGINT), count(*) FROM (SELECT 1 AS one "));
        match field::keys(conditions[at]) {
            Some((field, keys)) => select.attribute_matches(namespace.as_bytes(), field, &keys),
            None => {
                let index = index_of(conditions[at]);
                select.visibility(namespace, index);
                conditions.iter().filter(|other| index_of(other) == index).for_each(|other| select.and(other));
            }
        }
        select.text.push_str(&format!(" LIMIT {limit}) AS some{at}"));
    }
    Some(Statement { text: select.text, values: select.values })
}

/// The index of the condition that the fewest runs match, unless even these are many.
pub(crate) fn most_selective(counts: &[(i32, i64)]) -> Option<usize> {
    let (at, _) = counts.iter().filter(|(_, runs)| *runs < MAX_SELECTIVE_MATCHES).min_by_key(|(_, runs)| *runs)?;
    usize::try_from(*at).ok()
}

/// The condition that drives a query if none is known to be selective.
pub(super) fn default_driver(dialect: &Dialect, conditions: &[&Condition], purpose: Purpose) -> Option<usize> {
    field::candidates(conditions).first().copied().or_else(|| sole_column(dialect, conditions, purpose))
}

/// The index of `visibility` that a statement reads. `None`: any that has all the columns which the statement needs.
pub(super) fn index_for(
    query: &Query,
    conditions: &[&Condition],
    driver: Option<usize>,
    purpose: Purpose,
) -> Option<&'static str> {
    let is_covered = |condition: &&Condition| index_of(condition).is_some_and(|index| index != BY_START);
    match driver {
        Some(at) => index_of(conditions[at]),
        None if purpose == Purpose::Count && conditions.iter().all(is_covered) => None,
        None if purpose == Purpose::List && order_by_start(query).is_some() => Some(BY_START),
        None => Some(PRIMARY_KEY),
    }
}

/// The first order of a query, if it is by start time.
pub(super) fn order_by_start(query: &Query) -> Option<&Order> {
    query.order_by.first().filter(|order| order.attribute == Attribute::Column(Column::StartTime))
}

/// Whether a statement without a driver passes over many runs only to compare their times. It then reads [`BY_STATUS`],
/// one range for each status: the entries have both times, and are a fraction of a record.
pub(super) fn scans_times(dialect: &Dialect, query: &Query, conditions: &[&Condition], purpose: Purpose) -> bool {
    let is_of_close = |condition: &&Condition| is_range_of(condition, Column::CloseTime);
    let is_of_start = |condition: &&Condition| is_range_of(condition, Column::StartTime);
    let has_end =
        |it: &&Condition| !matches!(it, Condition::Compare(_, Comparison::Greater | Comparison::GreaterOrEqual, _));
    let is_long = match purpose {
        Purpose::Count => conditions.iter().any(is_of_close),
        // Runs that closed later come first.
        Purpose::List => query.order_by.is_empty() && conditions.iter().any(|it| is_of_start(it) && has_end(it)),
    };
    is_long
        && dialect.indexes == Indexes::Named
        && conditions.iter().all(|it| is_of_close(it) || is_of_start(it) || hides_system_runs(it))
}

/// A condition whose index answers the whole query, in the order that it needs.
fn sole_column(dialect: &Dialect, conditions: &[&Condition], purpose: Purpose) -> Option<usize> {
    let [at] = column_candidates(dialect, conditions)[..] else { return None };
    let index = index_of(conditions[at]);
    let is_sole = conditions.iter().all(|other| hides_system_runs(other) || index_of(other) == index);
    (is_sole && (purpose == Purpose::Count || index != Some(BY_START))).then_some(at)
}

/// For each index of `visibility`, the first condition that can use it.
fn column_candidates(dialect: &Dialect, conditions: &[&Condition]) -> Vec<usize> {
    let first = |index| conditions.iter().position(|condition| index_of(condition) == Some(index));
    [BY_TYPE, BY_STATUS, BY_START]
        .into_iter()
        .filter(|_| dialect.indexes != Indexes::Absent)
        .filter_map(first)
        .collect()
}

/// The index of `visibility` in which the matches of a condition are one range, or one for each value.
pub(super) fn index_of(condition: &Condition) -> Option<&'static str> {
    match condition {
        Condition::Compare(Attribute::Column(column), Comparison::Equal, _)
        | Condition::In(Attribute::Column(column), _)
            if *column != Column::StartTime =>
        {
            match column {
                Column::ExecutionStatus => Some(BY_STATUS),
                Column::WorkflowType => Some(BY_TYPE),
                _ => None,
            }
        }
        _ => is_range_of(condition, Column::StartTime).then_some(BY_START),
    }
}

/// Whether a condition restricts a column to one range.
pub(super) fn is_range_of(condition: &Condition, column: Column) -> bool {
    match condition {
        Condition::Compare(_, Comparison::NotEqual, _) => false,
        Condition::Compare(attribute, ..) | Condition::Between(attribute, ..) => {
            *attribute == Attribute::Column(column)
        }
        _ => false,
    }
}

/// Whether a condition excludes only runs that are in the index [`OF_SYSTEM`].
pub(super) fn hides_system_runs(condition: &Condition) -> bool {
    matches!(condition, Condition::Not(hidden) if matches!(&**hidden,
        Condition::StartsWith(Attribute::Column(Column::WorkflowId), prefix) if prefix.starts_with("temporal-sys-")))
}

/// As SQLite names it.
const PRIMARY_KEY: &str = "sqlite_autoindex_visibility_1";
pub(super) const BY_STATUS: &str = "visibility_by_status";
const BY_TYPE: &str = "visibility_by_type";
const BY_START: &str = "visibility_by_start";
/// The partial index of schedules, batch jobs and other runs that are not workflows.
pub(super) const OF_SYSTEM: &str = "visibility_of_system";
/// Its predicate. A database uses the index only for a statement that repeats it.
pub(super) const IS_SYSTEM: &str = "v.workflow >= 'temporal-sys-' AND v.workflow < 'temporal-sys.'";

/// The maximum page size. Among search attributes, one with so many matches is as good as any.
const MAX_PAGE_MATCHES: i64 = 1000;
/// Looking up more runs than this through an index may take longer than scanning the table in list order.
const MAX_SELECTIVE_MATCHES: i64 = 20_000;
