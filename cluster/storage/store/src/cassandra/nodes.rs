//! The table `nodes`: event batches, in one partition per history tree.
//!
//! Writes are unconditional. Their write timestamps come from the shard's head, not from a clock, so a late write of a
//! former owner can never overwrite or delete what a later owner wrote.

use std::sync::Arc;

use replicator_types::{
    ids::{BranchId, ShardId},
    io::HistoryWrite,
};
use scylla::{
    client::session::Session,
    response::PagingState,
    serialize::row::SerializeRow,
    statement::{
        batch::{Batch, BatchType},
        prepared::PreparedStatement,
    },
};
use uuid::Uuid;

use super::{
    keys::Key,
    session::{self, limit, prepare, run_concurrently, unavailable},
};
use crate::{Unavailable, page, table::node::StoredNode};

/// The table.
pub(super) struct Nodes {
    session: Arc<Session>,
    trees: PreparedStatement,
    ascending: PreparedStatement,
    descending: PreparedStatement,
    ends: PreparedStatement,
    put: PreparedStatement,
    truncate: PreparedStatement,
    delete_tree: PreparedStatement,
}

/// The partition of one tree.
pub(super) struct Tree<'a> {
    nodes: &'a Nodes,
    shard: i32,
    key: Key,
}

impl Nodes {
    pub(super) async fn prepare(session: Arc<Session>) -> Result<Self, Unavailable> {
        const TREE: &str = "WHERE shard = ? AND tree = ?";
        let read = format!(
            "SELECT node, txn, next, previous, events FROM nodes {TREE} AND branch = ? \
             AND (node, txn) > (?, ?) AND (node, txn) < (?, ?)"
        );
        let put = "INSERT INTO nodes (shard, tree, branch, node, txn, next, previous, events) \
                   VALUES (?, ?, ?, ?, ?, ?, ?, ?) USING TIMESTAMP ?";
        Ok(Self {
            trees: prepare(&session, "SELECT DISTINCT shard, tree FROM nodes").await?,
            ascending: prepare(&session, &format!("{read} LIMIT ?")).await?,
            descending: prepare(&session, &format!("{read} ORDER BY branch DESC, node DESC, txn DESC LIMIT ?")).await?,
            ends: prepare(&session, &format!("SELECT branch, next FROM nodes {TREE}")).await?,
            put: prepare(&session, put).await?,
            truncate: prepare(
                &session,
                &format!("DELETE FROM nodes USING TIMESTAMP ? {TREE} AND branch = ? AND node >= ?"),
            )
            .await?,
            delete_tree: prepare(&session, &format!("DELETE FROM nodes USING TIMESTAMP ? {TREE}")).await?,
            session,
        })
    }

    pub(super) fn tree(&self, shard: ShardId, key: Key) -> Tree<'_> {
        Tree { nodes: self, shard: shard.0.cast_signed(), key }
    }

    /// A page of all trees.
    pub(super) async fn trees(
        &self,
        state: PagingState,
    ) -> Result<(Vec<(ShardId, Key)>, Option<PagingState>), Unavailable> {
        let (trees, next) = session::page::<(i32, Key)>(&self.session, &self.trees, (), state).await?;
        Ok((trees.into_iter().map(|(shard, key)| (ShardId(shard.cast_unsigned()), key)).collect(), next))
    }

    /// Write nodes of a shard, each with the key of its tree. Small ones share a request, which costs the coordinator
    /// more than a small row does. They need no atomicity, so the batch is not logged.
    pub(super) async fn put(
        &self,
        shard: ShardId,
        nodes: &[(Key, &HistoryWrite)],
        stamp: i64,
    ) -> Result<(), Unavailable> {
        let (mut requests, mut room) = (Vec::<Vec<_>>::new(), 0);
        for (tree, HistoryWrite { branch, node, transaction, next, previous, events, .. }) in nodes {
            let values =
                (shard.0.cast_signed(), tree, branch.0, node.0, transaction.0, next.0, previous.0, &events[..], stamp);
            let bytes = events.len() + ROW_BYTES;
            match requests.last_mut().filter(|request| bytes <= room && request.len() < MAX_BATCH_NODES) {
                Some(request) => request.push(values),
                None => {
                    requests.push(vec![values]);
                    room = MAX_BATCH_BYTES;
                }
            }
            room = room.saturating_sub(bytes);
        }
        let requests = requests.into_iter().map(|values| async move {
            if let [only] = &values[..] {
                return self.change(&self.put, only).await;
            }
            let mut batch = Batch::new(BatchType::Unlogged);
            batch.set_is_idempotent(true);
            values.iter().for_each(|_| batch.append_statement(self.put.clone()));
            self.session.batch(&batch, values).await.map(drop).map_err(unavailable)
        });
        run_concurrently(Vec::from_iter(requests)).await.map(drop)
    }

    async fn change(&self, statement: &PreparedStatement, values: impl SerializeRow) -> Result<(), Unavailable> {
        self.session.execute_unpaged(statement, values).await.map(drop).map_err(unavailable)
    }
}

impl Tree<'_> {
    /// Delete a branch from a node onwards, or the whole tree. Affects only rows written up to `stamp`.
    pub(super) async fn truncate(self, from: Option<(BranchId, i64)>, stamp: i64) -> Result<(), Unavailable> {
        match from {
            Some((branch, node)) => {
                self.nodes.change(&self.nodes.truncate, (stamp, self.shard, self.key, branch.0, node)).await
            }
            None => self.nodes.change(&self.nodes.delete_tree, (stamp, self.shard, self.key)).await,
        }
    }

    /// The branch and end event id of each batch in the tree.
    pub(super) async fn ends(self) -> Result<Vec<(Uuid, i64)>, Unavailable> {
        session::rows(&self.nodes.session, &self.nodes.ends, (self.shard, self.key)).await
    }

    async fn between(
        &self,
        statement: &PreparedStatement,
        branch: BranchId,
        after: (i64, i64),
        before: (i64, i64),
        max_rows: usize,
    ) -> Result<Vec<StoredNode>, Unavailable> {
        let values = (self.shard, &self.key, branch.0, after.0, after.1, before.0, before.1, limit(max_rows));
        let rows = session::rows(&self.nodes.session, statement, values).await?;
        let found =
            |(node, transaction, next, previous, events)| StoredNode { node, transaction, next, previous, events };
        Ok(rows.into_iter().map(found).collect())
    }
}

impl page::Tree for Tree<'_> {
    async fn ascending(
        &mut self,
        branch: BranchId,
        after: (i64, i64),
        end: i64,
        max_rows: usize,
    ) -> Result<Vec<StoredNode>, Unavailable> {
        self.between(&self.nodes.ascending, branch, after, (end, i64::MIN), max_rows).await
    }

    async fn descending(
        &mut self,
        branch: BranchId,
        first: i64,
        before: (i64, i64),
        max_rows: usize,
    ) -> Result<Vec<StoredNode>, Unavailable> {
        self.between(&self.nodes.descending, branch, (first, i64::MIN), before, max_rows).await
    }
}

/// By default, Cassandra logs a warning for a batch of more partitions, or of more bytes in several partitions.
const MAX_BATCH_NODES: usize = 10;
const MAX_BATCH_BYTES: usize = 5 << 10;
/// What Cassandra counts for a row besides its events, generously.
const ROW_BYTES: usize = 200;
