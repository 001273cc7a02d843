//! An exhaustive check of the in-sync set for three clusters, over [`Decisions::apply`] and [`Replicas::next_step`].
//!
//! The model assumes what leases and Raft guarantee: one cluster serves at a time, and there is one log. Everything else
//! happens in any order: the active cluster wants any replica, its proposals commit late or never, the leader proposes any
//! takeover, and two stores are restored. In a second search no store is restored. Instead the third cluster leaves and rejoins the
//! namespace, in the log and in the record independently, and any cluster rebuilds the quorum. In a third, a store forgets what it has
//! acknowledged and keeps its identity, and one cluster is lost for good. In a fourth, a copy of a store runs under its cluster's name.
//!
//! Nothing inside a store shows that it has forgotten. So the third search has one exception: every member that had seen a later
//! checkpoint of that store is gone. The store's last writes then have no copy that any reachable member knows of.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use proto::meridian::quorum::v1 as wire;
use replicator_types::{
    ids::{ClusterId, NamespaceId},
    placement::{IdSet, Placement, VersionMap},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};
use stateright::{Checker as _, Model, Property};

use crate::{
    Accept, Action, ClusterList, Command, Decisions, Durability, Enforced, Founder, MemberId, Mode, Ownership, Peer,
    Policy, Remains, Rules, SetClusters, SetSyncReplica, Share,
    command::Failover,
    in_sync::{Replicas, Step},
    peer::Versions,
};

const NO_LOSS: &str = "the cluster that serves has every acknowledged write";

#[test]
fn no_automatic_failover_loses_an_acknowledged_write() {
    let checked = Search(Protocol::AsBuilt, Changes::Restores).checker().spawn_bfs().join();
    checked.assert_properties();
    assert_eq!(checked.unique_state_count(), 13_008);
}

#[test]
fn nor_does_one_after_a_change_of_the_clusters_or_in_a_new_quorum() {
    Search(Protocol::AsBuilt, Changes::Procedures).checker().spawn_bfs().join().assert_properties();
}

#[test]
fn nor_does_one_after_a_store_has_forgotten_writes_or_has_a_twin() {
    for changes in [Changes::Forgetting, Changes::Twins] {
        Search(Protocol::AsBuilt, changes).checker().spawn_bfs().join().assert_properties();
    }
}

#[test]
fn each_rule_is_needed() {
    for (protocol, changes) in [
        (Protocol::TrustsIdentity, Changes::Forgetting),
        (Protocol::ConfirmsWithoutCheckpoint, Changes::Forgetting),
        (Protocol::AdmitsAnyStore, Changes::Twins),
    ] {
        assert!(Search(protocol, changes).checker().spawn_bfs().join().discovery(NO_LOSS).is_some(), "{protocol:?}");
    }
    for protocol in [Protocol::EntersLogFirst, Protocol::LeavesShardsFirst, Protocol::Unfenced, Protocol::ServesAtOnce]
    {
        assert!(
            Search(protocol, Changes::Restores).checker().spawn_bfs().join().discovery(NO_LOSS).is_some(),
            "{protocol:?}"
        );
    }
    for protocol in [Protocol::IgnoresUnlistedReplica, Protocol::RebuildKeepsReplica] {
        assert!(
            Search(protocol, Changes::Procedures).checker().spawn_bfs().join().discovery(NO_LOSS).is_some(),
            "{protocol:?}"
        );
    }
}

struct Search(Protocol, Changes);

/// What befalls the deployment, besides failovers.
#[derive(Clone, Copy, PartialEq)]
enum Changes {
    Restores,
    Procedures,
    Forgetting,
    Twins,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    AsBuilt,
    /// The log names a replica before the shards wait for it.
    EntersLogFirst,
    /// The shards stop waiting before the log has dropped the replica.
    LeavesShardsFirst,
    /// The shards stop waiting for a replica whose proposal may still commit.
    Unfenced,
    /// After a handover, the new side serves before its shards wait for the old one.
    ServesAtOnce,
    /// No write waits for a replica that the record does not list.
    IgnoresUnlistedReplica,
    /// A new quorum trusts the replica that the survivor's copy of the log names.
    RebuildKeepsReplica,
    /// A store that has its old identity is taken to have its old writes.
    TrustsIdentity,
    /// Only the periodic exchange carries checkpoints.
    ConfirmsWithoutCheckpoint,
    /// A store is admitted by its name and its credentials, wherever it runs.
    AdmitsAnyStore,
}

/// Clusters are numbered from 0.
#[derive(Clone, Debug, Hash, PartialEq)]
struct State {
    /// Encoded, and without what only grows: indexes, versions and the journal.
    decisions: Vec<u8>,
    /// The member of each cluster's present store.
    members: [u64; 3],
    /// Whether each store has every acknowledged write.
    has_all: [bool; 3],
    /// The cluster that has accepted the namespace.
    serving: Option<usize>,
    /// What the shards of the active cluster wait for.
    enforced: Vec<usize>,
    /// The replicas, with their members, that were proposed at the present revision.
    proposed: BTreeSet<Option<(usize, u64)>>,
    is_fenced: bool,
    was_taken_over: bool,
    /// Whether the namespace's record lacks the third cluster, which then gets no writes.
    is_third_unlisted: bool,
    stores: Stores,
}

/// What only the last two searches change.
#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct Stores {
    /// The pairs of a store, and another cluster that has seen a checkpoint which covers that store's last write.
    seen_by: BTreeSet<(usize, usize)>,
    /// The cluster that is lost for good.
    gone: Option<usize>,
    /// The cluster of which a copy runs at another address, and whether that copy has every acknowledged write.
    twin: Option<(usize, bool)>,
    /// A store has forgotten writes that only a cluster which is gone had seen it store.
    is_evidence_gone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Write,
    CatchUp(usize),
    /// The active cluster takes a step towards this replica.
    Reconcile(Option<usize>),
    Commit(Option<(usize, u64)>),
    /// The promoted cluster accepts, while its shards wait for this cluster.
    Accept(Option<usize>),
    HandOver(usize),
    TakeOver(usize),
    Restore(usize),
    /// Another host takes over the active cluster's member.
    Restart,
    /// The third cluster enters or leaves the list in the log.
    SetLoggedList(bool),
    /// The same in the record.
    SetRecordedList(bool),
    /// This cluster founds a new quorum. The others answer, or do not.
    Rebuild(usize, bool),
    /// The members exchange checkpoints.
    Exchange,
    /// A store goes back in time, and keeps its identity. Its cluster restarts.
    Forget(usize),
    /// A cluster is lost for good.
    Vanish(usize),
    /// A backup of a cluster starts at another address.
    StartTwin(usize),
    /// That copy, and not the real store, confirms a write or serves it.
    WriteThroughTwin,
    /// An operator registers the copy's address, which supersedes the old store.
    AdmitTwin,
}

impl Model for Search {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let (decisions, serving, enforced, proposed, is_fenced, was_taken_over, is_third_unlisted) = Default::default();
        let (members, has_all) = ([1, 2, 3], [true, false, false]);
        let mut state = State {
            decisions,
            members,
            has_all,
            serving,
            enforced,
            proposed,
            is_fenced,
            was_taken_over,
            is_third_unlisted,
            stores: Stores::default(),
        };
        (0..3).for_each(|cluster| state.join(cluster).unwrap());
        state.apply(Action::Upgrade(Rules::NEWEST)).unwrap();
        let order = (0..3).map(name).collect();
        let policy = Policy { mode: Mode::Automatic, order, durability: Durability::Remote, ..Policy::default() };
        let (placement, name) = (Placement::whole(name(0), VERSION), "shop".into());
        state.apply(Action::SetPolicy { namespace: id(), name, policy, placement }).unwrap();
        Vec::from_iter(self.next_state(&state, Event::Accept(None)))
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        events.extend([Event::Write, Event::Restart, Event::Reconcile(None), Event::Accept(None)]);
        events.extend(state.proposed.iter().copied().map(Event::Commit));
        match self.1 {
            Changes::Restores => events.extend((0..3).map(Event::Restore)),
            Changes::Forgetting => {
                events.push(Event::Exchange);
                events.extend((0..3).flat_map(|it| [Event::Forget(it), Event::Vanish(it)]));
            }
            Changes::Twins => {
                events.extend((0..3).map(Event::StartTwin).chain([Event::WriteThroughTwin, Event::AdmitTwin]))
            }
            Changes::Procedures => {
                for is_set in [true, false] {
                    events.extend([Event::SetLoggedList(is_set), Event::SetRecordedList(is_set)]);
                    events.extend((0..3).map(|founder| Event::Rebuild(founder, is_set)));
                }
            }
        }
        let active = number(&state.share().cluster);
        for other in (0..3).filter(|cluster| *cluster != active) {
            events.extend([Event::CatchUp, Event::HandOver, Event::TakeOver].map(|event| event(other)));
            events.extend([Event::Reconcile, Event::Accept].map(|event| event(Some(other))));
        }
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        let (mut state, share, namespace, revision) = (before.clone(), before.share(), id(), REVISION);
        let (active, protocol) = (number(&share.cluster), self.0);
        let gets_writes =
            |cluster: usize| (cluster != THIRD || !before.is_third_unlisted) && before.stores.gone != Some(cluster);
        (!before.stores.is_evidence_gone).then_some(())?;
        match event {
            Event::Write => {
                let writer = state.serving?;
                let is_confirmed = before.enforced.iter().all(|it| gets_writes(*it));
                (is_confirmed || protocol == Protocol::IgnoresUnlistedReplica).then_some(())?;
                (0..3).for_each(|it| {
                    state.has_all[it] &= it == writer || before.enforced.contains(&it) && gets_writes(it)
                });
                state.stores.twin.iter_mut().for_each(|(_, has_all)| *has_all = false);
                state.stores.seen_by.clear();
                before.enforced.iter().for_each(|replica| self.send_checkpoints(&mut state, writer, *replica));
            }
            Event::CatchUp(cluster) => {
                let writer = state.serving.filter(|_| gets_writes(cluster))?;
                state.has_all[cluster] |= state.has_all[writer];
                self.send_checkpoints(&mut state, writer, cluster);
            }
            Event::Reconcile(desired) => match protocol.step(before, &share, desired)? {
                Step::Enforce(enforced) => state.enforced = enforced.clusters().map(number).collect(),
                Step::Propose(replica) => {
                    state.proposed.insert(replica.as_ref().map(number).map(|it| (it, before.members[it])));
                    state.is_fenced = false;
                }
                Step::ConfirmMovedIds => return None,
            },
            Event::Commit(replica) => {
                let (sync_replica, member) = replica.map(|(cluster, id)| (name(cluster), MemberId(id))).unzip();
                state.apply(Action::SetSyncReplica(SetSyncReplica {
                    sync_replica,
                    member,
                    ..SetSyncReplica::none(namespace, &share)
                }))?;
                state.is_fenced = true;
            }
            Event::Accept(enforced) => {
                let is_ready = Enforced::only(enforced.map(name).as_ref()).covers(share.sync_replica.as_ref());
                (state.serving.is_none()
                    && before.stores.gone != Some(active)
                    && (is_ready || protocol == Protocol::ServesAtOnce))
                    .then_some(())?;
                let (by, member) = (name(active), Some(MemberId(state.members[active])));
                state.apply(Action::Accept(Accept {
                    namespace,
                    revision,
                    by,
                    member,
                    incarnation: 1,
                    versions: VersionMap::uniform(VERSION),
                }))?;
                (state.serving, state.enforced, state.is_fenced) = (Some(active), Vec::from_iter(enforced), true);
            }
            Event::HandOver(to) => {
                gets_writes(to).then_some(())?;
                state.has_all[to] |= state.has_all[state.serving?];
                self.send_checkpoints(&mut state, active, to);
                state.fail_over(&share, to, false)?;
            }
            Event::TakeOver(to) => state.fail_over(&share, to, true)?,
            Event::Restore(cluster) => state.restore(cluster, 2)?,
            Event::Restart => state.is_fenced = false,
            Event::SetLoggedList(has_third) => {
                let names = (0..3).filter(|it| *it != THIRD || has_third).map(name).collect();
                let clusters = ClusterList { names, config_version: 0 };
                state.apply(Action::SetClusters(SetClusters { namespace, clusters, is_recorded: false }))?;
            }
            Event::SetRecordedList(has_third) => state.is_third_unlisted = !has_third && active != THIRD,
            Event::Rebuild(founder, are_others_present) => state.rebuild(protocol, founder, are_others_present),
            Event::Exchange
            | Event::Forget(_)
            | Event::Vanish(_)
            | Event::StartTwin(_)
            | Event::WriteThroughTwin
            | Event::AdmitTwin => self.change_stores(&mut state, event)?,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_LOSS, |_, state: &State| {
                state.stores.is_evidence_gone || state.serving.is_none_or(|cluster| state.has_all[cluster])
            }),
            Property::sometimes("a cluster serves after a takeover", |_, it: &State| {
                it.was_taken_over && it.serving.is_some()
            }),
        ]
    }
}

impl Search {
    /// Tasks and their confirmations carry checkpoints. Only the third search needs to know.
    fn send_checkpoints(&self, state: &mut State, writer: usize, peer: usize) {
        if self.1 == Changes::Forgetting && self.0 != Protocol::ConfirmsWithoutCheckpoint {
            state.stores.seen_by.extend([(writer, peer), (peer, writer)]);
        }
    }

    fn change_stores(&self, state: &mut State, event: Event) -> Option<()> {
        let gone = state.stores.gone;
        let is_present = |cluster: &usize| gone != Some(*cluster);
        match event {
            Event::Exchange => {
                let pairs = (0..3).filter(is_present).flat_map(|one| (0..3).map(move |other| (one, other)));
                state.stores.seen_by.extend(pairs.filter(|(one, other)| one != other && is_present(other)));
            }
            Event::Forget(cluster) => {
                (is_present(&cluster) && state.has_all[cluster]).then_some(())?;
                let seen = state.stores.seen_by.iter().filter(|(store, _)| *store == cluster);
                let observers = Vec::from_iter(seen.map(|(_, observer)| *observer));
                if observers.iter().any(is_present) && self.0 != Protocol::TrustsIdentity {
                    return state.restore(cluster, 1);
                }
                let was_only_copy = (0..3).all(|other| other == cluster || !state.has_all[other]);
                let are_observers_gone = !observers.is_empty() && !observers.iter().any(is_present);
                (state.has_all[cluster], state.stores.is_evidence_gone) = (false, was_only_copy || are_observers_gone);
            }
            Event::Vanish(cluster) => {
                gone.is_none().then_some(())?;
                state.stores.gone = Some(cluster);
                state.serving.take_if(|serving| *serving == cluster);
            }
            Event::StartTwin(cluster) => {
                state.stores.twin.is_none().then_some(())?;
                state.stores.twin = Some((cluster, state.has_all[cluster]));
            }
            Event::WriteThroughTwin => {
                let (cluster, has_all) = state.stores.twin.filter(|_| self.0 == Protocol::AdmitsAnyStore)?;
                *state = self.next_state(state, Event::Write)?;
                (state.has_all[cluster], state.stores.twin) = (false, Some((cluster, has_all)));
            }
            Event::AdmitTwin => {
                let (cluster, _) = state.stores.twin?;
                // The old store runs on, and is the one that is refused now.
                state.stores.twin = Some((cluster, state.has_all[cluster]));
                state.restore(cluster, 1)?;
            }
            other => unreachable!("{other:?} is of every search"),
        }
        Some(())
    }
}

impl Protocol {
    fn step(self, state: &State, share: &Share, desired: Option<usize>) -> Option<Step> {
        state.serving?;
        let mut clusters = state.enforced.iter().copied().map(name);
        let (enforced, wanted) = (Enforced { replica: clusters.next(), next: clusters.next() }, desired.map(name));
        let replicas = Replicas {
            logged: share.sync_replica.as_ref(),
            desired: wanted.as_ref(),
            enforced: &enforced,
            has_unconfirmed_ids: false,
            is_complete: state.enforced.last().is_some_and(|cluster| state.has_all[*cluster]),
            is_fenced: state.is_fenced || self == Self::Unfenced,
        };
        match (self, desired) {
            (Self::EntersLogFirst, Some(new)) if replicas.logged != replicas.desired => {
                state.has_all[new].then_some(Step::Propose(wanted))
            }
            (Self::LeavesShardsFirst, None) if replicas.logged.is_some() && enforced.replica.is_some() => {
                Some(Step::Enforce(Enforced::default()))
            }
            _ => replicas.next_step(),
        }
    }
}

impl State {
    fn decisions(&self) -> Decisions {
        Decisions::try_from(&wire::Decisions::decode(&*self.decisions).unwrap()).unwrap()
    }

    fn share(&self) -> Share {
        self.decisions().namespaces[&id()].home().clone()
    }

    /// Returns `None` if the state machine refuses the entry.
    fn apply(&mut self, action: Action) -> Option<()> {
        let (mut decisions, (requester, reason)) = (self.decisions(), Default::default());
        decisions.apply(REVISION + 1, &Command { at: Timestamp::ZERO, requester, reason, ticket: 1, action }).ok()?;
        self.store(decisions);
        Some(())
    }

    /// A cluster gets a new store, unless there have been `limit` restores.
    fn restore(&mut self, cluster: usize, limit: u64) -> Option<()> {
        (self.members.iter().map(|id| id / 10).sum::<u64>() < limit).then_some(())?;
        let old = MemberId(self.members[cluster]);
        (self.members[cluster], self.has_all[cluster]) = (old.0 + 10, false);
        self.serving.take_if(|serving| *serving == cluster);
        self.join(cluster)?;
        self.apply(Action::Leave(old))
    }

    /// The operator accepts what the new quorum's active cluster lacks. The survivor's copy of the log may be old, so the other
    /// clusters may lack anything.
    fn rebuild(&mut self, protocol: Protocol, founder: usize, are_others_present: bool) {
        let (decisions, before) = (self.decisions(), self.share());
        let me = decisions.cluster(&name(founder)).unwrap().clone();
        let records = BTreeMap::from([(id(), decisions.namespaces[&id()].placement.clone())]);
        let present = decisions.members.keys().copied().filter(|_| are_others_present).collect();
        let founder = Founder { me: &me, records: &records, now: Timestamp::ZERO, known_index: 0 };
        let mut new = founder.rebuild(&Remains { decisions, present, ..Remains::default() });
        (new.index, new.members) = (REVISION + 1, self.decisions().members);
        let governed = new.namespaces.get_mut(&id()).unwrap();
        governed.governed_from = REVISION + 1;
        let share = governed.shares.values_mut().next().unwrap();
        if protocol == Protocol::RebuildKeepsReplica && share.cluster == before.cluster {
            (share.sync_replica, share.in_sync) = (before.sync_replica, before.in_sync);
        }
        self.has_all = [0, 1, 2].map(|cluster| name(cluster) == share.cluster);
        (self.serving, self.enforced, self.proposed) = Default::default();
        self.store(new);
    }

    fn store(&mut self, mut decisions: Decisions) {
        (decisions.journal, decisions.last_takeover) = Default::default();
        for governed in decisions.namespaces.values_mut() {
            governed.placement = Placement::whole(governed.home().cluster.clone(), VERSION);
            for share in governed.shares.values_mut() {
                self.proposed.retain(|_| share.revision == REVISION);
                (share.revision, share.unprotected_since) = (REVISION, None);
            }
        }
        self.decisions = wire::Decisions::from(&decisions).encode_to_vec();
    }

    fn join(&mut self, cluster: usize) -> Option<()> {
        let versions = Some(Versions { initial: ClusterId(cluster as i32 + 1), increment: 10 });
        let (id, name) = (MemberId(self.members[cluster]), name(cluster));
        self.apply(Action::Join(Peer { id, name, address: String::new(), versions, joined: 0 }))
    }

    fn fail_over(&mut self, share: &Share, to: usize, is_automatic: bool) -> Option<()> {
        (self.serving, self.enforced, self.was_taken_over) = (None, Vec::new(), is_automatic);
        self.apply(Action::Failover(Failover {
            namespace: id(),
            ids: IdSet::ALL,
            revision: REVISION,
            from: share.cluster.clone(),
            to: name(to),
            version: VERSION,
            is_forced_takeover: is_automatic && share.ownership != Ownership::Vacant,
            is_complete: !is_automatic,
            is_automatic,
            purpose: Default::default(),
        }))
    }
}

const NAMES: [&str; 3] = ["a", "b", "c"];
const THIRD: usize = 2;
const REVISION: u64 = 1;
const VERSION: FailoverVersion = FailoverVersion(1);

pub(crate) fn id() -> NamespaceId {
    NamespaceId::from_bytes([1; 16])
}

pub(crate) fn name(cluster: usize) -> ClusterName {
    NAMES[cluster].into()
}

pub(crate) fn number(name: &ClusterName) -> usize {
    NAMES.iter().position(|known| *known == name.as_str()).unwrap()
}
