//! Plans one page of runs: finds their trees, and counts what becomes of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::FutureExt;
use proto::meridian::rewind::v1::{Effects, Page, Tree};
use replicator::{io::Failure, time::Timestamp};
use store::visibility::{
    self, MAX_PAGE_SIZE,
    filter::{Attribute, Column, Comparison, Condition, Order, Value},
};

use super::{
    actions::{self, Action},
    calls::{CONCURRENT_TREES, CONCURRENT_WORKFLOWS, Rewinder, concurrently, execution},
    chain::Chain,
    effects,
    tree::{ChainId, Node},
};
use crate::{batch_request::rewind_query, errors::Error};

/// Who asks for the plan of a page. A tree may have runs in several pages, and is counted with the first.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Purpose {
    /// An operator. Nothing has been done about earlier pages.
    Preview,
    /// The job. Whatever is still to be done in a tree is new, also if an earlier page has had the tree.
    Execution,
}

/// The runs of a tree that the query finds.
pub(super) struct Selection {
    /// For each node.
    pub(super) selected: Vec<bool>,
    /// The run that is listed first.
    first: Option<Position>,
}

/// The start time and the id of a run, by which runs are listed.
type Position = (Timestamp, String);

/// The runs of a page.
struct Listed {
    run_ids: BTreeSet<String>,
    first: Option<Position>,
}

impl Rewinder<'_> {
    /// Returns the plan of a page, and the token of the next one.
    pub(super) async fn plan_page(&self, token: &[u8], size: usize, purpose: Purpose) -> Result<(Page, Bytes), Error> {
        if !self.frontend.has_other_shares_until(self.namespace, self.until).await {
            return Err(
                Failure::Unavailable("the runs of another share have not been replicated here yet".into()).into()
            );
        }
        let visibility::Page { records, next } = self.list(None, size, token).await?;
        let first = records.first().map(|it| (it.start_time, it.run.run.to_string()));
        let runs = records.into_iter().map(|it| execution(it.run.workflow.workflow.as_str(), &it.run.run.to_string()));
        let runs = Vec::from_iter(runs);
        let listed = Listed { run_ids: runs.iter().map(|run| run.run_id.clone()).collect(), first };
        let mut plans = Vec::new();
        for root in self.roots(runs).await? {
            plans.push(self.plan_tree(root, &listed, purpose).boxed());
        }
        let (mut trees, mut sum) = (Vec::new(), Effects::default());
        for (tree, effects) in concurrently(plans, CONCURRENT_TREES).await? {
            trees.extend(tree);
            effects::add(&mut sum, &effects, purpose.max_names());
        }
        Ok((Page { runs: i64::try_from(listed.run_ids.len()).unwrap_or(i64::MAX), trees, effects: Some(sum) }, next))
    }

    /// Returns the tree if something is to be done in it, and its part of the page's effects.
    async fn plan_tree(
        &self,
        root: ChainId,
        listed: &Listed,
        purpose: Purpose,
    ) -> Result<(Option<Tree>, Effects), Error> {
        let first_node = self.root(&root).await?;
        if self.is_covered_by_earlier_page(&first_node, listed, purpose).await? {
            return Ok((None, Effects::default()));
        }
        let nodes = Box::pin(self.tree(first_node)).await?;
        let Selection { selected, first } = match &nodes[..] {
            [only] if matches!(&only.chain.run_ids[..], [run] if listed.run_ids.contains(run)) => {
                Selection { selected: vec![true], first: None }
            }
            _ => self.select(&nodes).await?,
        };
        let is_first_page = first.is_none_or(|(_, run)| listed.run_ids.contains(&run));
        let actions = actions::decide(&nodes, &selected, self.rewind.late_starts(), self.until);
        let is_changed = |(node, action): &(&Node, &Action)| action.changes(&node.chain);
        let changes = nodes.iter().zip(&actions).filter(is_changed).count();
        if let Some(failure) = actions::obstacle(&nodes, &actions) {
            let failed = i64::try_from(changes.max(1)).unwrap_or(i64::MAX);
            let effects = Effects { failed, failures: vec![failure], ..Effects::default() };
            return Ok((None, if is_first_page { effects } else { Effects::default() }));
        }
        // The query also finds runs that earlier resets have replaced. They select nothing.
        let counts_all = is_first_page && selected.contains(&true);
        let counted =
            nodes.iter().zip(&actions).filter(|it| counts_all || purpose == Purpose::Execution && is_changed(it));
        let ChainId { workflow_id, first_run_id } = root;
        let tree = (0 < changes).then(|| Tree { workflow_id, first_run_id, is_selected: selected[0] });
        Ok((tree, actions::effects_of(counted, purpose.max_names())))
    }

    /// Whether the tree need not be read again. A large one has runs in many pages.
    async fn is_covered_by_earlier_page(&self, root: &Node, listed: &Listed, purpose: Purpose) -> Result<bool, Error> {
        // A run may have begun to match the query after the job had passed its position.
        let may_be_missed =
            purpose == Purpose::Execution && !self.rewind.query.is_empty() && root.chain.rewound_at.is_none();
        if may_be_missed || root.chain.run_ids.iter().any(|run| listed.run_ids.contains(run)) {
            return Ok(false);
        }
        let first = self.select(std::slice::from_ref(root)).await?.first;
        Ok(first.is_some() && first < listed.first)
    }

    /// Asks which workflows of a tree the query finds.
    pub(super) async fn select(&self, nodes: &[Node]) -> Result<Selection, Error> {
        let lookups = nodes.iter().map(|node| self.first_match(&node.chain).boxed());
        let firsts = concurrently(Vec::from_iter(lookups), CONCURRENT_WORKFLOWS).await?;
        Ok(Selection {
            selected: firsts.iter().map(Option::is_some).collect(),
            first: firsts.into_iter().flatten().min(),
        })
    }

    /// The first run of a chain that the query finds. Stores look up one workflow ID by an index, but scan the namespace for a list of IDs.
    async fn first_match(&self, chain: &Chain) -> Result<Option<Position>, Error> {
        let id = Value::Text(chain.workflow_id.clone());
        let has_id = Condition::Compare(Attribute::Column(Column::WorkflowId), Comparison::Equal, id);
        let mut token = Bytes::new();
        loop {
            let page = self.list(Some(has_id.clone()), MAX_PAGE_SIZE, &token).await?;
            let mut runs = page.records.into_iter().map(|record| (record.start_time, record.run.run.to_string()));
            let first = runs.find(|(_, run)| chain.run_ids.contains(run));
            if first.is_some() || page.next.is_empty() {
                return Ok(first);
            }
            token = page.next;
        }
    }

    async fn list(&self, condition: Option<Condition>, size: usize, token: &[u8]) -> Result<visibility::Page, Error> {
        let mut query = rewind_query(self.namespace, self.rewind, self.until)?;
        query.condition = Some(Condition::All(query.condition.into_iter().chain(condition).collect()));
        // A run keeps its position in this order when it closes.
        let by = |column| Order { attribute: Attribute::Column(column), descending: false };
        query.order_by = [Column::StartTime, Column::RunId].map(by).into();
        self.frontend.visibility.list(self.namespace.id, &query, size, token).await.map_err(|error| match error {
            visibility::VisibilityError::InvalidArgument(message) => Error::invalid(message),
            visibility::VisibilityError::Unavailable(cause) => Failure::Unavailable(cause.to_string()).into(),
        })
    }
}

impl Purpose {
    /// The number of workflows that a list names. A job writes its lists with every checkpoint.
    pub(super) fn max_names(self) -> usize {
        match self {
            Self::Preview => 500,
            Self::Execution => 20,
        }
    }
}
