//! A workflow with the descendants that its reset would concern. A tree is rewound by one task, whichever of its workflows the query finds.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use proto::temporal::api::{common::v1::WorkflowExecution, workflowservice::v1::DescribeWorkflowExecutionResponse};
use replicator::time::Timestamp;

use super::{
    calls::{CONCURRENT_TREES, CONCURRENT_WORKFLOWS, Problem, Rewinder, concurrently, execution},
    chain::{Chain, MAX_TREE_SIZE, Wanted},
    history::{Child, Ending, Relation},
};
use crate::errors::Error;

/// A workflow of a tree. The nodes of a tree are sorted by depth, so the root is the first.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) chain: Chain,
    pub(super) depth: usize,
    pub(super) parent: Option<Parent>,
    /// A child that has reported its close after the reset point, and is no longer stored.
    pub(super) removed_child: Option<String>,
}

/// How a node hangs on its parent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parent {
    pub(super) index: usize,
    pub(super) relation: Relation,
    pub(super) ending: Option<Ending>,
}

/// A chain.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ChainId {
    pub(super) workflow_id: String,
    pub(super) first_run_id: String,
}

/// A chain with the workflow ID and run ID of its parent, if that is in the same namespace.
type Descendant = (ChainId, Option<(String, String)>);

impl Rewinder<'_> {
    /// Reads the first node of a tree.
    pub(super) async fn root(&self, root: &ChainId) -> Result<Node, Error> {
        let chain = Box::pin(self.chain(&root.workflow_id, Wanted::FirstRun(&root.first_run_id), self.to())).await?;
        let chain = chain.unwrap_or_else(|| Chain {
            workflow_id: root.workflow_id.clone(),
            obstacle: Some("it is no longer stored, or a later workflow has its ID".into()),
            ..Chain::default()
        });
        Ok(Node { chain, ..Node::default() })
    }

    /// Reads the tree below a root.
    pub(super) async fn tree(&self, root: Node) -> Result<Vec<Node>, Error> {
        let (mut nodes, mut level_start) = (vec![root], 0);
        while level_start < nodes.len() {
            let mut children = Vec::new();
            for (index, node) in nodes.iter_mut().enumerate().skip(level_start) {
                children.extend(std::mem::take(&mut node.chain.children).into_iter().map(|child| (index, child)));
            }
            level_start = nodes.len();
            if MAX_TREE_SIZE < nodes.len() + children.len() {
                nodes[0].chain.obstacle = Some(format!("it has more than {MAX_TREE_SIZE} descendants"));
                break;
            }
            let mut reads = Vec::new();
            for (index, child) in &children {
                reads.push(self.child(&nodes[*index].chain.workflow_id, child).boxed());
            }
            let chains = concurrently(reads, CONCURRENT_WORKFLOWS).await?;
            for ((index, child), chain) in children.into_iter().zip(chains) {
                let Child { relation, ending, .. } = child;
                if let Some(chain) = chain {
                    let (depth, parent) = (nodes[index].depth + 1, Some(Parent { index, relation, ending }));
                    nodes.push(Node { chain, depth, parent, removed_child: None });
                } else if relation == Relation::Inherited && matches!(ending, Some(Ending::Reported(_))) {
                    nodes[index].removed_child = Some(child.workflow_id);
                }
            }
        }
        Ok(nodes)
    }

    async fn child(&self, parent: &str, child: &Child) -> Result<Option<Chain>, Error> {
        let wanted = child.first_run_id.as_deref().map_or(Wanted::ChildOf(parent, child), Wanted::FirstRun);
        // A discarded child is undone from its start, even if that was just before the time.
        let time = if child.relation == Relation::Discarded { Timestamp::ZERO } else { self.to() };
        Box::pin(self.chain(&child.workflow_id, wanted, time)).await
    }

    /// The roots of the trees to which these runs belong.
    pub(super) async fn roots(&self, runs: Vec<WorkflowExecution>) -> Result<BTreeSet<ChainId>, Error> {
        let mut reads = Vec::new();
        for run in runs {
            reads.push(self.listed_run(run).boxed());
        }
        let mut level = Vec::from_iter(concurrently(reads, CONCURRENT_TREES).await?.into_iter().flatten());
        let mut roots = BTreeSet::new();
        for _ in 0..MAX_DEPTH {
            let mut siblings = BTreeMap::<_, Vec<ChainId>>::new();
            for (chain, parent) in std::mem::take(&mut level) {
                match parent {
                    Some(parent) => siblings.entry(parent).or_default().push(chain),
                    None => drop(roots.insert(chain)),
                }
            }
            let mut reads = Vec::new();
            for ((workflow_id, run_id), children) in siblings {
                reads.push(self.ascend(execution(&workflow_id, &run_id), children).boxed());
            }
            level.extend(concurrently(reads, CONCURRENT_TREES).await?.into_iter().flatten());
        }
        roots.extend(level.into_iter().map(|(chain, _)| chain));
        Ok(roots)
    }

    async fn listed_run(&self, run: WorkflowExecution) -> Result<Option<Descendant>, Error> {
        let current_chain = ChainId { workflow_id: run.workflow_id.clone(), first_run_id: String::new() };
        match self.describe(run).await {
            Ok(described) => Ok(described.as_ref().map(|it| self.descendant(it))),
            Err(Problem::Transient(error)) => Err(error),
            // The read of the chain will report it.
            Err(Problem::Refused(_)) => Ok(Some((current_chain, None))),
        }
    }

    /// Replaces the children of a run by that run, as far as they are in its tree. The others are roots.
    async fn ascend(&self, run: WorkflowExecution, children: Vec<ChainId>) -> Result<Vec<Descendant>, Error> {
        let described = match self.describe(run).await {
            Err(Problem::Transient(error)) => return Err(error),
            described => described.ok().flatten(),
        };
        let parent = described.filter(|it| !has_ended_by(it, self.to())).map(|it| self.descendant(&it));
        let chain = match &parent {
            Some((id, _)) => {
                Box::pin(self.chain(&id.workflow_id, Wanted::FirstRun(&id.first_run_id), self.to())).await?
            }
            None => None,
        };
        let (in_tree, roots): (Vec<_>, Vec<_>) =
            children.into_iter().partition(|child| chain.as_ref().is_some_and(|chain| is_in_tree(child, chain)));
        let roots = roots.into_iter().map(|child| (child, None));
        Ok(roots.chain(parent.filter(|_| !in_tree.is_empty())).collect())
    }

    fn descendant(&self, described: &DescribeWorkflowExecutionResponse) -> Descendant {
        let info = described.workflow_execution_info.clone().unwrap_or_default();
        let workflow_id = info.execution.unwrap_or_default().workflow_id;
        let parent = info.parent_execution.filter(|_| info.parent_namespace_id == self.namespace.id.to_string());
        (ChainId { workflow_id, first_run_id: info.first_run_id }, parent.map(|it| (it.workflow_id, it.run_id)))
    }
}

/// Whether a run had closed by `time`, and no reset has passed its children on.
fn has_ended_by(run: &DescribeWorkflowExecutionResponse, time: Timestamp) -> bool {
    let close_time = run.workflow_execution_info.as_ref().and_then(|it| it.close_time);
    let was_reset = run.workflow_extended_info.as_ref().is_some_and(|it| !it.reset_run_id.is_empty());
    close_time.is_some_and(|closed| Timestamp::from(closed) <= time) && !was_reset
}

fn is_in_tree(child: &ChainId, parent: &Chain) -> bool {
    let is_child = |known: &Child| {
        known.workflow_id == child.workflow_id && known.first_run_id.as_ref().is_none_or(|id| *id == child.first_run_id)
    };
    // A child that the parent has started since its rewind must not count as a late start.
    parent.rewound_at.is_some() || parent.obstacle.is_some() || parent.children.iter().any(is_child)
}

/// The number of ancestors that are followed upwards.
const MAX_DEPTH: usize = 1_000;
