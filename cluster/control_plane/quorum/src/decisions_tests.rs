//! The state machine, entry by entry.

use std::time::Duration;

use proto::meridian::quorum::v1 as wire;
use replicator_types::{
    ids::{ClusterId, NamespaceId},
    placement::{IdSet, Placement, VersionMap},
    time::Timestamp,
    version::FailoverVersion,
};

use crate::{
    Accept, Action, Command, Decisions, Durability, Governed, Kind, Loss, MemberId, Mode, Ownership, Peer, Policy,
    Rules, SetSyncReplica, Share, command::Failover, peer::Versions, pending_failover::Cause, transitions::Refusal,
};

fn id() -> NamespaceId {
    NamespaceId::from_bytes([1; 16])
}

/// Clusters `a` and `b`, a witness, and the decisions so far.
struct Log {
    decisions: Decisions,
    index: u64,
}

impl Log {
    fn new() -> Self {
        Self::under(Rules::NEWEST)
    }

    fn under(rules: Rules) -> Self {
        let mut log = Self { decisions: Decisions { rules, ..Decisions::default() }, index: 0 };
        for (number, name) in [(1, "a"), (2, "b"), (3, "w")] {
            let versions = (name != "w").then_some(Versions { initial: ClusterId(number), increment: 10 });
            let id = MemberId(u64::from(number.unsigned_abs()));
            let peer = Peer { id, name: name.into(), address: format!("{name}:1"), versions, joined: 0 };
            log.append(Action::Join(peer)).unwrap();
        }
        log
    }

    /// Appends and applies a command, and checks that command and state survive a round trip through the wire format.
    fn append(&mut self, action: Action) -> Result<(), Refusal> {
        self.index += 1;
        let is_takeover = matches!(action, Action::Failover(Failover { is_forced_takeover: true, .. }));
        let requester = if is_takeover { crate::command::QUORUM } else { "who" }.into();
        let command = Command { at: Timestamp(7), requester, reason: "why".into(), ticket: 9, action };
        assert_eq!(Command::try_from(&wire::Order::from(&command)), Ok(command.clone()));
        let verdict = self.decisions.apply(self.index, &command);
        assert_eq!(Decisions::try_from(&wire::Decisions::from(&self.decisions)).as_ref(), Ok(&self.decisions));
        verdict
    }

    fn policy(&mut self, mode: Mode) -> Result<(), Refusal> {
        let policy = Policy { mode, order: vec!["a".into(), "b".into()], ..Policy::default() };
        let placement = Placement::whole("a".into(), FailoverVersion(1));
        self.append(Action::SetPolicy { namespace: id(), name: "shop".into(), policy, placement })
    }

    fn accept(&mut self, by: &str, revision: u64, version: i64) -> Result<(), Refusal> {
        let versions = VersionMap::uniform(FailoverVersion(version));
        let member = self.decisions.cluster(&by.into()).map(|peer| peer.id);
        self.append(Action::Accept(Accept {
            namespace: id(),
            revision,
            by: by.into(),
            member,
            incarnation: 5,
            versions,
        }))
    }

    fn fail_over(&mut self, to: &str, is_forced_takeover: bool) -> Result<(), Refusal> {
        self.move_ids(&IdSet::ALL, to, if is_forced_takeover { Cause::Fault } else { Cause::Force })
    }

    fn move_ids(&mut self, ids: &IdSet, to: &str, cause: Cause) -> Result<(), Refusal> {
        let Share { revision, cluster: from, ids, .. } = self.governed().part(ids).unwrap();
        self.append(Action::Failover(Failover {
            namespace: id(),
            ids,
            revision,
            from,
            to: to.into(),
            version: FailoverVersion(1),
            is_forced_takeover: cause == Cause::Fault,
            is_complete: cause == Cause::Handover,
            is_automatic: cause != Cause::Force,
            purpose: Default::default(),
        }))
    }

    /// Replaces a cluster's member by that of a restored store.
    fn restore(&mut self, cluster: &str) {
        let old = self.decisions.cluster(&cluster.into()).unwrap().clone();
        self.append(Action::Join(Peer { id: MemberId(4), ..old.clone() })).unwrap();
        self.append(Action::Leave(old.id)).unwrap();
    }

    fn set_sync_replica(&mut self, revision: u64, sync_replica: Option<&str>) -> Result<(), Refusal> {
        let member = sync_replica.and_then(|name| self.decisions.cluster(&name.into())).map(|peer| peer.id);
        let (sync_replica, none) = (sync_replica.map(Into::into), SetSyncReplica::none(id(), self.shop()));
        self.append(Action::SetSyncReplica(SetSyncReplica { revision, member, sync_replica, ..none }))
    }

    fn governed(&self) -> &Governed {
        &self.decisions.namespaces[&id()]
    }

    fn shop(&self) -> &Share {
        self.governed().home()
    }

    fn share(&self, cluster: &str) -> Share {
        self.governed().shares[&cluster.into()].clone()
    }

    fn place(&self) -> (&str, i64, Ownership) {
        let shop = self.shop();
        (shop.cluster.as_str(), self.governed().placement.home().version.0, shop.ownership)
    }
}

#[test]
fn a_namespace_is_taken_over_only_from_a_cluster_that_needs_a_lease() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    assert_eq!(log.place(), ("a", 1, Ownership::Unleased));
    let refused = log.fail_over("b", true).unwrap_err();
    assert_eq!(refused, "the active cluster may be serving the namespace without a lease");
    let revision = log.shop().revision;
    log.accept("a", revision, 1).unwrap();
    assert_eq!(log.place(), ("a", 1, Ownership::Held(5)));
    log.fail_over("b", true).unwrap();
    assert_eq!(log.place(), ("b", 2, Ownership::Vacant));
    assert_eq!(log.decisions.last_takeover[&"a".into()], log.index);
    let late = log.accept("a", revision, 1).unwrap_err();
    assert_eq!(late, "the namespace is active in cluster b");
}

#[test]
fn a_takeover_is_forgotten_with_the_last_member_of_its_cluster() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    log.accept("a", log.shop().revision, 1).unwrap();
    log.fail_over("b", true).unwrap();
    log.restore("a");
    assert_eq!(log.decisions.last_takeover.len(), 1);
    log.append(Action::Leave(MemberId(4))).unwrap();
    assert_eq!(log.decisions.last_takeover.len(), 0);
}

#[test]
fn after_a_pause_a_cluster_may_not_know_that_it_needs_a_lease_again() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    log.accept("a", log.shop().revision, 1).unwrap();
    for is_paused in [true, false] {
        log.append(Action::Pause { namespace: None, is_paused }).unwrap();
        assert_eq!(log.place(), ("a", 1, Ownership::Unleased));
        assert!(log.fail_over("b", true).is_err());
    }
    // The namespace was failed over manually in the meantime.
    log.accept("b", log.shop().revision, 12).unwrap();
    assert_eq!(log.place(), ("b", 12, Ownership::Held(5)));
    let kinds: Vec<_> = log.decisions.journal.iter().skip(3).map(|entry| entry.kind.clone()).collect();
    let failed_over =
        Kind::FailedOver { from: "a".into(), to: "b".into(), version: FailoverVersion(12), loss: Loss::Unjudged };
    assert_eq!(kinds, [Kind::Policy, Kind::Paused, Kind::Resumed, failed_over]);
}

#[test]
fn a_cluster_gets_a_namespace_only_if_it_knows_that_it_needs_a_lease() {
    let mut log = Log::new();
    for mode in [Mode::Automatic, Mode::Manual, Mode::Automatic] {
        log.policy(mode).unwrap();
        assert_eq!(log.governed().governed_from, log.index);
    }
    for namespace in [None, Some(id())] {
        log.append(Action::Pause { namespace, is_paused: true }).unwrap();
        log.append(Action::Pause { namespace, is_paused: false }).unwrap();
        assert_eq!(log.governed().governed_from, log.index);
    }
}

#[test]
fn in_a_stored_log_of_the_first_rules_only_the_replica_may_take_a_namespace() {
    let mut log = Log::under(Rules::default());
    log.policy(Mode::Automatic).unwrap();
    log.accept("a", log.shop().revision, 1).unwrap();
    let revision = log.shop().revision;
    log.set_sync_replica(revision, Some("c")).unwrap();
    let refused = log.fail_over("b", true).unwrap_err();
    assert_eq!(refused, "cluster c has every acknowledged write, and b may not: fail over to c");
    let late = log.set_sync_replica(revision, None).unwrap_err();
    assert_eq!(late, "another decision about the namespace was made in the meantime");
    log.set_sync_replica(log.shop().revision, None).unwrap();
    log.fail_over("b", true).unwrap();
    assert_eq!(log.place(), ("b", 2, Ownership::Vacant));
    let kinds: Vec<_> = log.decisions.journal.iter().rev().take(3).map(|entry| entry.kind.clone()).collect();
    let failed_over =
        Kind::FailedOver { from: "a".into(), to: "b".into(), version: FailoverVersion(2), loss: Loss::Unjudged };
    assert_eq!(kinds, [failed_over, Kind::SyncReplicaCleared, Kind::SyncReplicaSet("c".into())]);
}

#[test]
fn what_a_policy_needs() {
    let mut log = Log::new();
    log.append(Action::Leave(MemberId(3))).unwrap();
    let refused = log.policy(Mode::Automatic).unwrap_err();
    assert!(refused.starts_with("needs a quorum of at least three members"), "{refused}");
    log.policy(Mode::Recommend).unwrap();
    log.append(Action::Leave(MemberId(2))).unwrap();
    let stranger = Policy { order: vec!["a".into(), "b".into()], mode: Mode::Recommend, ..Policy::default() };
    assert_eq!(stranger.check(&log.decisions).unwrap_err(), "names cluster b, which has no member in the quorum");
    assert_eq!(Policy::default().minimum_stay, Duration::from_secs(300));
}

/// `a` serves the namespace with durability `remote`, and has dropped its replica `b`.
fn after_a_dropped_replica(rules: Rules, allows_data_loss: bool) -> Log {
    let mut log = Log::under(rules);
    log.policy(Mode::Automatic).unwrap();
    let Governed { name, policy, placement, .. } = log.governed().clone();
    let policy = Policy { durability: Durability::Remote, allows_data_loss, ..policy };
    log.append(Action::SetPolicy { namespace: id(), name, policy, placement }).unwrap();
    log.accept("a", log.shop().revision, 1).unwrap();
    for replica in [Some("b"), None] {
        log.set_sync_replica(log.shop().revision, replica).unwrap();
    }
    log
}

#[test]
fn a_dropped_replica_is_promoted_only_by_choice_and_the_journal_records_the_risk() {
    let mut forced = after_a_dropped_replica(Rules::NEWEST, false);
    assert_eq!(forced.fail_over("b", true), Err("cluster b may lack acknowledged writes".into()));
    forced.fail_over("b", false).unwrap();
    let mut allowed = after_a_dropped_replica(Rules::NEWEST, true);
    allowed.fail_over("b", true).unwrap();
    for log in [forced, allowed] {
        let reason = &log.decisions.journal.back().unwrap().reason;
        assert_eq!(reason, "why; b was not in sync, so acknowledged writes may be lost");
    }
}

#[test]
fn only_force_may_lose_writes() {
    let log = after_a_dropped_replica(Rules::NEWEST, false);
    let allows = |cause: Cause, share: &Share| {
        cause.check(&log.decisions, (log.governed(), share), &"b".into(), cause == Cause::Handover).is_ok()
    };
    let allowed = |share| [Cause::Fault, Cause::TakeBack, Cause::Handover, Cause::Force].map(|it| allows(it, share));
    assert_eq!(allowed(log.shop()), [false, false, true, true]);
    let restored = Share { in_sync: Default::default(), ..log.shop().clone() };
    assert_eq!(allowed(&restored), [false, false, false, true]);
    let in_sync = ["a", "b"].map(|name| log.decisions.cluster(&name.into()).unwrap().id).into();
    let accepted = Share { in_sync, ..log.shop().clone() };
    assert_eq!(allowed(&accepted), [true, false, true, true]);
    let is_complete = false;
    let voided = Cause::Handover.check(&log.decisions, (log.governed(), &accepted), &"b".into(), is_complete);
    assert_eq!(voided.unwrap_err(), "another decision about the namespace was made in the meantime");
    assert!(allows(Cause::TakeBack, &Share { ownership: Ownership::Vacant, ..accepted.clone() }));
}

#[test]
fn a_stored_log_of_the_first_rules_is_applied_without_in_sync_sets() {
    let mut log = after_a_dropped_replica(Rules::default(), false);
    log.fail_over("b", true).unwrap();
    assert_eq!((log.shop().in_sync.len(), log.shop().unprotected_since), (0, None));
    assert_eq!(log.decisions.journal.back().unwrap().reason, "why");
}

#[test]
fn the_upgrade_of_a_stored_log_drops_only_a_replica_of_the_first_rules() {
    for (rules, in_sync) in [(0, &[1][..]), (1, &[1, 2]), (2, &[1, 2])] {
        let mut log = after_a_dropped_replica(Rules(rules), false);
        log.set_sync_replica(log.shop().revision, Some("b")).unwrap();
        log.append(Action::Upgrade(Rules::NEWEST)).unwrap();
        assert_eq!(Vec::from_iter(log.shop().in_sync.iter().map(|id| id.0)), in_sync);
        assert_eq!((log.shop().sync_replica.is_some(), log.shop().ownership), (rules != 0, Ownership::Held(5)));
    }
}

#[test]
fn a_pause_shrinks_the_in_sync_set_and_the_journal_says_so() {
    let mut log = after_a_dropped_replica(Rules::NEWEST, false);
    log.set_sync_replica(log.shop().revision, Some("b")).unwrap();
    assert_eq!(log.shop().in_sync, [MemberId(1), MemberId(2)].into());
    log.append(Action::Pause { namespace: None, is_paused: true }).unwrap();
    assert_eq!(log.shop().in_sync, [MemberId(1)].into());
    assert_eq!(log.decisions.journal.back().unwrap().kind, Kind::SyncReplicaCleared);
}

#[test]
fn a_cluster_that_is_restored_before_its_first_lease_serves_its_backup_only_by_choice() {
    let mut log = after_a_dropped_replica(Rules::NEWEST, false);
    let pause_and_resume = |log: &mut Log| {
        for is_paused in [true, false] {
            log.append(Action::Pause { namespace: None, is_paused }).unwrap();
        }
    };
    pause_and_resume(&mut log);
    log.restore("a");
    assert_eq!(log.accept("a", log.shop().revision, 10_001), Err("cluster a may lack acknowledged writes".into()));
    pause_and_resume(&mut log);
    log.accept("a", log.shop().revision, 10_001).unwrap();
}

fn europe() -> IdSet {
    IdSet::select("eu-", 100)
}

/// With durability `remote`, `a` has handed the prefix `eu-` over to `b`. Each is the replica of the other.
fn split() -> Log {
    let mut log = after_a_dropped_replica(Rules::NEWEST, false);
    log.set_sync_replica(log.shop().revision, Some("b")).unwrap();
    log.move_ids(&europe(), "b", Cause::Handover).unwrap();
    assert_eq!((log.share("a").ownership, log.share("b").ownership), (Ownership::Held(5), Ownership::Vacant));
    log.accept("b", log.share("b").revision, 0).unwrap();
    log
}

#[test]
fn a_move_drops_the_replica_of_neither_side() {
    let mut log = split();
    log.move_ids(&IdSet::select("", 5).without(&europe()), "b", Cause::Handover).unwrap();
    for (cluster, replica) in [("a", "b"), ("b", "a")] {
        let share = log.share(cluster);
        assert_eq!((share.complete_replica(), share.ownership), (Some(&replica.into()), Ownership::Held(5)));
    }
}

#[test]
fn a_takeover_leaves_the_surviving_share_with_its_lease_and_remembers_the_split() {
    let mut log = split();
    let placed = log.governed().placed.clone();
    log.move_ids(&europe(), "a", Cause::Fault).unwrap();
    assert_eq!((log.place(), log.governed().placement.version_of(&europe()).0), (("a", 1, Ownership::Held(5)), 11));
    assert_eq!(log.shop().unconfirmed, europe(), "b may return without writes that it has sent to a");
    assert_eq!(log.governed().failbacks(log.shop()), [("b".into(), log.shop().only(&europe()))]);
    log.move_ids(&europe(), "b", Cause::Handover).unwrap();
    assert_eq!(log.governed().placed, placed);
    log.accept("b", log.share("b").revision, 0).unwrap();
    log.move_ids(&europe(), "a", Cause::Handover).unwrap();
    assert_eq!(log.governed().failbacks(log.shop()), [], "an operator has ended the split");
}

/// Another decision has voided the step-down, so the leader has asked for one itself.
#[test]
fn a_handover_that_is_not_known_to_be_complete_still_places_its_ids() {
    let mut log = after_a_dropped_replica(Rules::NEWEST, true);
    log.move_ids(&europe(), "b", Cause::TakeBack).unwrap();
    assert_eq!(log.governed().failbacks(&log.share("b")), []);
}

#[test]
fn a_replica_takes_moved_ids_only_when_it_has_their_earlier_writes() {
    let mut log = split();
    log.move_ids(&europe(), "a", Cause::Fault).unwrap();
    assert_eq!(log.move_ids(&IdSet::ALL, "b", Cause::Fault), Err("cluster b may lack acknowledged writes".into()));
    log.set_sync_replica(log.shop().revision, Some("b")).unwrap();
    assert_eq!(log.shop().unconfirmed, europe(), "that entry only fences");
    let (sync_replica, none) = (Some("b".into()), SetSyncReplica::none(id(), log.shop()));
    log.append(Action::SetSyncReplica(SetSyncReplica { sync_replica, moved_ids: crate::MovedIds::Confirmed, ..none }))
        .unwrap();
    log.move_ids(&IdSet::ALL, "b", Cause::Fault).unwrap();
    assert_eq!(log.governed().placement, Placement::whole("b".into(), FailoverVersion(12)));
}

#[test]
fn a_restored_cluster_gets_no_further_ids_unless_an_operator_accepts_the_loss() {
    let mut log = split();
    log.restore("a");
    assert_eq!(log.move_ids(&europe(), "a", Cause::Handover), Err("cluster a may lack acknowledged writes".into()));
    log.move_ids(&europe(), "a", Cause::Force).unwrap();
    let moved = log.decisions.journal.iter().rfind(|it| matches!(it.kind, Kind::FailedOver { .. })).unwrap();
    assert!(matches!(moved.kind, Kind::FailedOver { loss: Loss::Possible, .. }), "{moved:?}");
    log.accept("a", log.shop().revision, 10_001).unwrap();
}

/// Cluster a was restored while its share had no replica, and has become the replica of b.
fn with_lost_share() -> Log {
    let mut log = split();
    let drop_replica = SetSyncReplica::none(id(), &log.share("a"));
    log.append(Action::SetSyncReplica(drop_replica)).unwrap();
    log.restore("a");
    log.accept("a", log.share("a").revision, 0).unwrap();
    let (sync_replica, none) = (Some("a".into()), SetSyncReplica::none(id(), &log.share("b")));
    log.append(Action::SetSyncReplica(SetSyncReplica { sync_replica, member: Some(MemberId(4)), ..none })).unwrap();
    log
}

#[test]
fn a_cluster_takes_a_share_over_while_its_lost_ids_wait_for_an_operator() {
    let (mut log, lost) = (with_lost_share(), europe().complement());
    log.move_ids(&europe(), "a", Cause::Fault).unwrap();
    assert_eq!((&log.shop().ids, &log.shop().lost), (&IdSet::ALL, &lost));
    for cause in [Cause::Fault, Cause::Handover] {
        assert_eq!(log.move_ids(&lost, "b", cause), Err("cluster b may lack acknowledged writes".into()));
    }
    log.move_ids(&europe(), "b", Cause::Handover).unwrap();
    log.move_ids(&lost, "b", Cause::Force).unwrap();
    let moved = log.decisions.journal.iter().rfind(|it| matches!(it.kind, Kind::FailedOver { .. })).unwrap();
    assert!(matches!(moved.kind, Kind::FailedOver { loss: Loss::Possible, .. }), "{moved:?}");
    assert_eq!(log.shop().lost, IdSet::NONE);
}

#[test]
fn ids_that_join_lost_ones_get_a_higher_version() {
    let mut log = split();
    log.append(Action::SetSyncReplica(SetSyncReplica::none(id(), &log.share("b")))).unwrap();
    log.restore("b");
    log.accept("b", log.share("b").revision, 0).unwrap();
    log.move_ids(&europe().complement(), "b", Cause::Handover).unwrap();
    let versions = [europe(), europe().complement()].map(|ids| log.governed().placement.version_of(&ids).0);
    assert_eq!(versions, [2, 12]);
}

#[test]
fn all_ids_can_be_lost() {
    let mut log = split();
    log.append(Action::SetSyncReplica(SetSyncReplica::none(id(), &log.share("a")))).unwrap();
    log.restore("a");
    // The lost store had taken the other share without the quorum, before that share had a lease.
    let shares = &mut log.decisions.namespaces.get_mut(&id()).unwrap().shares;
    shares.get_mut(&"b".into()).unwrap().ownership = Ownership::Unleased;
    log.accept("a", log.governed().revision_of(&"a".into(), &IdSet::ALL).unwrap(), 11).unwrap();
    assert_eq!(log.shop().lost, IdSet::ALL);
}

#[test]
fn a_pause_gives_lost_ids_a_new_version() {
    let mut log = with_lost_share();
    log.append(Action::Pause { namespace: Some(id()), is_paused: true }).unwrap();
    let versions = [europe().complement(), europe()].map(|ids| log.governed().placement.version_of(&ids).0);
    assert_eq!((log.share("a").lost, versions), (IdSet::NONE, [10_011, 2]));
}

#[test]
fn a_restored_cluster_does_not_accept_a_share_that_a_replica_can_take() {
    let mut log = split();
    log.restore("a");
    assert_eq!(log.accept("a", log.share("a").revision, 0), Err("cluster a may lack acknowledged writes".into()));
}

#[test]
fn a_split_that_races_with_the_policy_enters_the_log() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    let (member, versions) = (Some(MemberId(2)), VersionMap::uniform(FailoverVersion(2)).only(&europe()));
    let accept = Accept { namespace: id(), revision: log.index, by: "b".into(), member, incarnation: 6, versions };
    log.append(Action::Accept(accept)).unwrap();
    assert_eq!((log.share("b").ids, log.share("b").ownership), (europe(), Ownership::Held(6)));
    assert_eq!((log.share("a").ids, log.share("a").ownership), (europe().complement(), Ownership::Unleased));
}

#[test]
fn a_policy_that_becomes_automatic_has_zero_rpo_unless_told_otherwise() {
    use Durability::{Local, Remote, RemoteOrWait};
    use Mode::{Automatic, Manual, Recommend};
    for (before, mode, expected) in [
        ((Manual, Local), Automatic, Remote),
        ((Recommend, Local), Automatic, Remote),
        ((Automatic, Local), Automatic, Local),
        ((Automatic, RemoteOrWait), Automatic, RemoteOrWait),
        ((Automatic, Remote), Manual, Local),
    ] {
        let mut policy = Policy { mode, ..Policy::default() };
        policy.omit_durability(&Policy { mode: before.0, durability: before.1, ..Policy::default() });
        assert_eq!(policy.durability, expected, "from {before:?} to {mode:?}");
    }
}
