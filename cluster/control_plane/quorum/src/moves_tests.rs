//! An exhaustive check of the in-sync sets of a split namespace, for three clusters and two groups of workflow IDs.
//!
//! The groups move in any order, alone or together, by handover and by takeover. Meanwhile each active cluster adds, drops
//! and confirms its replica, and its proposals commit late or never. The first cluster may be restored at any time. [`crate::in_sync_tests`] covers the order in which the
//! shards and the log change, so here the shards wait for exactly the logged replica and the proposed one.

use prost::Message as _;
use proto::meridian::quorum::v1 as wire;
use replicator_types::{
    ids::ClusterId,
    placement::{Assignment, IdSet, Placement, VersionMap},
    time::Timestamp,
    version::FailoverVersion,
};
use stateright::{Checker as _, Model, Property};

use crate::{
    Accept, Action, Command, Decisions, Durability, Governed, MemberId, Mode, MovedIds, Ownership, Peer, Policy, Rules,
    SetSyncReplica, Share,
    command::Failover,
    in_sync_tests::{id, name, number},
    peer::Versions,
};

const NO_LOSS: &str = "the cluster that serves a workflow ID has its every acknowledged write";

#[test]
fn no_move_of_a_share_loses_an_acknowledged_write() {
    Moves::AsBuilt.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn each_rule_of_moves_is_needed() {
    for moves in [Moves::ReplicaCountsAtOnce, Moves::ArrivalVoidsNoProposal, Moves::ServesArrivingIds] {
        assert!(moves.checker().spawn_bfs().join().discovery(NO_LOSS).is_some(), "{moves:?}");
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Moves {
    AsBuilt,
    /// The replica of a share counts for the IDs that move in.
    ReplicaCountsAtOnce,
    /// A replica that was proposed before IDs moved in may still enter.
    ArrivalVoidsNoProposal,
    /// A cluster serves IDs while their old side counts as in sync.
    ServesArrivingIds,
}

/// Clusters and groups are numbered from 0.
#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct State {
    /// Encoded, and without what only grows.
    decisions: Vec<u8>,
    /// For each group, whether each store has its every acknowledged write.
    has_all: [[bool; 3]; 2],
    /// The replica that each cluster has proposed at the present revision of its share.
    proposed: [Option<usize>; 3],
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Write(usize),
    /// A cluster receives the writes of a group.
    CatchUp(usize, usize),
    Accept(usize),
    /// A cluster proposes a replica that has the writes of its whole share.
    Propose(usize, usize),
    Commit(usize),
    Drop(usize),
    /// A cluster stops waiting for a replica of the IDs that have moved in.
    Release(usize),
    /// The store of the first cluster loses all writes, and gets a new member.
    Restore,
    /// These groups move to a cluster, gracefully or not.
    Move([bool; 2], usize, bool),
}

impl Model for Moves {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let mut state = State { has_all: [[true, false, false]; 2], ..State::default() };
        for cluster in 0..3 {
            self.apply(&mut state, Action::Join(peer(cluster))).unwrap();
        }
        self.apply(&mut state, Action::Upgrade(Rules::NEWEST)).unwrap();
        let order = (0..3).map(name).collect();
        let policy = Policy { mode: Mode::Automatic, order, durability: Durability::Remote, ..Policy::default() };
        let placement = Placement::whole(name(0), FailoverVersion(1));
        self.apply(&mut state, Action::SetPolicy { namespace: id(), name: "shop".into(), policy, placement }).unwrap();
        vec![state]
    }

    fn actions(&self, _: &State, events: &mut Vec<Event>) {
        events.extend([Event::Write(0), Event::Write(1), Event::Restore]);
        for cluster in 0..3 {
            events.extend([Event::Accept, Event::Commit, Event::Drop, Event::Release].map(|event| event(cluster)));
            events.extend([0, 1].map(|group| Event::CatchUp(cluster, group)));
            events.extend((0..3).filter(|it| *it != cluster).map(|replica| Event::Propose(cluster, replica)));
            for groups in [[true, false], [false, true], [true, true]] {
                events.extend([true, false].map(|is_graceful| Event::Move(groups, cluster, is_graceful)));
            }
        }
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        let (mut state, governed, namespace) = (before.clone(), before.governed(), id());
        let held = |cluster| governed.shares.get(&name(cluster)).filter(|it| is_held(it));
        match event {
            Event::Write(group) => {
                let share = serving(&governed, group)
                    .filter(|it| it.old_sides.is_empty() || *self == Self::ServesArrivingIds)?;
                let writer = number(&share.cluster);
                let waits_for = [Some(writer), share.sync_replica.as_ref().map(number), before.proposed[writer]];
                (0..3).for_each(|it| state.has_all[group][it] &= waits_for.contains(&Some(it)));
            }
            Event::CatchUp(cluster, group) => {
                state.has_all[group][cluster] |= before.has_all[group][number(&serving(&governed, group)?.cluster)];
            }
            Event::Accept(cluster) => {
                let revision = governed.shares.get(&name(cluster)).filter(|_| held(cluster).is_none())?.revision;
                let (by, member, versions) = (name(cluster), Some(member(cluster)), VersionMap::default());
                let accept = Accept { namespace, revision, by, member, incarnation: 1, versions };
                self.apply(&mut state, Action::Accept(accept))?;
            }
            Event::Propose(cluster, replica) => {
                let ids = held(cluster).map(|it| it.ids.without(&it.lost)).filter(|ids| !ids.is_empty())?;
                let mut groups = (0..2).filter(|group| ids.overlaps(&ids_of(*group)));
                state.proposed[cluster] = Some(replica).filter(|it| groups.all(|group| before.has_all[group][*it]));
            }
            Event::Commit(cluster) => {
                let (replica, none) =
                    (state.proposed[cluster].take()?, SetSyncReplica::none(namespace, held(cluster)?));
                let (sync_replica, member) = (Some(name(replica)), Some(member(replica)));
                let request = SetSyncReplica { sync_replica, member, moved_ids: MovedIds::Confirmed, ..none };
                self.apply(&mut state, Action::SetSyncReplica(request))?;
            }
            Event::Drop(cluster) => {
                state.proposed[cluster] = None;
                self.apply(&mut state, Action::SetSyncReplica(SetSyncReplica::none(namespace, held(cluster)?)))?;
            }
            Event::Release(cluster) => {
                let share = held(cluster).filter(|it| !it.old_sides.is_empty())?;
                let (sync_replica, moved_ids) = (share.sync_replica.clone(), MovedIds::Released);
                let request = SetSyncReplica { sync_replica, moved_ids, ..SetSyncReplica::none(namespace, share) };
                self.apply(&mut state, Action::SetSyncReplica(request))?;
            }
            Event::Restore => {
                state.has_all.iter_mut().for_each(|stores| stores[0] = false);
                state.proposed =
                    [None, state.proposed[1], state.proposed[2]].map(|it| it.filter(|replica| *replica != 0));
                self.apply(&mut state, Action::Leave(member(0)))?;
                self.apply(&mut state, Action::Join(peer(0)))?;
            }
            Event::Move(groups, to, is_graceful) => self.move_groups(&mut state, groups, to, is_graceful)?,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let no_loss = Property::always(NO_LOSS, |_, state: &State| {
            let governed = state.governed();
            (0..2).all(|group| serving(&governed, group).is_none_or(|it| state.has_all[group][number(&it.cluster)]))
        });
        let is_partial = Property::sometimes("a replica counts for only a part of its share", |_, state: &State| {
            state.governed().shares.values().any(|share| !share.unconfirmed.is_empty())
        });
        let serves_beside_lost =
            Property::sometimes("a cluster serves one group and has lost the other", |_, state: &State| {
                let governed = state.governed();
                serving(&governed, 0).is_some_and(|it| !governed.shares[&it.cluster].lost.is_empty())
            });
        let has_old_side = Property::sometimes("only its old side protects a group", |_, state: &State| {
            state.governed().shares.values().any(|share| !share.old_sides.is_empty())
        });
        // A search ends when it has an example for each property.
        let examples = [is_partial, serves_beside_lost, has_old_side].into_iter().filter(|_| *self == Self::AsBuilt);
        [no_loss].into_iter().chain(examples).collect()
    }
}

impl Moves {
    fn move_groups(self, state: &mut State, groups: [bool; 2], to: usize, is_graceful: bool) -> Option<()> {
        let groups = (0..2).filter(|group| groups[*group]);
        let source = state.governed().part(&groups.clone().fold(IdSet::NONE, |ids, it| ids.union(&ids_of(it))))?;
        if is_graceful {
            is_held(&source).then_some(())?;
            groups.for_each(|group| state.has_all[group][to] |= state.has_all[group][number(&source.cluster)]);
        }
        let proposed = state.proposed[to];
        let failover = Failover {
            namespace: id(),
            ids: source.ids,
            revision: source.revision,
            from: source.cluster,
            to: name(to),
            version: FailoverVersion(1),
            is_forced_takeover: source.ownership == Ownership::Held(1) && !is_graceful,
            is_complete: is_graceful,
            is_automatic: true,
            purpose: Default::default(),
        };
        self.apply(state, Action::Failover(failover))?;
        if self == Self::ArrivalVoidsNoProposal {
            state.proposed[to] = proposed;
        }
        Some(())
    }

    /// Returns `None` if the state machine refuses the entry.
    fn apply(self, state: &mut State, action: Action) -> Option<()> {
        let (mut decisions, (requester, reason)) = (state.decisions(), Default::default());
        decisions.apply(REVISION + 1, &Command { at: Timestamp::ZERO, requester, reason, ticket: 1, action }).ok()?;
        (decisions.journal, decisions.last_takeover) = Default::default();
        for governed in decisions.namespaces.values_mut() {
            let first_version = |it: &Assignment| FailoverVersion(number(&it.cluster) as i64 + 1);
            governed.placement = governed.placement.map(|it| Assignment { version: first_version(it), ..it.clone() });
            governed.placed = Default::default();
            for (cluster, proposed) in state.proposed.iter_mut().enumerate() {
                proposed.take_if(|_| governed.shares.get(&name(cluster)).is_none_or(|it| it.revision != REVISION));
            }
            for share in governed.shares.values_mut() {
                (share.revision, share.unprotected_since) = (REVISION, None);
                if self == Self::ReplicaCountsAtOnce {
                    share.unconfirmed = IdSet::NONE;
                }
            }
        }
        state.decisions = wire::Decisions::from(&decisions).encode_to_vec();
        Some(())
    }
}

impl State {
    fn decisions(&self) -> Decisions {
        Decisions::try_from(&wire::Decisions::decode(&*self.decisions).unwrap()).unwrap()
    }

    fn governed(&self) -> Governed {
        self.decisions().namespaces.remove(&id()).unwrap()
    }
}

/// The part of a share that is a group, if its cluster has accepted it and it is not lost.
fn serving(governed: &Governed, group: usize) -> Option<Share> {
    governed.part(&ids_of(group)).filter(|share| is_held(share) && share.lost.is_empty())
}

/// Whether the present member of its cluster has accepted a share.
fn is_held(share: &Share) -> bool {
    share.ownership == Ownership::Held(1) && share.in_sync.contains(&member(number(&share.cluster)))
}

fn peer(cluster: usize) -> Peer {
    let versions = Some(Versions { initial: ClusterId(cluster as i32 + 1), increment: 10 });
    Peer { id: member(cluster), name: name(cluster), address: String::new(), versions, joined: 0 }
}

fn ids_of(group: usize) -> IdSet {
    let first = IdSet::select("", 50);
    if group == 0 { first } else { first.complement() }
}

fn member(cluster: usize) -> MemberId {
    MemberId(cluster as u64 + 1)
}

const REVISION: u64 = 1;
