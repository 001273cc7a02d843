//! Scans all runs of a namespace, ordered by workflow id and run id, and all branches of a tree.

use bytes::Bytes;
use replicator_types::ids::{BranchId, NamespaceId, RecordVersion, RunId, WorkflowId, WorkflowKey};

use super::read::{self, Readers};
use crate::{
    ScannedRun, Unavailable,
    table::{self, bytes, column, id_bytes},
};

/// An entry may belong to a tree whose run is gone. A workflow's current-run pointer is the entry with an empty run id.
const RUNS: &str = "SELECT n.workflow, n.run, r.record, r.state, ifnull(c.row = n.row, 0) \
    FROM name AS n CROSS JOIN run AS r ON r.row = n.row \
    LEFT JOIN name AS c ON c.namespace = n.namespace AND c.workflow = n.workflow AND c.run = x'' \
    WHERE n.namespace = ? AND (n.workflow, n.run) > (?, ?) AND n.run <> x'' ORDER BY n.workflow, n.run LIMIT ?";

pub(super) async fn runs(
    readers: &Readers,
    namespace: NamespaceId,
    after: Option<(&WorkflowId, RunId)>,
    limit: usize,
) -> Result<Vec<ScannedRun>, Unavailable> {
    let (workflow, run) =
        after.map_or(("", Bytes::new()), |(workflow, run)| (workflow.as_str(), Bytes::copy_from_slice(run.as_bytes())));
    let mut values = table::Values::default();
    values.id(namespace.as_bytes()).add(workflow).add(run);
    values.add(i64::try_from(limit).unwrap_or(i64::MAX));
    read::table(readers, RUNS, values, |row| {
        Ok(ScannedRun {
            workflow: WorkflowId::from(column::<String>(row, 0)?),
            run: RunId::from_bytes(id_bytes(row, 1)?),
            record: RecordVersion(column(row, 2)?),
            state: bytes(row, 3)?,
            is_current: column(row, 4)?,
        })
    })
    .await
}

const BRANCHES: &str = "SELECT DISTINCT at.branch FROM name CROSS JOIN node_at AS at ON at.tree = name.row \
    WHERE name.namespace = ? AND name.workflow = ? AND name.run = ?";

pub(super) async fn branches(
    readers: &Readers,
    workflow: &WorkflowKey,
    tree: RunId,
) -> Result<Vec<BranchId>, Unavailable> {
    let mut values = table::Values::default();
    table::Key::bind(&table::name::Key { workflow: workflow.clone(), run: Some(tree) }, &mut values);
    read::table(readers, BRANCHES, values, |row| Ok(BranchId::from_bytes(id_bytes(row, 0)?))).await
}
