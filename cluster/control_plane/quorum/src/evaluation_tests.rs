//! Evacuated clusters and groups, in a quorum of the clusters `a` to `c`.

use std::time::Duration;

use replicator_types::{
    ids::{ClusterId, NamespaceId},
    namespace::GroupMembership,
    placement::{IdSet, Placement, VersionMap},
    time::Timestamp,
    version::FailoverVersion,
};

use crate::{
    Action, ClusterFault, Command, Decisions, MemberId, Mode, MonotonicTime, NamespaceStatus, Obstacle, Ownership,
    Peer, Policy, Report, Rules, evaluation::Evaluator, observed::Observed, peer::Versions, reports::Reports,
};

/// When the reports arrive: an hour after the namespaces became active.
const NOW: MonotonicTime = MonotonicTime(Duration::from_secs(3_600));

/// Evaluates the namespaces `n0`, `n1` and so on, which are active in the clusters of these letters. `status` gets a cluster
/// and a namespace's number.
fn findings(active: &str, down: &str, status: impl Fn(char, u8) -> NamespaceStatus) -> Vec<String> {
    findings_after(active, down, status, |_, _| NOW)
}

/// `change` also returns the time of the evaluation.
fn findings_after(
    active: &str,
    down: &str,
    status: impl Fn(char, u8) -> NamespaceStatus,
    change: impl FnOnce(&mut Decisions, &mut Reports) -> MonotonicTime,
) -> Vec<String> {
    let mut decisions = Decisions { rules: Rules::NEWEST, ..Decisions::default() };
    let (mut reports, now) = (Reports::default(), NOW);
    for (name, number) in ('a'..='c').zip(1..) {
        let (id, versions) = (MemberId(number as u64), Some(Versions { initial: ClusterId(number), increment: 10 }));
        decisions
            .members
            .insert(id, Peer { id, name: name.to_string().into(), address: String::new(), versions, joined: 0 });
        let fault = ClusterFault { text: "it is down".into(), lasted: Duration::from_secs(10), is_down: true };
        let statuses =
            (0..).take(active.len()).map(|it| (NamespaceId::from_bytes([9 - it; 16]), status(name, it))).collect();
        reports.record(
            id,
            now,
            Report { applied: 99, fault: down.contains(name).then_some(fault), statuses, ..Report::default() },
        );
    }
    for (cluster, number) in active.chars().zip(0..) {
        let order = vec!["a".into(), "b".into(), "c".into()];
        let action = Action::SetPolicy {
            namespace: NamespaceId::from_bytes([9 - number; 16]),
            name: format!("n{number}"),
            policy: Policy { mode: Mode::Automatic, order, fails_back: true, ..Policy::default() },
            placement: Placement::whole(cluster.to_string().into(), FailoverVersion(cluster as i64 - 'a' as i64 + 1)),
        };
        let (requester, reason) = Default::default();
        decisions.apply(1, &Command { at: Timestamp::ZERO, requester, reason, ticket: 1, action }).unwrap();
    }
    let observed = &mut Observed::default();
    observed.update(&decisions, |_| false, MonotonicTime::default());
    let (leader_since, now) = (now, change(&mut decisions, &mut reports));
    let evaluator =
        Evaluator { decisions: &decisions, reports: &reports, voters: &[1, 2, 3], now, observed, leader_since };
    let line = |it: crate::Finding| match it.to {
        Ok(to) if !it.ids.is_all() => format!("{} ({}) to {to}", it.name, it.ids),
        Ok(to) => format!("{} {} {to}", it.name, if it.is_graceful { "to" } else { "by force to" }),
        Err(why) => format!("{} stays: {why}", it.name),
    };
    evaluator.findings().into_iter().map(line).collect()
}

fn grouped(number: u8, obstacle: bool) -> NamespaceStatus {
    let group = Some(GroupMembership { group: "g".into(), position: number.into() });
    NamespaceStatus {
        group,
        obstacle: obstacle.then(|| Obstacle::Namespace("it lags".into())),
        ..NamespaceStatus::default()
    }
}

#[test]
fn a_failback_outdates_the_last_report_of_a_lost_cluster() {
    let failed_back_but_in_b = |cluster, _| NamespaceStatus {
        evacuated: Vec::from_iter((cluster == 'b').then(|| "a".into())),
        evacuation_numbers: [("a".into(), if cluster == 'b' { 1 } else { 2 })].into(),
        ..Default::default()
    };
    assert_eq!(findings("b", "b", failed_back_but_in_b), ["n0 by force to a"]);
}

#[test]
fn an_evacuated_cluster_gets_nothing_even_if_it_does_not_know() {
    let plain = |_, _| NamespaceStatus::default();
    let known_in_b = |cluster, _| NamespaceStatus {
        evacuated: Vec::from_iter((cluster == 'b').then(|| "a".into())),
        ..Default::default()
    };
    assert_eq!(findings("b", "", plain), ["n0 to a"]);
    assert_eq!(findings("b", "", known_in_b), [""; 0]);
    assert_eq!(findings("b", "b", plain), ["n0 by force to a"]);
    assert_eq!(findings("b", "b", known_in_b), ["n0 by force to c"]);
    assert_eq!(findings("b", "bc", known_in_b), ["n0 stays: a: it is evacuated; c: it is down"]);
}

#[test]
fn an_evacuated_replica_takes_over_if_only_the_loss_has_kept_another_cluster_from_succeeding_it() {
    let a_is_evacuated = |_, _| NamespaceStatus { evacuated: vec!["a".into()], ..Default::default() };
    let a_is_the_replica = |decisions: &mut Decisions, _: &mut Reports| {
        let governed = decisions.namespaces.values_mut().next().unwrap();
        governed.policy.durability = crate::Durability::Remote;
        let share = governed.shares.values_mut().next().unwrap();
        (share.sync_replica, share.in_sync) = (Some("a".into()), [MemberId(1), MemberId(2)].into());
        NOW
    };
    assert_eq!(findings_after("b", "b", a_is_evacuated, a_is_the_replica), ["n0 by force to a"]);
    assert_eq!(
        findings_after("b", "bc", a_is_evacuated, a_is_the_replica),
        ["n0 stays: a: it is evacuated; c: it may lack acknowledged writes"]
    );
}

#[test]
fn quarantined_tasks_keep_a_namespace_down_only_if_its_policy_accepts_no_loss() {
    let has_quarantine =
        |_, _| NamespaceStatus { obstacle: Some(Obstacle::Quarantine("it has some".into())), ..Default::default() };
    let with_durability = |durability| {
        move |decisions: &mut Decisions, _: &mut Reports| {
            let governed = decisions.namespaces.values_mut().next().unwrap();
            governed.policy.durability = durability;
            let share = governed.shares.values_mut().next().unwrap();
            (share.sync_replica, share.in_sync) = (Some("a".into()), [MemberId(1), MemberId(2)].into());
            NOW
        }
    };
    let [local, remote] = [crate::Durability::Local, crate::Durability::Remote].map(with_durability);
    assert_eq!(findings_after("b", "b", has_quarantine, local), ["n0 by force to a"]);
    assert_eq!(findings_after("b", "", has_quarantine, local), [""; 0], "a failback can wait");
    assert_eq!(
        findings_after("b", "b", has_quarantine, remote),
        ["n0 stays: a: it has some; c: it may lack acknowledged writes"]
    );
}

#[test]
fn a_group_moves_in_order_to_a_cluster_that_suits_all_members() {
    let b_lags_for_the_last = |cluster, number| grouped(number, (cluster, number) == ('b', 2));
    assert_eq!(findings("aaa", "a", b_lags_for_the_last), ["n0 by force to c"]);
    assert_eq!(findings("caa", "a", b_lags_for_the_last), ["n1 by force to c"]);
    assert_eq!(findings("cca", "a", b_lags_for_the_last), ["n2 by force to c"]);
    assert_eq!(findings("ccc", "a", b_lags_for_the_last), [""; 0]);
    assert_eq!(findings("aaa", "ac", b_lags_for_the_last), ["n0 by force to b"], "no cluster suits all");
}

#[test]
fn a_group_fails_back_together_and_gathers_its_members_gracefully() {
    let healthy = |_, number| grouped(number, false);
    assert_eq!(findings("bbb", "", healthy), ["n0 to a"]);
    assert_eq!(findings("abb", "", healthy), ["n1 to a"]);
    assert_eq!(findings("bbb", "", |cluster, number| grouped(number, (cluster, number) == ('a', 1))), [""; 0]);
}

#[test]
fn a_member_does_not_stay_in_a_dead_cluster_for_the_sake_of_its_group() {
    let a_lags_for_the_second = |cluster, number| grouped(number, (cluster, number) == ('a', 1));
    assert_eq!(findings("abb", "b", a_lags_for_the_second), ["n1 by force to c", "n2 by force to a"]);
    assert_eq!(findings("acb", "b", a_lags_for_the_second), ["n1 stays: a: it lags", "n2 by force to a"]);
    let all_lag_for_the_first = |_, number| grouped(number, number == 0);
    assert_eq!(findings("aa", "a", all_lag_for_the_first), ["n0 stays: b: it lags; c: it lags", "n1 by force to b"]);
}

#[test]
fn a_member_that_cannot_be_fenced_does_not_hold_up_its_group() {
    let a_falls_silent = |decisions: &mut Decisions, reports: &mut Reports| {
        let later = NOW + Duration::from_secs(60);
        for id in [MemberId(2), MemberId(3)] {
            let report = reports.latest(id, later).unwrap().0.clone();
            reports.record(id, later, report);
        }
        decisions
            .namespaces
            .values_mut()
            .filter(|it| it.name != "n0")
            .flat_map(|it| it.shares.values_mut())
            .for_each(|it| it.ownership = Ownership::Held(1));
        later
    };
    let found = findings_after("aa", "", |_, number| grouped(number, false), a_falls_silent);
    assert_eq!(found, ["n0 stays: It has not taken a lease yet, and may still be serving", "n1 by force to b"]);
}

/// The findings when `a` is down, and has reported these lags of `b` and `c` in seconds.
fn findings_with_lags(lags: [Option<u64>; 2], max_lag: Option<u64>) -> Vec<String> {
    let known =
        ["b", "c"].into_iter().zip(lags).filter_map(|(name, lag)| Some((name.into(), Duration::from_secs(lag?))));
    let status = NamespaceStatus {
        lags: known.collect(),
        active_versions: VersionMap::uniform(FailoverVersion(1)),
        ..Default::default()
    };
    findings_after(
        "a",
        "a",
        |_, _| status.clone(),
        |decisions, _| {
            decisions.namespaces.values_mut().for_each(|it| it.policy.max_lag = max_lag.map(Duration::from_secs));
            NOW + Duration::from_secs(1)
        },
    )
}

#[test]
fn the_most_advanced_cluster_is_promoted() {
    assert_eq!(findings_with_lags([Some(9), Some(0)], None), ["n0 by force to c"]);
    assert_eq!(findings_with_lags([None, Some(60)], None), ["n0 by force to c"]);
    assert_eq!(findings_with_lags([Some(1), Some(0)], None), ["n0 by force to b"]);
    assert_eq!(findings_with_lags([None, None], None), ["n0 by force to b"]);
}

#[test]
fn a_maximum_lag_needs_evidence_and_counts_the_time_since_the_last_report() {
    assert_eq!(findings_with_lags([Some(29), None], Some(30)), ["n0 by force to b"]);
    let refusal = "n0 stays: b: it may lag by 31.0 s, and the policy's maximum is 30 s; \
                   c: its lag is unknown, and the policy has a maximum";
    assert_eq!(findings_with_lags([Some(30), None], Some(30)), [refusal]);
}

#[test]
fn a_failover_does_not_depend_on_the_wall_clock_that_dated_the_last_one() {
    let findings = findings_after(
        "a",
        "a",
        |_, _| NamespaceStatus::default(),
        |decisions, _| {
            decisions
                .namespaces
                .values_mut()
                .flat_map(|it| it.shares.values_mut())
                .for_each(|share| share.since = Timestamp::MAX);
            NOW
        },
    );
    assert_eq!(findings, ["n0 by force to b"]);
}

#[test]
fn a_share_goes_to_the_cluster_that_its_named_placement_prefers() {
    let split = |decisions: &mut Decisions, _: &mut Reports| {
        for governed in decisions.namespaces.values_mut() {
            let europe = Placement::whole("b".into(), FailoverVersion(2));
            let placement = governed.placement.with(&IdSet::select("eu-", 100), europe.home());
            *governed = crate::Governed::new("n0".into(), governed.policy.clone(), placement, 1, Timestamp::ZERO);
            governed.policy.minimum_stay = Duration::ZERO;
        }
        NOW
    };
    let preferring =
        |order: &[&str]| NamespaceStatus { order: order.iter().map(|it| (*it).into()).collect(), ..Default::default() };
    assert_eq!(findings_after("a", "", |_, _| preferring(&[]), split), [""; 0], "a split does not fail back");
    assert_eq!(findings_after("a", "b", |_, _| preferring(&[]), split), [r#"n0 (prefix "eu-") to a"#]);
    assert_eq!(findings_after("a", "b", |_, _| preferring(&["b", "c"]), split), [r#"n0 (prefix "eu-") to c"#]);
}
