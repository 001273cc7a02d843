//! Decides what becomes of each workflow of a tree.
//!
//! Children go back with their parent. A parent goes back with its child or Nexus handler if it no longer waits for that workflow. What a
//! caller has stopped stays stopped.

use proto::meridian::rewind::v1::{Effect, Effects, Failure, LateStarts, Relation, Stop, Workflow};
use replicator::{
    probes::{Probe, reach},
    time::Timestamp,
};

use super::{
    chain::Chain,
    effects,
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
    /// It would go back, but a cancellation or termination since the time stays in force.
    Stopped,
    Reset,
    /// It started later, or descends from such a workflow, and is terminated.
    Terminate,
    /// Its parent's new run does not know it, so it is terminated.
    Discard,
    /// It was rewound to this time before. If it is a child, its parent's rewind may also have left it alone, or has led to its start.
    Settled,
    /// An earlier rewind of its parent has discarded it. It is open only if that rewind has missed it.
    Sweep,
}

/// What follows for a workflow from the workflows above it.
#[derive(Clone, Copy)]
struct Standing {
    is_selected: bool,
    /// Whether a caller has stopped it, or has stopped a parent that it cannot go on without.
    is_stopped: bool,
    /// What has happened to it after this time is no reason to go back: after the rewind began, or after an ancestor was rewound.
    until: Timestamp,
    /// Whether the new run of an ancestor has led to its start.
    is_new: bool,
    /// Whether it is rewound, or has stayed as it was when an ancestor was rewound.
    is_settled: bool,
}

/// The action for each node. `selected`: whether the query finds it. `until`: when the rewind began.
pub(super) fn decide(nodes: &[Node], selected: &[bool], late_starts: LateStarts, until: Timestamp) -> Vec<Action> {
    let standings = standings(nodes, selected, until);
    let mut goes_back = vec![false; nodes.len()];
    for (index, Node { chain, parent, .. }) in nodes.iter().enumerate().rev() {
        let standing = standings[index];
        goes_back[index] |= is_affected(chain, standing, late_starts) && !standing.is_stopped;
        let Some(parent) = parent.as_ref().filter(|it| !standings[it.index].is_stopped && !standing.is_new) else {
            continue;
        };
        goes_back[parent.index] |= match (goes_back[index], chain.rewound_at, nodes[parent.index].chain.rewound_at) {
            (true, ..) => stopped_waiting_at(parent).is_some(),
            (false, Some(rewound), None) => stopped_waiting_at(parent).is_some_and(|time| time <= rewound),
            // A failover may have lost the child's first reset, so that the parent's new run has taken the old outcome.
            (false, Some(_), Some(_)) => chain.replaced_run_ids.contains(&parent.callee.reporting_run_id),
            (false, None, _) => false,
        };
    }
    let mut actions: Vec<Action> = Vec::new();
    for (index, Node { chain, parent, .. }) in nodes.iter().enumerate() {
        let (standing, goes_back) = (standings[index], goes_back[index]);
        let by_parent = parent.as_ref().and_then(|it| imposed(actions[it.index], it, chain, (standing, goes_back)));
        actions.push(by_parent.unwrap_or(match late_starts {
            // Its parent does not go back.
            _ if goes_back && chain.stop == Stop::ByParent => Action::Stopped,
            _ if goes_back => Action::Reset,
            _ if chain.rewound_at.is_some() => Action::Settled,
            _ if is_affected(chain, standing, late_starts) => Action::Stopped,
            _ if !(standing.is_selected && chain.is_late) => Action::Leave,
            LateStarts::Terminate => Action::Terminate,
            LateStarts::Keep | LateStarts::Restart => Action::Keep,
        }));
    }
    actions
}

fn standings(nodes: &[Node], selected: &[bool], until: Timestamp) -> Vec<Standing> {
    let mut standings: Vec<Standing> = Vec::new();
    for (Node { chain, parent, .. }, is_selected) in nodes.iter().zip(selected.iter().copied()) {
        let (is_stopped, is_settled) = (chain.stop != Stop::None, chain.rewound_at.is_some());
        let alone = Standing { is_selected, is_stopped, until, is_new: false, is_settled };
        standings.push(parent.as_ref().map_or(alone, |parent| {
            let above = standings[parent.index];
            let until = nodes[parent.index].chain.rewound_at.map_or(above.until, |rewound| rewound.min(above.until));
            let has_lost_parent =
                above.is_stopped && (chain.stop == Stop::ByParent || stopped_waiting_at(parent).is_some());
            let is_stopped = chain.stop == Stop::ByCaller || has_lost_parent;
            match parent.callee.relation() {
                Relation::Handler => Standing { until, ..alone },
                Relation::Inherited => Standing {
                    is_selected: is_selected || above.is_selected || above.is_settled,
                    is_settled: is_settled || above.is_settled,
                    is_new: above.is_new,
                    is_stopped,
                    until,
                },
                Relation::Discarded => Standing { is_new: above.is_new || above.is_settled, is_stopped, ..alone },
                Relation::Replaced => Standing { is_new: true, ..alone },
            }
        }));
    }
    standings
}

/// Whether a workflow has a reason of its own to go back.
fn is_affected(chain: &Chain, standing: Standing, late_starts: LateStarts) -> bool {
    let may_restart = late_starts == LateStarts::Restart || standing.is_settled;
    standing.is_selected
        && !standing.is_new
        && chain.rewound_at.is_none()
        && chain.had_changed_by(standing.until)
        && (!chain.is_late || may_restart)
}

/// The action that a parent's action imposes on a child, if any.
fn imposed(
    of_parent: Action,
    parent: &Parent,
    child: &Chain,
    (standing, goes_back): (Standing, bool),
) -> Option<Action> {
    use Action::{Discard, Follow, Keep, Leave, Reset, Settled, Stopped, Sweep, Terminate};
    use Relation::{Discarded, Handler, Inherited, Replaced};
    Some(match (of_parent, parent.callee.relation()) {
        (_, Handler) => return None,
        (Terminate | Discard | Sweep, _) => of_parent,
        (_, Replaced) => Sweep,
        (Leave | Keep | Stopped, _) | (Follow, Discarded) => return None,
        (Reset, Discarded) => Discard,
        (Settled, Discarded) => Settled,
        (_, Inherited) if goes_back => Reset,
        (Settled, Inherited) => Settled,
        (Reset | Follow, Inherited) if child.rewound_at.is_some() => Settled,
        (Reset | Follow, Inherited) if standing.is_stopped => Stopped,
        (Reset | Follow, Inherited) if child.had_changed_by(Timestamp::MAX) => Reset,
        (Reset | Follow, Inherited) => Follow,
    })
}

/// Since when a parent would miss the outcome of a new run: it has recorded the old outcome, or has closed under a policy that closes
/// the child.
fn stopped_waiting_at(parent: &Parent) -> Option<Timestamp> {
    parent.callee.report_time.or(parent.callee.policy_time).map(Timestamp::from)
}

/// The cut of a child's parent, if that parent goes back or has gone back.
pub(super) fn parent_cut(nodes: &[Node], actions: &[Action], child: &Node) -> Option<i64> {
    let parent = child.parent.as_ref().filter(|parent| parent.callee.relation() == Relation::Inherited)?;
    let chain = &nodes[parent.index].chain;
    chain.cut.filter(|_| actions[parent.index] == Action::Reset || chain.rewound_at.is_some())
}

/// The operations of a caller whose handlers go back or have gone back. A handler that has its new outcome already reports it again.
pub(super) fn rewound_operations(nodes: &[Node], actions: &[Action], caller: &Node) -> Vec<i64> {
    let operation = |(node, action): (&Node, &Action)| {
        let Parent { index, callee } = node.parent.as_ref()?;
        let is_handler = callee.relation() == Relation::Handler && std::ptr::eq(&nodes[*index], caller);
        (is_handler && (*action == Action::Reset || node.chain.rewound_at.is_some())).then_some(callee.event_id)
    };
    // The nodes of the next depth follow each other, so a leaf costs no search.
    let first = nodes.partition_point(|node| node.depth <= caller.depth);
    let below = nodes.iter().zip(actions).skip(first).take_while(|(node, _)| node.depth == caller.depth + 1);
    below.filter_map(operation).collect()
}

/// Why the actions cannot be carried out. A tree is then left as it is.
pub(super) fn obstacle(nodes: &[Node], actions: &[Action]) -> Option<Failure> {
    let is_vacated = |id: &str| {
        let mut holders =
            nodes.iter().zip(actions).filter(|(it, _)| it.chain.workflow_id == id && !it.chain.is_id_reused);
        holders.any(|(_, action)| matches!(action, Action::Discard | Action::Sweep))
    };
    nodes.iter().zip(actions).find_map(|(Node { chain, removed_child, .. }, action)| {
        let reason = match (&chain.obstacle, &chain.refusal, removed_child) {
            (Some(obstacle), ..) => obstacle.clone(),
            _ if *action != Action::Reset => return None,
            (_, Some(refusal), _) => refusal.clone(),
            _ if chain.is_id_reused && !is_vacated(&chain.workflow_id) => "a later workflow has its ID".into(),
            (.., Some(child)) => format!("its child {child} is no longer stored, so the child's result would be lost"),
            (None, None, None) => return None,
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
        let named = |effect: Effect| Workflow {
            workflow_id: chain.workflow_id.clone(),
            effect: effect.into(),
            ..Workflow::default()
        };
        let listed = |effect| Effects { workflows: vec![named(effect)], ..Effects::default() };
        let undone = |effect| {
            let all: i64 = chain.effects.activities.iter().map(|it| it.finished + it.unfinished).sum();
            let more_activities = all - chain.activities.len() as i64;
            let workflow = Workflow { activities: chain.activities.clone(), more_activities, ..named(effect) };
            Effects { workflows: vec![workflow], ..chain.effects.clone() }
        };
        let reopened = (!chain.is_open).into();
        match self {
            Self::Reset if chain.is_late => {
                Effects { restarted: 1, reopened, late_starts: late_starts(), ..undone(Effect::Restarted) }
            }
            Self::Reset => Effects { reset: 1, reopened, ..undone(Effect::Reset) },
            Self::Discard => Effects { discarded: 1, cancelled: 0, paused: 0, ..undone(Effect::Discarded) },
            Self::Terminate if chain.is_open => {
                Effects { terminated: 1, late_starts: late_starts(), ..listed(Effect::Terminated) }
            }
            Self::Terminate | Self::Keep => Effects { kept: 1, late_starts: late_starts(), ..Effects::default() },
            Self::Stopped => Effects { stopped: 1, ..listed(Effect::Stopped) },
            Self::Settled if chain.rewound_at.is_some() => Effects { already_rewound: 1, ..Effects::default() },
            Self::Leave | Self::Follow | Self::Settled | Self::Sweep => Effects::default(),
        }
    }
}

/// The sum of what these actions count as.
pub(super) fn effects_of<'a>(actions: impl Iterator<Item = (&'a Node, &'a Action)>, max_names: usize) -> Effects {
    let (mut sum, mut list) = (Effects::default(), Effects::default());
    for (node, action) in actions {
        let mut more = action.effects(&node.chain);
        list.workflows.append(&mut more.workflows);
        effects::add(&mut sum, &more, max_names);
    }
    effects::add(&mut sum, &list, max_names);
    sum
}

#[cfg(test)]
mod tests {
    use proto::meridian::rewind::v1::Callee;

    use super::{
        Action::{Discard, Follow, Keep, Leave, Reset, Settled, Stopped, Sweep, Terminate},
        Relation::{Discarded, Handler, Inherited, Replaced},
        *,
    };

    const UNTIL: Timestamp = Timestamp(100);

    fn idle() -> Chain {
        Chain { cut: Some(4), is_open: true, ..Chain::default() }
    }

    fn changed_at(time: i64) -> Chain {
        Chain { first_change: Some(Timestamp(time)), ..idle() }
    }

    fn changed() -> Chain {
        changed_at(20)
    }

    fn late() -> Chain {
        Chain { is_late: true, ..changed() }
    }

    fn stopped(stop: Stop) -> Chain {
        Chain { stop, is_open: false, ..changed() }
    }

    fn rewound() -> Chain {
        Chain { rewound_at: Some(Timestamp(50)), replaced_run_ids: vec!["replaced".into()], ..changed() }
    }

    fn root(chain: Chain) -> Node {
        Node { chain, ..Node::default() }
    }

    /// A callee of the node at `index`, which has recorded its outcome at the time `reported`. That of a replaced run, before the time 50.
    fn child(chain: Chain, index: usize, relation: Relation, reported: Option<i64>) -> Node {
        let callee = Callee {
            relation: relation.into(),
            event_id: 5,
            report_time: reported.map(|time| Timestamp(time).into()),
            reporting_run_id: if reported.is_some_and(|time| time < 50) { "replaced" } else { "" }.into(),
            ..Callee::default()
        };
        Node { chain, depth: index + 1, parent: Some(Parent { index, callee }), ..Node::default() }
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
    fn a_handler_goes_back_only_if_it_is_selected_and_then_its_caller_waits_again() {
        let nodes = [root(changed()), child(changed(), 0, Handler, Some(30))];
        check(&nodes, &[0], LateStarts::Keep, &[Reset, Leave]);
        check(&nodes, &[1], LateStarts::Keep, &[Reset, Reset]);
        assert_eq!(rewound_operations(&nodes, &[Reset, Leave], &nodes[0]), [0; 0]);
        assert_eq!(rewound_operations(&nodes, &[Reset, Reset], &nodes[0]), [5]);
    }

    #[test]
    fn a_stop_is_undone_only_with_the_parent_that_has_caused_it() {
        let tree = |parent| {
            [
                root(parent),
                child(stopped(Stop::ByParent), 0, Inherited, None),
                child(stopped(Stop::ByCaller), 0, Inherited, Some(30)),
                child(changed(), 0, Inherited, Some(30)),
                child(changed(), 0, Inherited, None),
            ]
        };
        check(&tree(changed()), &[0], LateStarts::Keep, &[Reset, Reset, Stopped, Reset, Reset]);
        check(&tree(stopped(Stop::ByCaller)), &[0], LateStarts::Keep, &[Stopped, Stopped, Stopped, Stopped, Reset]);
        check(&tree(changed()), &[1, 2], LateStarts::Keep, &[Leave, Stopped, Stopped, Leave, Leave]);
    }

    #[test]
    fn an_interrupted_tree_is_completed_and_a_completed_one_is_left_alone() {
        let interrupted =
            |reported| [root(changed()), child(rewound(), 0, Inherited, reported), child(late(), 0, Discarded, None)];
        check(&interrupted(Some(30)), &[], LateStarts::Keep, &[Reset, Settled, Discard]);
        // The parent has the result of the child's new run.
        check(&interrupted(Some(60)), &[1], LateStarts::Keep, &[Leave, Settled, Leave]);
        let completed = [
            root(rewound()),
            child(rewound(), 0, Inherited, Some(60)),
            child(changed_at(60), 0, Inherited, Some(70)),
            child(late(), 0, Discarded, Some(70)),
            child(late(), 0, Replaced, None),
        ];
        check(&completed, &[0, 1, 2, 3, 4], LateStarts::Restart, &[Settled, Settled, Settled, Settled, Sweep]);
    }

    #[test]
    fn a_child_whose_reset_was_lost_is_reset_and_so_is_a_parent_that_has_taken_its_old_outcome() {
        let tree = |chain, reported| [root(rewound()), child(chain, 0, Inherited, reported)];
        check(&tree(changed(), None), &[], LateStarts::Keep, &[Settled, Reset]);
        check(&tree(changed(), Some(60)), &[], LateStarts::Keep, &[Reset, Reset]);
        check(&tree(rewound(), Some(40)), &[], LateStarts::Keep, &[Reset, Settled]);
    }

    #[test]
    fn what_happens_during_the_rewind_selects_nothing() {
        check(&[root(changed_at(101))], &[0], LateStarts::Keep, &[Leave]);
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
