//! Decides what becomes of each workflow of a tree.
//!
//! Children go back with their parent. A parent goes back with its child if it no longer waits for that child.

use proto::meridian::rewind::v1::{Effects, Failure, LateStarts};
use replicator::{
    probes::{Probe, reach},
    time::Timestamp,
};

use super::{
    chain::Chain,
    effects,
    history::Relation,
    tree::{Node, Parent},
};

/// What becomes of a workflow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action {
    /// It is not selected, or nothing has happened to it since the time.
    Leave,
    /// It stays as it is, although its parent goes back, because nothing has happened to it since the time.
    Follow,
    /// It started later, and stays.
    Keep,
    Reset,
    /// It started later, or descends from such a workflow, and is terminated.
    Terminate,
    /// Its parent's new run does not know it, so it is terminated.
    Discard,
    /// It was rewound to this time before. If it is a child, it may also have been left alone by its parent's rewind.
    Settled,
    /// An earlier rewind of its parent has discarded it. It is open only if it was started during that rewind.
    Sweep,
}

/// The action for each node. `selected`: whether the query finds it. `until`: when the rewind began.
pub(super) fn decide(nodes: &[Node], selected: &[bool], late_starts: LateStarts, until: Timestamp) -> Vec<Action> {
    let mut selected = selected.to_vec();
    for (index, node) in nodes.iter().enumerate() {
        selected[index] |= node.parent.is_some_and(|it| it.relation == Relation::Inherited && selected[it.index]);
    }
    let mut goes_back = vec![false; nodes.len()];
    for (index, Node { chain, parent, .. }) in nodes.iter().enumerate().rev() {
        let is_affected = match chain.is_late {
            true => late_starts == LateStarts::Restart,
            false => chain.first_change.is_some_and(|time| time <= until),
        };
        goes_back[index] |= chain.rewound_at.is_some() || selected[index] && is_affected && has_progressed(chain);
        if let Some(parent) = parent.filter(|parent| goes_back[index] && has_stopped_waiting(parent, chain)) {
            goes_back[parent.index] = true;
        }
    }
    let mut actions: Vec<Action> = Vec::new();
    for (index, Node { chain, parent, .. }) in nodes.iter().enumerate() {
        let by_parent = parent.and_then(|it| imposed(actions[it.index], it.relation, chain));
        actions.push(by_parent.unwrap_or(match late_starts {
            _ if chain.rewound_at.is_some() => Action::Settled,
            _ if goes_back[index] => Action::Reset,
            _ if !(selected[index] && chain.is_late) => Action::Leave,
            LateStarts::Terminate => Action::Terminate,
            LateStarts::Keep | LateStarts::Restart => Action::Keep,
        }));
    }
    actions
}

/// The action that a parent's action imposes on a child, if any.
fn imposed(of_parent: Action, relation: Relation, child: &Chain) -> Option<Action> {
    use Action::{Discard, Follow, Keep, Leave, Reset, Settled, Sweep, Terminate};
    match (of_parent, relation) {
        (Leave | Keep, _) | (Follow, Relation::Discarded) => None,
        (Terminate | Discard | Sweep, _) => Some(of_parent),
        (Reset, Relation::Discarded) => Some(Discard),
        (Settled, Relation::Discarded) => Some(Sweep),
        (Settled, Relation::Inherited) => Some(Settled),
        (Reset | Follow, Relation::Inherited) if child.rewound_at.is_some() => Some(Settled),
        (Reset | Follow, Relation::Inherited) if child.first_change.is_some() && has_progressed(child) => Some(Reset),
        (Reset | Follow, Relation::Inherited) => Some(Follow),
    }
}

/// An open workflow without a reset point has done nothing that a reset would undo.
fn has_progressed(chain: &Chain) -> bool {
    chain.point.is_some() || !chain.is_open
}

/// Whether the parent would miss the result of the child's new run.
fn has_stopped_waiting(parent: &Parent, child: &Chain) -> bool {
    parent.ending.is_some_and(|ending| child.rewound_at.is_none_or(|rewound| ending.time() <= rewound))
}

/// Why the actions cannot be carried out. A tree is then left as it is.
pub(super) fn obstacle(nodes: &[Node], actions: &[Action]) -> Option<Failure> {
    let is_vacated = |id: &str| {
        let mut holders =
            nodes.iter().zip(actions).filter(|(it, _)| it.chain.workflow_id == id && !it.chain.is_id_reused);
        holders.any(|(_, action)| *action == Action::Discard)
    };
    nodes.iter().zip(actions).find_map(|(Node { chain, removed_child, .. }, action)| {
        let reason = match (&chain.obstacle, removed_child) {
            (Some(obstacle), _) => obstacle.clone(),
            _ if *action != Action::Reset => return None,
            _ if chain.point.is_none() => "it closed before its first workflow task".into(),
            _ if chain.is_id_reused && !is_vacated(&chain.workflow_id) => "a later workflow has its ID".into(),
            (None, Some(child)) => {
                format!("its child {child} is no longer stored, so the child's result would be lost")
            }
            (None, None) => return None,
        };
        reach(Probe::RewindIsRefused);
        Some(Failure { workflow_id: chain.workflow_id.clone(), reason })
    })
}

impl Action {
    /// Whether the workflow is changed.
    pub(super) fn changes(self, chain: &Chain) -> bool {
        self == Self::Reset || self.terminates(chain)
    }

    pub(super) fn terminates(self, chain: &Chain) -> bool {
        matches!(self, Self::Terminate | Self::Discard | Self::Sweep) && chain.is_open
    }

    /// What the action counts as.
    pub(super) fn effects(self, chain: &Chain) -> Effects {
        let late_starts = || vec![chain.workflow_id.clone()];
        let (reopened, undone) = ((!chain.is_open).into(), || chain.effects.clone());
        match self {
            Self::Reset if chain.is_late => Effects { restarted: 1, reopened, late_starts: late_starts(), ..undone() },
            Self::Reset => Effects { reset: 1, reopened, ..undone() },
            Self::Discard => Effects { discarded: 1, ..undone() },
            Self::Terminate if chain.is_open => {
                Effects { terminated: 1, late_starts: late_starts(), ..Effects::default() }
            }
            Self::Terminate | Self::Keep => Effects { kept: 1, late_starts: late_starts(), ..Effects::default() },
            Self::Settled if chain.rewound_at.is_some() => Effects { already_rewound: 1, ..Effects::default() },
            Self::Leave | Self::Follow | Self::Settled | Self::Sweep => Effects::default(),
        }
    }
}

/// The sum of what these actions count as.
pub(super) fn effects_of<'a>(actions: impl Iterator<Item = (&'a Node, &'a Action)>, max_names: usize) -> Effects {
    let mut sum = Effects::default();
    actions.for_each(|(node, action)| effects::add(&mut sum, &action.effects(&node.chain), max_names));
    sum
}

#[cfg(test)]
mod tests {
    use super::{
        super::history::{Ending, ResetPoint},
        Action::{Discard, Follow, Keep, Leave, Reset, Settled, Sweep, Terminate},
        Relation::{Discarded, Inherited},
        *,
    };

    const UNTIL: Timestamp = Timestamp(100);

    fn idle() -> Chain {
        let point =
            ResetPoint { run_id: "r".into(), task_time: Timestamp(1), finish_event: 4, alternatives: Vec::new() };
        Chain { point: Some(point), is_open: true, ..Chain::default() }
    }

    fn changed() -> Chain {
        Chain { first_change: Some(Timestamp(20)), ..idle() }
    }

    fn late() -> Chain {
        Chain { is_late: true, ..changed() }
    }

    fn rewound() -> Chain {
        Chain { rewound_at: Some(Timestamp(110)), ..changed() }
    }

    fn root(chain: Chain) -> Node {
        Node { chain, ..Node::default() }
    }

    /// A child of the node at `index`, which has recorded its close at the time `reported`.
    fn child(chain: Chain, index: usize, relation: Relation, reported: Option<i64>) -> Node {
        let ending = reported.map(|time| Ending::Reported(Timestamp(time)));
        Node { chain, parent: Some(Parent { index, relation, ending }), ..Node::default() }
    }

    #[track_caller]
    fn check(nodes: &[Node], selected: &[usize], late_starts: LateStarts, expected: &[Action]) {
        let selected = Vec::from_iter((0..nodes.len()).map(|index| selected.contains(&index)));
        assert_eq!(decide(nodes, &selected, late_starts, UNTIL), expected);
    }

    #[test]
    fn children_go_back_with_their_parent() {
        let nodes = [
            root(changed()),
            child(changed(), 0, Inherited, None),
            child(idle(), 0, Inherited, None),
            child(late(), 0, Inherited, None),
            child(late(), 0, Discarded, None),
            child(changed(), 2, Inherited, None),
            child(late(), 4, Discarded, None),
        ];
        check(&nodes, &[0], LateStarts::Keep, &[Reset, Reset, Follow, Reset, Discard, Reset, Discard]);
    }

    #[test]
    fn a_parent_goes_back_only_with_a_child_for_which_it_no_longer_waits() {
        let tree = |reported| {
            [root(changed()), child(changed(), 0, Inherited, reported), child(changed(), 0, Inherited, None)]
        };
        check(&tree(None), &[1], LateStarts::Keep, &[Leave, Reset, Leave]);
        check(&tree(Some(30)), &[1], LateStarts::Keep, &[Reset, Reset, Reset]);
    }

    #[test]
    fn an_interrupted_tree_is_completed_and_a_completed_one_is_left_alone() {
        let tree = |parent, reported| {
            [root(parent), child(rewound(), 0, Inherited, reported), child(late(), 0, Discarded, None)]
        };
        check(&tree(changed(), Some(30)), &[], LateStarts::Keep, &[Reset, Settled, Discard]);
        check(&tree(rewound(), Some(30)), &[0, 1, 2], LateStarts::Restart, &[Settled, Settled, Sweep]);
        // The parent has the result of the child's new run.
        check(&tree(changed(), Some(120)), &[1], LateStarts::Keep, &[Leave, Settled, Leave]);
    }

    #[test]
    fn what_happens_during_the_rewind_selects_nothing() {
        check(&[root(Chain { first_change: Some(Timestamp(101)), ..idle() })], &[0], LateStarts::Keep, &[Leave]);
    }

    #[test]
    fn late_starts_follow_the_option() {
        let nodes = [root(late()), child(late(), 0, Discarded, None)];
        check(&nodes, &[0, 1], LateStarts::Keep, &[Keep, Keep]);
        check(&nodes, &[0], LateStarts::Restart, &[Reset, Discard]);
        check(&nodes, &[0], LateStarts::Terminate, &[Terminate, Terminate]);
    }

    #[test]
    fn a_reused_id_is_an_obstacle_unless_a_discarded_child_has_it() {
        let reused = || Chain { is_id_reused: true, workflow_id: "c".into(), ..changed() };
        let holder = Chain { workflow_id: "c".into(), ..late() };
        let nodes = [root(changed()), child(reused(), 0, Inherited, Some(30)), child(holder, 0, Discarded, None)];
        assert_eq!(obstacle(&nodes, &[Reset, Reset, Discard]), None);
        let failure = obstacle(&nodes[..2], &[Reset, Reset]).expect("another workflow has the ID");
        assert_eq!((&*failure.workflow_id, &*failure.reason), ("c", "a later workflow has its ID"));
    }
}
