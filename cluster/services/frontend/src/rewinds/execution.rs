//! Carries out the rewind of one tree. Every step can be repeated, and a repetition skips what is done.

use futures_util::FutureExt;
use proto::meridian::rewind::v1::{Effects, Failure, Tree, WorkflowRewind};
use replicator::{
    defects::{Defect, planted},
    probes::{Probe, reach_if},
};

use super::{
    actions::{self, Action},
    calls::{Author, CONCURRENT_WORKFLOWS, Problem, Rewinder, concurrently},
    tree::{ChainId, Node},
};
use crate::errors::Error;

/// What was done in a tree.
#[derive(Default)]
pub(super) struct Outcome {
    /// The number of workflows that were changed.
    pub(super) changes: usize,
    /// Why the rest was not done, and what the plan has counted for that rest.
    pub(super) refusal: Option<(Failure, Effects)>,
}

impl Rewinder<'_> {
    pub(super) async fn rewind_tree(&self, tree: &Tree, author: Author<'_>) -> Result<Outcome, Error> {
        let root = ChainId { workflow_id: tree.workflow_id.clone(), first_run_id: tree.first_run_id.clone() };
        let mut outcome = Outcome::default();
        for round in 0..MAX_ROUNDS {
            let nodes = Box::pin(self.tree(self.root(&root).await?)).await?;
            let mut selected = if nodes.len() == 1 { vec![false] } else { self.select(&nodes).await?.selected };
            selected[0] |= tree.is_selected;
            let actions = actions::decide(&nodes, &selected, self.rewind.late_starts(), self.until);
            reach_if(round == 0 && actions.contains(&Action::Settled), Probe::RewindIsRepeated);
            let mut remaining = Vec::from_iter(nodes.iter().zip(&actions).filter(|(node, it)| it.changes(&node.chain)));
            let planned = remaining.len();
            let failure = match actions::obstacle(&nodes, &actions) {
                None => self.change((&nodes, &actions), &mut remaining, author).await?,
                // A workflow that is removed during the job needs no rewind.
                obstacle => obstacle.filter(|_| !nodes[0].chain.run_ids.is_empty()),
            };
            outcome.changes += planned - remaining.len();
            outcome.refusal = failure.map(|failure| (failure, actions::effects_of(remaining.into_iter(), 0)));
            // An open workflow may have started a child, or reported its close, since it was read.
            let may_have_changed = 0 < planned && nodes.iter().any(|node| node.chain.is_open);
            if outcome.refusal.is_some() || !may_have_changed {
                break;
            }
        }
        Ok(outcome)
    }

    /// Takes the steps out of `remaining` as they succeed. Stops at the first level of the tree in which one is refused.
    ///
    /// The terminations come first, so that the workflow IDs of discarded children are free. Children are reset before their parents,
    /// because a parent's new run asks at once whether they have closed.
    async fn change(
        &self,
        tree: (&[Node], &[Action]),
        remaining: &mut Vec<(&Node, &Action)>,
        author: Author<'_>,
    ) -> Result<Option<Failure>, Error> {
        let stage = |(node, action): &(&Node, &Action)| match action {
            Action::Reset => (1, usize::MAX - node.depth),
            _ => (0, node.depth),
        };
        while let Some(next) = remaining.iter().map(stage).min() {
            let steps = Vec::from_iter(remaining.extract_if(.., |step| stage(step) == next));
            let mut work = Vec::new();
            for (node, action) in &steps {
                work.push(self.step(tree, node, **action, author).boxed());
            }
            let mut first_failure = None;
            for (step, failure) in steps.iter().zip(concurrently(work, CONCURRENT_WORKFLOWS).await?) {
                remaining.extend(failure.is_some().then_some(*step));
                first_failure = first_failure.or(failure);
            }
            if first_failure.is_some() {
                return Ok(first_failure);
            }
        }
        Ok(None)
    }

    async fn step(
        &self,
        tree: (&[Node], &[Action]),
        node: &Node,
        action: Action,
        author: Author<'_>,
    ) -> Result<Option<Failure>, Error> {
        let chain = &node.chain;
        reach_if(action == Action::Reset, Probe::RewindResets);
        reach_if(action == Action::Discard, Probe::RewindDiscardsChild);
        let outcome = match action {
            Action::Reset if planted(Defect::RewindDoesNothing) => Ok(()),
            Action::Reset => self.reset(self.request_in(tree, node, author), chain.memory_bytes).await,
            _ => self.terminate(&chain.workflow_id, &chain.first_run_id, author).await,
        };
        match outcome {
            Ok(()) => Ok(None),
            Err(Problem::Transient(error)) => Err(error),
            Err(Problem::Refused(status)) => {
                Ok(Some(Failure { workflow_id: chain.workflow_id.clone(), reason: status.message().into() }))
            }
        }
    }

    /// The reset of a node, with what its shard cannot know: which of its relatives go back too.
    fn request_in(&self, (nodes, actions): (&[Node], &[Action]), node: &Node, author: Author<'_>) -> WorkflowRewind {
        let chain = &node.chain;
        WorkflowRewind {
            reason: author.reason.into(),
            parent_cut: actions::parent_cut(nodes, actions, node).unwrap_or(0),
            rewound_operations: actions::rewound_operations(nodes, actions, node),
            repeats: chain.rewound_at.map(Into::into),
            ..self.request(&chain.workflow_id, &chain.first_run_id, self.to())
        }
    }
}

/// How often a tree is read. The second round finds what has happened during the first.
const MAX_ROUNDS: usize = 3;
