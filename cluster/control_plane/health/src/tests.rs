//! Each check finds its fault in observations that are otherwise healthy.

use std::{sync::Arc, time::Duration};

use proto::meridian::{
    doctor::v1::{Facts, Heartbeat, TaskQueues},
    evacuation::v1::{Evacuation, Evacuations, Move},
    quorum::v1::{Decisions, GetQuorumResponse, Governed, Member, MemberStatus, Mode, Policy, Tenancy, Unadmitted},
    status::v1::{GetReplicationStatusResponse, PeerStatus},
    timeline::v1::{FailoverEntry, FailoverLog},
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{GroupMembership, Namespace},
    placement::{IdSet, Placement},
    time::{Timestamp, proto_duration},
    version::FailoverVersion,
};

use crate::{Contact, Observations, Route, Skew, departed, departed_ids, diagnose};

/// As seen by `b`: `shop` and `bank` are active in `a`.
fn healthy() -> Observations {
    let namespace = |name: &str| {
        Namespace::global(
            NamespaceId::from_bytes([1; 16]),
            name,
            vec!["a".into(), "b".into()],
            FailoverVersion(1),
            Duration::MAX,
        )
    };
    let facts = |peer: &str| Facts {
        replication: Some(GetReplicationStatusResponse {
            peers: vec![PeerStatus { cluster_name: peer.into(), connected: true, ..PeerStatus::default() }],
            ..Default::default()
        }),
        polled: [("shop".into(), TaskQueues { names: vec!["orders".into()] })].into(),
        ..Facts::default()
    };
    Observations {
        now: Timestamp::from_millis(1_000),
        here: "b".into(),
        has_asked_peers: true,
        peers: [(
            "a".into(),
            Contact {
                address: "a:7233".into(),
                last_answer: Some(Duration::ZERO),
                heartbeat: Some(Heartbeat::default()),
                ..Contact::default()
            },
        )]
        .into(),
        namespaces: ["bank", "shop"].map(namespace).map(Arc::new).into(),
        facts: [("a".into(), facts("b")), ("b".into(), facts("a"))].into(),
        drilled: ["bank".into(), "shop".into()].into(),
        ..Observations::default()
    }
}

fn findings(fault: impl FnOnce(&mut Observations)) -> Vec<String> {
    let mut seen = healthy();
    fault(&mut seen);
    let all = diagnose(&seen).findings.into_iter();
    all.map(|it| format!("{:?} {} {} [{}]", it.severity(), it.check, it.namespaces.join(","), it.command)).collect()
}

fn link<'a>(seen: &'a mut Observations, from: &str) -> &'a mut PeerStatus {
    &mut seen.facts.get_mut(&from.into()).unwrap().replication.as_mut().unwrap().peers[0]
}

#[test]
fn a_healthy_deployment_has_no_finding() {
    assert_eq!(findings(|_| {}), [""; 0]);
}

#[test]
fn a_second_copy_is_critical_only_for_itself() {
    let found = |name: &str, is_taken| {
        findings(|seen| seen.unadmitted = vec![Unadmitted { name: name.into(), is_taken, ..Unadmitted::default() }])
    };
    assert_eq!(found("a", true), ["Warning copies  []"]);
    assert_eq!(found("b", false), ["Warning copies  []"]);
    assert_eq!(found("b", true), ["Critical copies bank,shop []"]);
}

#[test]
fn an_asynchronous_automatic_policy_is_a_finding_unless_somebody_chose_it() {
    let found = |is_local_by_choice| {
        findings(|seen| {
            add_quorum(seen);
            let governed = &mut seen.quorum.decisions.as_mut().unwrap().namespaces[0];
            governed.policy.as_mut().unwrap().is_local_by_choice = is_local_by_choice;
        })
    };
    assert_eq!(found(true), [""; 0]);
    assert_eq!(found(false), ["Warning durability shop [meridian policy shop --durability remote]"]);
}

#[test]
fn no_drill_is_advised_in_an_outage() {
    let advises_drill = |words: &str| {
        let found = findings(|seen| {
            seen.drilled.clear();
            words.split_whitespace().for_each(|word| apply(seen, word));
        });
        found.iter().any(|finding| finding.contains("drill run"))
    };
    assert!(advises_drill("") && advises_drill("quorum"));
    for outage in
        ["silent", "refused", "a-full", "b-full", "quorum w-unheard", "quorum silent a-unheard b-active moved"]
    {
        assert!(!advises_drill(outage), "{outage}");
    }
}

#[test]
fn missing_writes_are_a_finding_unless_the_failover_had_zero_rpo() {
    let warns = |lossless: &[bool]| {
        let found = findings(|seen| {
            let entry = |is_lossless: &bool| FailoverEntry { is_lossless: *is_lossless, ..failover("a", "b", 2) };
            Arc::make_mut(&mut seen.failovers).entries.extend(lossless.iter().map(entry));
            seen.unmet.push(("shop".into(), Default::default()));
            (seen.unmet[0].1.cluster, seen.unmet[0].1.requirement) = ("b".into(), "third-cluster-writes".into());
        });
        found.iter().any(|finding| finding.contains("readiness"))
    };
    assert_eq!([&[][..], &[false], &[false, true], &[true]].map(warns), [true, true, true, false]);
}

/// Changes the observations as a word of the table says.
fn apply(seen: &mut Observations, word: &str) {
    let (a, long) = (seen.peers.get_mut(&"a".into()).unwrap(), Duration::from_secs(9));
    match word {
        "refused" => a.has_failed = true,
        "silent" => a.last_answer = Some(long),
        "long-silent" => a.last_answer = Some(10 * long),
        "no-heartbeat" => a.heartbeat = None,
        "a-outdated" => a.outdated_format = Some("cluster a has not finalized its upgrade".into()),
        "a-full" => a.heartbeat.as_mut().unwrap().fault = "full".into(),
        "a-refuses" => _ = a.heartbeat.as_mut().unwrap().refusals.insert("shop".into(), "no replica".into()),
        "a-empty" => (a.has_failed, a.has_other_database) = (true, true),
        "b-full" => seen.own.fault = "full".into(),
        "b-active" => activate_in_b(seen),
        "b-troubled" => seen.quorum.members[1].trouble = "slow".into(),
        "no-lease" => _ = seen.new_refusals.insert("shop".into(), "no lease".into()),
        "quorum" => add_quorum(seen),
        "a-unheard" => seen.quorum.members[0].heard = Some(proto_duration(long)),
        "never-leased" => seen.quorum.decisions.as_mut().unwrap().namespaces[0].set_tenancy(Tenancy::Unspecified),
        "w-unheard" => seen.quorum.members[2].heard = None,
        "moved" => Arc::make_mut(&mut seen.failovers)
            .entries
            .push(FailoverEntry { is_lossless: true, ..failover("a", "b", 2) }),
        "b-evacuated" => {
            let last = Evacuation { evacuated_namespaces: vec!["shop".into()], ..Default::default() };
            Arc::make_mut(&mut seen.evacuations).by_cluster.insert("b".into(), last);
        }
        other => panic!("{other} is no word of the table"),
    }
}

fn failover(from: &str, to: &str, failover_version: i64) -> FailoverEntry {
    FailoverEntry {
        namespace: "shop".into(),
        from_cluster: from.into(),
        to_cluster: to.into(),
        failover_version,
        ..Default::default()
    }
}

#[test]
fn each_outage_has_its_verdicts() {
    for row in include_str!("outages.txt").lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let (mut seen, cells) =
            (Observations { has_asked_peers: false, ..healthy() }, Vec::from_iter(row.split('|').map(str::trim)));
        seen.namespaces.remove(0);
        cells[0].split_whitespace().for_each(|word| apply(&mut seen, word));
        let route = match seen.route(&seen.namespaces[0]) {
            Route::Local => "serves",
            Route::Forwarded(_) => "forwards",
            Route::FailingOver(_) => "holds",
            Route::NotForwarded(_) | Route::Unavailable(_) => "fails",
        };
        let diagnosis = diagnose(&seen);
        let advice = diagnosis
            .findings
            .first()
            .map(|it| format!("{:?} {}", it.severity(), it.command.trim_start_matches("meridian ")));
        let routable = if seen.check_routable(None).is_ok() { "yes" } else { "no" };
        assert_eq!([cells[0], route, routable, advice.unwrap_or_default().trim(), &diagnosis.headline], cells[..]);
    }
}

#[test]
fn a_failback_returns_what_has_left_without_a_plan() {
    let returns = |entries: Vec<_>| !departed("a", &Evacuations::default(), &FailoverLog { entries }).is_empty();
    let graceful = FailoverEntry { writes_paused: Some(Default::default()), ..failover("a", "b", 2) };
    assert!(returns(vec![failover("a", "b", 2), failover("b", "c", 3)]));
    assert!(returns(vec![FailoverEntry { is_automatic: true, ..graceful.clone() }]));
    assert!(!returns(vec![graceful]));
    assert!(!returns(vec![failover("b", "a", 11), failover("a", "b", 2)]), "it is back, whatever the clocks say");
}

#[test]
fn a_failback_does_not_repeat_a_drill_whose_target_has_failed() {
    let (drilled, eu) = (IdSet::select("us-", 100), IdSet::select("eu-", 100));
    let moved = |from, to, version, ids: &IdSet| FailoverEntry { ids: ids.to_wire(), ..failover(from, to, version) };
    let drill = FailoverEntry { is_temporary: true, ..moved("a", "b", 12, &drilled) };
    let returned = |entries: &[FailoverEntry]| {
        let log = FailoverLog { entries: entries.into() };
        departed_ids("b", &Evacuations::default(), &log).into_values().next()
    };
    assert_eq!(returned(&[drill.clone(), moved("b", "a", 21, &drilled)]), None);
    let with_own_share = [moved("a", "b", 2, &eu), drill.clone(), moved("b", "a", 21, &drilled.union(&eu))];
    assert_eq!(returned(&with_own_share), Some(eu));
    let rest_has_followed = [drill, moved("a", "b", 22, &IdSet::ALL.without(&drilled)), failover("b", "a", 31)];
    assert_eq!(returned(&rest_has_followed), Some(IdSet::ALL));
}

#[test]
fn namespaces_without_a_standby_and_backlogs_without_a_worker_are_named() {
    let alone = findings(|seen| seen.unreplicated = seen.namespaces.split_off(1));
    assert_eq!(alone, ["Warning standbys shop []"]);
    let unpolled_in = |cluster: &str| {
        findings(|seen| seen.facts.get_mut(&cluster.into()).unwrap().unpolled = seen.facts[&"a".into()].polled.clone())
    };
    assert_eq!(unpolled_in("a"), ["Warning backlogs shop []"]);
    assert_eq!(unpolled_in("b"), [""; 0], "a standby has no backlog");
}

#[test]
fn lag_clocks_workers_and_certificates_are_checked() {
    let minute = Duration::from_secs(60);
    assert_eq!(findings(|seen| link(seen, "a").lag = Some(proto_duration(minute))), ["Warning lag bank,shop []"]);
    assert_eq!(
        findings(|seen| _ = seen.skews.insert("a".into(), Skew { behind: minute, ..Skew::default() })),
        ["Warning clocks bank,shop []"]
    );
    assert_eq!(findings(|seen| seen.facts.get_mut(&"b".into()).unwrap().polled.clear()), ["Warning workers shop []"]);
    assert_eq!(findings(|seen| seen.facts.get_mut(&"a".into()).unwrap().polled.clear()), [""; 0]);
    let expiring = |seconds: i64| {
        findings(|seen| {
            _ = seen
                .facts
                .get_mut(&"a".into())
                .unwrap()
                .certificates
                .insert("key".into(), Timestamp::from_millis(seconds * 1_000).into())
        })
    };
    assert_eq!(expiring(1), ["Critical certificates bank,shop []"]);
    assert_eq!(expiring(86_400), ["Warning certificates bank,shop []"]);
    assert_eq!(expiring(90 * 86_400), [""; 0]);
}

#[test]
fn an_evacuation_is_followed_until_the_failback() {
    let after = |evacuation| {
        findings(|seen| seen.evacuations = Arc::new(Evacuations { by_cluster: [("a".into(), evacuation)].into() }))
    };
    assert_eq!(
        after(Evacuation { moves: vec![Move { to_cluster: "b".into(), ..Move::default() }], ..Default::default() }),
        ["Warning evacuation  [meridian evacuate a --watch]"]
    );
    assert_eq!(
        after(Evacuation { is_cluster_evacuated: true, ..Default::default() }),
        ["Warning evacuation  [meridian failback a]"]
    );
    assert_eq!(after(Evacuation::default()), [""; 0]);
}

#[test]
fn a_replacement_is_advised_until_it_has_finished() {
    let with_address = |address: &str| {
        findings(|seen| {
            Arc::make_mut(&mut seen.namespaces[0])
                .data
                .insert(format!("{}c", Namespace::REPLACING_PREFIX), address.into());
        })
    };
    assert_eq!(with_address("c:7233"), ["Warning database bank [meridian cluster replace c]"]);
    assert_eq!(with_address(""), [""; 0]);
}

#[test]
fn a_split_group_follows_its_first_member() {
    let split = findings(|seen| {
        for (namespace, place) in seen.namespaces.iter_mut().zip(["pay/2", "pay/1"]) {
            Arc::make_mut(namespace).data.insert(GroupMembership::KEY.into(), place.into());
        }
        activate_in_b(seen);
    });
    assert_eq!(split, ["Warning groups shop,bank [meridian failover shop --to a]"]);
}

#[test]
fn a_fault_of_a_witness_concerns_the_namespaces_with_automatic_failover() {
    let with_witness = |fault: fn(&mut Observations)| {
        findings(|seen| {
            add_quorum(seen);
            fault(seen);
        })
    };
    assert_eq!(with_witness(|_| {}), [""; 0]);
    assert_eq!(with_witness(|seen| seen.witness_facts.clear()), ["Warning quorum shop []"]);
    let skewed = with_witness(|seen| {
        seen.skews.insert("w".into(), Skew { ahead: Duration::from_secs(60), ..Skew::default() });
    });
    assert_eq!(skewed, ["Warning clocks shop []"]);
    let expiring = with_witness(|seen| {
        seen.witness_facts
            .get_mut(&"w".into())
            .unwrap()
            .certificates
            .insert("key".into(), Timestamp::from_millis(9_000).into());
    });
    assert_eq!(expiring, ["Warning certificates shop []"]);
}

fn add_quorum(seen: &mut Observations) {
    let policy = Some(Policy { mode: Mode::Automatic.into(), is_local_by_choice: true, ..Policy::default() });
    let decisions = Some(Decisions {
        members: vec![Member { name: "w".into(), is_witness: true, ..Member::default() }],
        namespaces: vec![Governed {
            name: "shop".into(),
            policy,
            holder: "a".into(),
            tenancy: Tenancy::Held.into(),
            ..Governed::default()
        }],
        ..Decisions::default()
    });
    let heard = Some(proto_duration(Duration::ZERO));
    let voter = |name: &str| MemberStatus { name: name.into(), is_voter: true, heard, ..Default::default() };
    let members = ["a", "b", "w"].map(voter).into();
    seen.quorum = GetQuorumResponse { decisions, members, leader: "w".into(), ..Default::default() };
    seen.witness_facts.insert("w".into(), Facts::default());
}

fn activate_in_b(seen: &mut Observations) {
    let namespace = Arc::make_mut(&mut seen.namespaces[0]);
    namespace.placement = Placement::whole("b".into(), namespace.home().version);
}
