//! Translates filters to SQL. All caller input is bound as parameters, never interpolated.

mod access;
mod field;

use replicator_types::{ids::NamespaceId, time::Timestamp};

pub(crate) use self::access::{Indexes, Purpose, most_selective, selectivity_query};
use crate::{
    table::{Values, visibility},
    visibility::{
        filter::{Attribute, Column, Comparison, Condition, Order, Query, Value},
        index,
        token::After,
    },
};

/// The differences between SQL dialects.
#[derive(Debug)]
pub(crate) struct Dialect {
    /// Whether placeholders are numbered (`$1`) or not (`?`).
    pub(crate) numbered: bool,
    /// A join that keeps the order of its tables.
    pub(crate) join: &'static str,
    /// The expression that formats a run id, which is stored as bytes, as text.
    pub(crate) run_id: &'static str,
    /// How the secondary indexes of `visibility` are used.
    pub(crate) indexes: Indexes,
}

/// A SQL query.
#[derive(Debug)]
pub(crate) struct Statement {
    /// The SQL text.
    pub(crate) text: String,
    /// The bound values.
    pub(crate) values: Values,
}

/// The query's conjuncts, flattened, so that neither parentheses nor conditions added by the server prevent use of the
/// index.
fn conditions(query: &Query) -> Vec<&Condition> {
    fn parts(condition: &Condition) -> Vec<&Condition> {
        match condition {
            Condition::All(all) => all.iter().flat_map(parts).collect(),
            one => vec![one],
        }
    }
    query.condition.iter().flat_map(parts).collect()
}

/// Which memos and search attributes a list reads. Its last column is their size in any case.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Payloads {
    /// Those of a record are null if they have more than [`SMALL_PAYLOAD_BYTES`] together.
    Small,
    All,
}

/// A full page of such records is within the limit of a page.
pub(crate) const SMALL_PAYLOAD_BYTES: usize = crate::visibility::MAX_PAGE_BYTES / crate::visibility::MAX_PAGE_SIZE;

/// The statement of a list, which fetches one run more than a page. The condition at `first` drives it, if there is a
/// choice.
pub(crate) fn list(
    dialect: &'static Dialect,
    namespace: NamespaceId,
    query: &Query,
    page_size: usize,
    after: Option<&After>,
    first: Option<usize>,
    payloads: Payloads,
) -> Result<Statement, String> {
    const SIZE: &str = "length(v.memo) + length(v.search)";
    query.check_for_list()?;
    let column = |name| match (name, payloads) {
        ("memo" | "search", Payloads::Small) => format!("CASE WHEN {SIZE} <= {SMALL_PAYLOAD_BYTES} THEN v.{name} END"),
        _ => format!("v.{name}"),
    };
    let columns = Vec::from_iter(visibility::COLUMNS.split(", ").map(column)).join(", ");
    let mut select = Select::new(dialect, format!("SELECT {columns}, CAST({SIZE} AS BIGINT) "));
    let conditions = conditions(query);
    let driver = first.or_else(|| access::default_driver(dialect, &conditions, Purpose::List));
    if driver.is_some() || !access::scans_times(dialect, query, &conditions, Purpose::List) {
        select.source(namespace, query, conditions, driver, Purpose::List);
        select.page(query, page_size, after);
        return Ok(Statement { text: select.text, values: select.values });
    }
    // SQLite reads a record before it tests an index entry, unless the index covers the query. So a subquery finds the
    // page's keys, and only a run within the times is looked up to see whether it is hidden.
    let (hiding, times): (Vec<_>, Vec<_>) = conditions.into_iter().partition(|it| access::hides_system_runs(it));
    select.text.push_str("FROM (SELECT i.namespace, i.closed, i.started, i.run ");
    select.key_table = "i";
    select.by_status(namespace);
    times.into_iter().for_each(|condition| select.and(condition));
    select.text.push_str(&format!(" AND (SELECT 1 FROM visibility AS v WHERE {SAME_RUN}"));
    hiding.into_iter().for_each(|condition| select.and(condition));
    select.text.push(')');
    select.page(query, page_size, after);
    select.text.push_str(&format!(") AS i CROSS JOIN visibility AS v ON {SAME_RUN}"));
    select.page(query, page_size, None);
    Ok(Statement { text: select.text, values: select.values })
}

/// The statement of a count: rows of `status, count`, which add up to the result. Without grouping, the status is 0.
///
/// No index has the workflow id, which tells workflows from other runs. So all runs are counted, and the others, which
/// have an index of their own, are subtracted.
pub(crate) fn count(
    dialect: &'static Dialect,
    namespace: NamespaceId,
    query: &Query,
    first: Option<usize>,
) -> Result<Statement, String> {
    query.check_for_count()?;
    let (status, grouping) =
        if query.group_by.is_some() { ("v.status", " GROUP BY v.status") } else { ("CAST(0 AS BIGINT)", "") };
    let all = conditions(query);
    let driver = first.or_else(|| access::default_driver(dialect, &all, Purpose::Count)).map(|at| all[at]);
    let subtracts =
        dialect.indexes != Indexes::Absent && query.condition.as_ref().and_then(Condition::workflow_id).is_none();
    let (hiding, conditions): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|condition| subtracts && access::hides_system_runs(condition));
    let mut select = Select::new(dialect, format!("SELECT {status}, count(*) "));
    select.reads_records = query.group_by.is_some() || conditions.len() > 1;
    let driver = conditions.iter().position(|condition| Some(*condition) == driver);
    select.source(namespace, query, conditions.clone(), driver, Purpose::Count);
    select.text.push_str(grouping);
    if !hiding.is_empty() {
        select.text.push_str(&format!(" UNION ALL SELECT {status}, -count(*) "));
        select.key_table = "v";
        select.visibility(namespace, Some(access::OF_SYSTEM));
        select.text.push_str(&format!(" AND {} AND NOT ", access::IS_SYSTEM));
        select.joined(&hiding, " AND ");
        conditions.into_iter().for_each(|condition| select.and(condition));
        select.text.push_str(grouping);
    }
    Ok(Statement { text: select.text, values: select.values })
}

struct Select {
    dialect: &'static Dialect,
    text: String,
    values: Values,
    /// The table that supplies a run's visibility key: `v`, or `i` if the runs come from an index. The other
    /// table is read only for matching runs.
    key_table: &'static str,
    /// Whether the statement needs more of a run than its entry in the attribute index.
    reads_records: bool,
}

impl Select {
    fn new(dialect: &'static Dialect, text: String) -> Self {
        Self { dialect, text, values: Values::default(), key_table: "v", reads_records: true }
    }

    /// Bind a value here.
    fn bind(&mut self, value: impl Into<crate::table::Value>) {
        self.values.add(value);
        match self.dialect.numbered {
            true => self.text.push_str(&format!("${}", self.values.len())),
            false => self.text.push('?'),
        }
    }

    fn bind_id(&mut self, id: &[u8; 16]) {
        self.bind(bytes::Bytes::copy_from_slice(id));
    }

    /// Append the `FROM` and `WHERE` clauses. `driver`: the condition whose index leads to the runs.
    fn source(
        &mut self,
        namespace: NamespaceId,
        query: &Query,
        mut conditions: Vec<&Condition>,
        driver: Option<usize>,
        purpose: Purpose,
    ) {
        let workflow = query.condition.as_ref().and_then(Condition::workflow_id);
        match (workflow, driver.and_then(|at| Some((at, field::keys(conditions[at])?)))) {
            // A workflow has few runs, and the table `name` leads to them.
            (Some(workflow), _) => {
                let join = self.dialect.join;
                self.text.push_str(&format!(
                    "FROM name AS n {join} run AS r ON r.row = n.row {join} visibility AS v \
                     ON v.namespace = n.namespace AND v.closed = r.closed AND v.started = r.started AND v.run = r.id \
                     WHERE length(n.run) > 0 AND n.namespace = "
                ));
                self.bind_id(namespace.as_bytes());
                self.text.push_str(" AND n.workflow = ");
                self.bind(workflow);
            }
            (None, Some((at, (field, keys)))) => {
                conditions.remove(at);
                self.key_table = "i";
                self.indexed(namespace.as_bytes(), field, &keys);
            }
            (None, None) if driver.is_none() && access::scans_times(self.dialect, query, &conditions, purpose) => {
                self.by_status(namespace);
            }
            (None, None) => self.visibility(namespace, access::index_for(query, &conditions, driver, purpose)),
        }
        conditions.into_iter().for_each(|condition| self.and(condition));
    }

    /// Select the records of a namespace, through this index.
    fn visibility(&mut self, namespace: NamespaceId, index: Option<&str>) {
        let table = self.key_table;
        self.text.push_str(&format!("FROM visibility AS {table} "));
        if let Some(index) = index.filter(|_| self.dialect.indexes == Indexes::Named) {
            self.text.push_str(&format!("INDEXED BY {index} "));
        }
        self.text.push_str(&format!("WHERE {table}.namespace = "));
        self.bind_id(namespace.as_bytes());
    }

    /// Append the position, the order and the limit of a page.
    fn page(&mut self, query: &Query, page_size: usize, after: Option<&After>) {
        if let Some(after) = after {
            // The whole condition has an OR, so no database would begin at the position in the index.
            if let Some((order, key)) = access::order_by_start(query).zip(after.keys.first()) {
                self.text.push_str(if order.descending { " AND v.started <= " } else { " AND v.started >= " });
                self.value(key);
            }
            self.text.push_str(" AND ");
            self.after(query, after, 0);
        }
        self.text.push_str(" ORDER BY ");
        for order in &query.order_by {
            self.sort_key(order);
            self.text.push_str(if order.descending { " DESC, " } else { ", " });
        }
        let run = self.key_table;
        self.text.push_str(&format!("{run}.closed DESC, {run}.started DESC, {run}.run DESC LIMIT "));
        self.bind(i64::try_from(page_size).unwrap_or(i64::MAX).saturating_add(1));
    }

    /// Select all of a namespace in the index by status. Each status in use is named, so that the index can be searched
    /// by its next column.
    fn by_status(&mut self, namespace: NamespaceId) {
        self.visibility(namespace, Some(access::BY_STATUS));
        let (table, lowest) = (self.key_table, "SELECT min(status) FROM visibility WHERE namespace = ");
        self.text.push_str(&format!(" AND {table}.status IN (WITH RECURSIVE used (code) AS ({lowest}"));
        self.bind_id(namespace.as_bytes());
        self.text.push_str(&format!(" UNION ALL SELECT ({lowest}"));
        self.bind_id(namespace.as_bytes());
        self.text.push_str(" AND status > code) FROM used WHERE code IS NOT NULL) SELECT code FROM used)");
    }

    /// Append a conjunct. Here null is as good as false, so the close time can be compared as it is in the keys.
    fn and(&mut self, condition: &Condition) {
        self.text.push_str(" AND ");
        let (run, open) = (self.key_table, Timestamp::MAX.0);
        if *condition == Condition::IsNull(Attribute::Column(Column::CloseTime)) {
            self.text.push_str(&format!("{run}.closed = {open}"));
        } else if access::is_range_of(condition, Column::CloseTime) {
            self.text.push_str(&format!("{run}.closed"));
            self.restriction(condition);
            self.text.push_str(&format!(" AND {run}.closed <> {open}"));
        } else if access::is_range_of(condition, Column::StartTime) {
            self.text.push_str(&format!("{run}.started"));
            self.restriction(condition);
        } else {
            self.condition(condition);
        }
    }

    /// Append what follows the attribute in a comparison or range.
    fn restriction(&mut self, condition: &Condition) {
        match condition {
            Condition::Compare(_, comparison, value) => {
                self.text.push_str(match comparison {
                    Comparison::Equal => " = ",
                    Comparison::NotEqual => " <> ",
                    Comparison::Less => " < ",
                    Comparison::LessOrEqual => " <= ",
                    Comparison::Greater => " > ",
                    Comparison::GreaterOrEqual => " >= ",
                });
                self.value(value);
            }
            Condition::Between(_, low, high) => {
                self.text.push_str(" BETWEEN ");
                self.value(low);
                self.text.push_str(" AND ");
                self.value(high);
            }
            _ => unreachable!("only comparisons and ranges have one"),
        }
    }

    fn condition(&mut self, condition: &Condition) {
        if let Some((field, keys)) = field::keys(condition) {
            return self.has(field, &keys);
        }
        match condition {
            Condition::IsNull(Attribute::Field(field)) => self.lacks(field),
            Condition::Compare(attribute @ Attribute::Field(_), Comparison::NotEqual, value) => {
                self.text.push_str("NOT ");
                self.condition(&Condition::Compare(attribute.clone(), Comparison::Equal, value.clone()));
            }
            Condition::All(parts) => self.joined(parts, " AND "),
            Condition::Any(parts) => self.joined(parts, " OR "),
            Condition::Not(part) => {
                self.text.push_str("NOT ");
                self.joined(std::slice::from_ref(part), "");
            }
            Condition::Compare(attribute, ..) | Condition::Between(attribute, ..) => {
                self.attribute(attribute);
                self.restriction(condition);
            }
            Condition::In(attribute, values) => {
                self.attribute(attribute);
                self.text.push_str(" IN (");
                for (at, value) in values.iter().enumerate() {
                    self.text.push_str(if at > 0 { "," } else { "" });
                    self.value(value);
                }
                self.text.push(')');
            }
            Condition::StartsWith(attribute, prefix) => {
                self.text.push_str("substr(");
                self.attribute(attribute);
                self.text.push_str(", 1, length(");
                self.bind(prefix.as_str());
                self.text.push_str(")) = ");
                self.bind(prefix.as_str());
            }
            Condition::IsNull(attribute) => {
                self.attribute(attribute);
                self.text.push_str(" IS NULL");
            }
        }
    }

    fn joined(&mut self, parts: &[impl std::borrow::Borrow<Condition>], by: &str) {
        self.text.push('(');
        for (at, part) in parts.iter().enumerate() {
            if at > 0 {
                self.text.push_str(by);
            }
            self.condition(part.borrow());
        }
        self.text.push(')');
    }

    fn attribute(&mut self, attribute: &Attribute) {
        match attribute {
            Attribute::Column(column) => self.text.push_str(self.column(*column)),
            Attribute::Field(_) => unreachable!("conditions on fields are about their keys"),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Number(number) => self.bind(*number),
            Value::Text(text) => self.bind(text.as_str()),
        }
    }

    /// Append the condition that selects the runs after `after` in the query's order.
    fn after(&mut self, query: &Query, after: &After, at: usize) {
        let (Some(order), Some(key)) = (query.order_by.get(at), after.keys.get(at)) else {
            let run = self.key_table;
            self.text.push_str(&format!("({run}.closed, {run}.started, {run}.run) < ("));
            self.bind(after.closed);
            self.text.push_str(", ");
            self.bind(after.started);
            self.text.push_str(", ");
            self.bind_id(after.run.as_bytes());
            self.text.push(')');
            return;
        };
        self.text.push('(');
        self.sort_key(order);
        self.text.push_str(if order.descending { " < " } else { " > " });
        self.sorted(order, key);
        self.text.push_str(" OR (");
        self.sort_key(order);
        self.text.push_str(" = ");
        self.sorted(order, key);
        self.text.push_str(" AND ");
        self.after(query, after, at + 1);
        self.text.push_str("))");
    }

    /// The SQL expression of an attribute.
    fn column(&self, column: Column) -> &'static str {
        match column {
            Column::WorkflowId => "v.workflow",
            Column::RunId => self.dialect.run_id,
            Column::WorkflowType => "v.type",
            Column::StartTime => "v.started",
            Column::ExecutionTime => "v.execution",
            Column::CloseTime => CLOSE_TIME,
            Column::ExecutionStatus => "v.status",
            Column::TaskQueue => "v.queue",
            Column::HistoryLength => "v.length",
            Column::ExecutionDuration => DURATION,
            Column::StateTransitionCount => "v.transitions",
            Column::HistorySizeBytes => "v.size",
            Column::ParentWorkflowId => "v.parent_workflow",
            Column::ParentRunId => "v.parent_run",
            Column::RootWorkflowId => "v.root_workflow",
            Column::RootRunId => "v.root_run",
        }
    }

    /// Append a run's sort key, equivalent to [`crate::visibility::filter::Order::key`].
    fn sort_key(&mut self, order: &Order) {
        let attribute = &order.attribute;
        match attribute {
            // These are never null, and an index has their order.
            Attribute::Column(Column::CloseTime) => self.text.push_str("v.closed"),
            Attribute::Column(Column::StartTime) => self.text.push_str("v.started"),
            Attribute::Column(column) => {
                let lowest = if attribute.is_text() { "''" } else { "-9223372036854775807 - 1" };
                let key = format!("coalesce({}, {lowest})", self.column(*column));
                self.text.push_str(&key);
            }
            Attribute::Field(field) => self.sorted_by(field, &attribute.lowest()),
        }
    }

    /// Bind a value that is compared with a sort key.
    fn sorted(&mut self, order: &Order, value: &Value) {
        match &order.attribute {
            Attribute::Column(_) => self.value(value),
            Attribute::Field(field) => self.bind(index::key(field.kind, value)),
        }
    }
}

const SAME_RUN: &str = "v.namespace = i.namespace AND v.closed = i.closed AND v.started = i.started AND v.run = i.run";
/// Open runs are stored with the maximum close time.
const CLOSE_TIME: &str = "nullif(v.closed, 9223372036854775807)";
const DURATION: &str = "(nullif(v.closed, 9223372036854775807) - v.execution)";
const _: () = assert!(Timestamp::MAX.0 == 9_223_372_036_854_775_807);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use replicator_types::{ids::RunId, search::Names};
    use sqlx::{
        AssertSqlSafe, ConnectOptions as _, Executor as _, Row as _, SqliteConnection,
        sqlite::{SqliteConnectOptions, SqliteRow},
    };

    use super::*;
    use crate::{
        sqlite,
        visibility::filter::{only_workflows, parse},
    };

    const NAMESPACE: NamespaceId = NamespaceId(uuid::Uuid::from_bytes([1; 16]));

    async fn database() -> SqliteConnection {
        let mut connection = SqliteConnectOptions::new().in_memory(true).connect().await.expect("opens");
        for step in sqlite::schema::MIGRATIONS {
            connection.execute(step).await.expect("prepared");
        }
        connection
    }

    async fn rows(connection: &mut SqliteConnection, Statement { text, values }: Statement) -> Vec<SqliteRow> {
        let values = sqlite::value::arguments(values.into_iter());
        sqlx::query_with(AssertSqlSafe(text), values).fetch_all(connection).await.expect("rows")
    }

    fn on_workflows(query: &str) -> Query {
        let registered: BTreeMap<_, _> = [("Keyword01", "Colour"), ("Int01", "Size")]
            .map(|(field, name)| (field.to_owned(), name.to_owned()))
            .into();
        only_workflows(parse(query, Names::new(&registered)).expect("a query"))
    }

    /// SQLite's plan for the statement that is built from a query on workflows.
    async fn plan(query: &str, build: impl Fn(NamespaceId, &Query) -> Statement) -> String {
        let Statement { text, values } = build(NAMESPACE, &on_workflows(query));
        let plan = rows(&mut database().await, Statement { text: format!("EXPLAIN QUERY PLAN {text}"), values }).await;
        Vec::from_iter(plan.iter().map(|row| row.get::<String, _>(3))).join("\n")
    }

    fn first_page(namespace: NamespaceId, query: &Query) -> Statement {
        list(&sqlite::DIALECT, namespace, query, 10, None, None, Payloads::Small).expect("a list")
    }

    /// A page of runs with a given value is one index range, already sorted.
    #[tokio::test]
    async fn lists_by_an_attribute_read_the_runs_that_have_it() {
        for (query, is_in_order) in [
            ("Colour = 'red' AND Size = 5", true),
            ("ExecutionStatus = 'Running' AND Size > 5 AND Colour = 'red'", true),
            ("Size > 5 AND (ExecutionStatus = 'Running' AND Colour = 'red')", true),
            ("Size > 5 AND Colour != 'red'", false),
        ] {
            let plan = plan(query, first_page).await;
            assert!(
                plan.contains("USING COVERING INDEX attribute_by_value (namespace=? AND name=? AND value"),
                "{plan}"
            );
            assert!(!plan.contains("SCAN v") && plan.contains("SEARCH v USING PRIMARY KEY"), "{plan}");
            assert_eq!(!plan.contains("TEMP B-TREE FOR ORDER BY"), is_in_order, "{plan}");
        }
    }

    #[tokio::test]
    async fn lists_by_status_type_or_time_read_one_range_in_order() {
        for (query, range) in [
            ("ExecutionStatus = 'Failed'", "visibility_by_status (namespace=? AND status=?)"),
            ("WorkflowType = 'order'", "visibility_by_type (namespace=? AND type=?)"),
            ("CloseTime < '2026-01-01T00:00:00Z'", "PRIMARY KEY (namespace=? AND closed<?)"),
            ("StartTime > '2026-01-01T00:00:00Z'", "PRIMARY KEY (namespace=?)"),
            ("CloseTime IS NULL", "PRIMARY KEY (namespace=? AND closed=?)"),
        ] {
            let plan = plan(query, first_page).await;
            assert!(plan.ends_with(range), "{query}: {plan}");
        }
    }

    #[tokio::test]
    async fn a_list_of_early_runs_passes_over_later_ones_in_an_index() {
        let plan = plan("StartTime < '2026-01-01T00:00:00Z'", first_page).await;
        assert!(
            plan.contains("SEARCH i USING COVERING INDEX visibility_by_status (namespace=? AND status=?)"),
            "{plan}"
        );
        let lookup = "SEARCH v USING PRIMARY KEY (namespace=? AND closed=? AND started=? AND run=?)";
        assert_eq!(plan.matches(lookup).count(), 2, "{plan}");
        assert_eq!(plan.matches("SEARCH visibility USING COVERING INDEX visibility_by_status").count(), 2, "{plan}");
    }

    #[tokio::test]
    async fn pages_of_early_runs_merge_all_statuses_in_list_order() {
        let mut connection = database().await;
        let insert = "WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 99) \
            INSERT INTO visibility (namespace, closed, started, run, workflow, type, queue, status, execution, memo, search) \
            SELECT x'01010101010101010101010101010101', 100 + i * 37 % 100, i, zeroblob(16), \
            iif(i = 7, 'temporal-sys-scheduler:s', 'w'), 't', 'q', i % 4 * 30, i, x'', x'' FROM n";
        connection.execute(insert).await.expect("inserted");
        let (query, mut after, mut found) = (on_workflows("StartTime < 50"), None, Vec::new());
        for _ in 0..6 {
            let statement =
                list(&sqlite::DIALECT, NAMESPACE, &query, 10, after.as_ref(), None, Payloads::All).expect("a list");
            for row in rows(&mut connection, statement).await {
                let (closed, started) = (row.get("closed"), row.get("started"));
                found.push(started);
                after = Some(After { closed, started, run: RunId::from_bytes([0; 16]), keys: Vec::new() });
            }
        }
        let mut expected = Vec::from_iter((0..50_i64).filter(|started| *started != 7));
        expected.sort_by_key(|started| -(started * 37 % 100));
        assert_eq!(found, expected);
    }

    #[tokio::test]
    async fn counts_by_one_thing_read_the_records_of_no_workflow() {
        for query in [
            "GROUP BY ExecutionStatus",
            "ExecutionStatus = 'Completed'",
            "WorkflowType = 'order' GROUP BY ExecutionStatus",
            "StartTime > '2026-01-01T00:00:00Z' AND StartTime < '2026-01-02T00:00:00Z'",
            "CloseTime < '2026-01-01T00:00:00Z'",
            "Colour = 'red'",
        ] {
            let plan = plan(query, |namespace, query| count(&sqlite::DIALECT, namespace, query, None).unwrap()).await;
            let (all, subtracted) = plan.split_once("UNION ALL").expect("two parts");
            assert!(all.contains("COVERING INDEX") && !all.contains("PRIMARY KEY"), "{query}: {plan}");
            assert!(subtracted.contains("visibility_of_system"), "{query}: {plan}");
        }
    }
}
