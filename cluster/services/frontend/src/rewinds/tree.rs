//! A workflow with the descendants that its reset would concern. A tree is rewound by one task, whichever of its workflows the query finds.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use proto::{
    meridian::rewind::v1::{Callee, Relation},
    temporal::api::{
        common::v1::{WorkflowExecution, callback::Variant},
        workflowservice::v1::DescribeWorkflowExecutionResponse,
    },
};
use replicator::time::Timestamp;

use super::{
    calls::{CONCURRENT_TREES, CONCURRENT_WORKFLOWS, Problem, Rewinder, concurrently, execution},
    chain::Chain,
};
use crate::errors::Error;

/// A workflow of a tree. The nodes of a tree are sorted by depth, so the root is the first.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) chain: Chain,
    pub(super) depth: usize,
    pub(super) parent: Option<Parent>,
    /// A child that has reported its close after the cut, and is no longer stored.
    pub(super) removed_child: Option<String>,
}

/// How a node hangs on its parent. The caller of a Nexus handler counts as the handler's parent.
#[derive(Clone, Debug)]
pub(super) struct Parent {
    pub(super) index: usize,
    /// The node, as its parent knows it.
    pub(super) callee: Callee,
}

/// A chain.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ChainId {
    pub(super) workflow_id: String,
    pub(super) first_run_id: String,
}

/// A chain with the workflow ID and run ID of its parent or caller, if that is in the same namespace.
type Descendant = (ChainId, Option<(String, String)>);

impl Rewinder<'_> {
    /// Reads the first node of a tree.
    pub(super) async fn root(&self, root: &ChainId) -> Result<Node, Error> {
        let chain = Box::pin(self.chain(&root.workflow_id, &root.first_run_id, self.to())).await?;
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
                children.extend(std::mem::take(&mut node.chain.callees).into_iter().map(|child| (index, child)));
            }
            level_start = nodes.len();
            if MAX_TREE_SIZE < nodes.len() + children.len() {
                nodes[0].chain.obstacle = Some(format!("it has more than {MAX_TREE_SIZE} descendants"));
                break;
            }
            let mut reads = Vec::new();
            for (_, child) in &children {
                reads.push(self.child(child).boxed());
            }
            let chains = concurrently(reads, CONCURRENT_WORKFLOWS).await?;
            for ((index, callee), chain) in children.into_iter().zip(chains) {
                match chain {
                    Some(chain) if callee.relation() == Relation::Handler && is_above(&nodes, index, &chain) => {}
                    Some(chain) => {
                        let (depth, parent) = (nodes[index].depth + 1, Some(Parent { index, callee }));
                        nodes.push(Node { chain, depth, parent, removed_child: None });
                    }
                    None if callee.relation() == Relation::Inherited && callee.report_time.is_some() => {
                        nodes[index].removed_child = Some(callee.workflow_id);
                    }
                    None => {}
                }
            }
        }
        Ok(nodes)
    }

    async fn child(&self, callee: &Callee) -> Result<Option<Chain>, Error> {
        // A discarded child is undone from its start, even if that was just before the time.
        let is_discarded = matches!(callee.relation(), Relation::Discarded | Relation::Replaced);
        let time = if is_discarded { Timestamp::ZERO } else { self.to() };
        let chain = Box::pin(self.chain(&callee.workflow_id, &callee.run_id, time)).await?;
        // Without the child's start, the parent does not know whether the current chain is that child.
        let initiator = Some((callee.caller_run_id.clone(), callee.event_id));
        Ok(chain.filter(|chain| !callee.run_id.is_empty() || chain.obstacle.is_some() || chain.initiator == initiator))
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
            Some((id, _)) => Box::pin(self.chain(&id.workflow_id, &id.first_run_id, self.to())).await?,
            None => None,
        };
        let (in_tree, roots): (Vec<_>, Vec<_>) =
            children.into_iter().partition(|child| chain.as_ref().is_some_and(|chain| is_in_tree(child, chain)));
        let roots = roots.into_iter().map(|child| (child, None));
        Ok(roots.chain(parent.filter(|_| !in_tree.is_empty())).collect())
    }

    fn descendant(&self, described: &DescribeWorkflowExecutionResponse) -> Descendant {
        let (info, own) =
            (described.workflow_execution_info.clone().unwrap_or_default(), self.namespace.id.to_string());
        let workflow_id = info.execution.unwrap_or_default().workflow_id;
        let parent = info.parent_execution.filter(|_| info.parent_namespace_id == own);
        let mut callers = described.callbacks.iter().filter_map(|it| match it.callback.as_ref()?.variant.as_ref()? {
            Variant::Nexus(callback) => nexus::tasks::reference(&callback.header).ok(),
            _ => None,
        });
        let caller = callers.find(|caller| caller.namespace_id == own).map(|it| (it.workflow_id, it.run_id));
        (
            ChainId { workflow_id, first_run_id: info.first_run_id },
            parent.map(|it| (it.workflow_id, it.run_id)).or(caller),
        )
    }
}

/// Whether a chain is the node at `index` or one of its ancestors. Workflows can handle each other's operations.
fn is_above(nodes: &[Node], index: usize, chain: &Chain) -> bool {
    let mut path = std::iter::successors(Some(&nodes[index]), |node| Some(&nodes[node.parent.as_ref()?.index]));
    path.any(|node| node.chain.first_run_id == chain.first_run_id)
}

/// Whether a run had closed by `time`, and no reset has passed its children on.
fn has_ended_by(run: &DescribeWorkflowExecutionResponse, time: Timestamp) -> bool {
    let close_time = run.workflow_execution_info.as_ref().and_then(|it| it.close_time);
    let was_reset = run.workflow_extended_info.as_ref().is_some_and(|it| !it.reset_run_id.is_empty());
    close_time.is_some_and(|closed| Timestamp::from(closed) <= time) && !was_reset
}

fn is_in_tree(child: &ChainId, parent: &Chain) -> bool {
    let is_child = |known: &Callee| {
        let names_other_run = !known.run_id.is_empty() && known.run_id != child.first_run_id;
        known.workflow_id == child.workflow_id && (!names_other_run || known.relation() == Relation::Handler)
    };
    parent.obstacle.is_some() || parent.callees.iter().any(is_child)
}

/// The largest number of workflows in a tree.
const MAX_TREE_SIZE: usize = 20_000;

/// The number of ancestors that are followed upwards.
const MAX_DEPTH: usize = 1_000;
