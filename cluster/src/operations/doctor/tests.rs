//! Each check finds its fault in observations that are otherwise healthy.

use std::{sync::Arc, time::Duration};

use proto::meridian::{
    doctor::v1::{Facts, TaskQueues},
    evacuation::v1::{Evacuation, Evacuations, Move},
    quorum::v1::{Decisions, GetQuorumResponse, Governed, Member, MemberStatus, Mode, Policy},
    status::v1::{GetReplicationStatusResponse, PeerStatus},
};
use replicator::{
    ids::NamespaceId,
    namespace::{GroupMembership, Namespace},
    time::{Timestamp, proto_duration},
    version::FailoverVersion,
};

use super::{
    health,
    observations::{Observations, Skew},
    preparedness,
};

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
        namespaces: ["bank", "shop"].map(namespace).map(Arc::new).into(),
        facts: [("a".into(), facts("b")), ("b".into(), facts("a"))].into(),
        drilled: ["bank".into(), "shop".into()].into(),
        ..Observations::default()
    }
}

fn findings(fault: impl FnOnce(&mut Observations)) -> Vec<String> {
    let mut seen = healthy();
    fault(&mut seen);
    let all = health::check(&seen).into_iter().chain(preparedness::check(&seen));
    all.map(|it| format!("{:?} {} {} [{}]", it.severity(), it.check, it.namespaces.join(","), it.command)).collect()
}

fn link<'a>(seen: &'a mut Observations, from: &str) -> &'a mut PeerStatus {
    &mut seen.facts.get_mut(from).unwrap().replication.as_mut().unwrap().peers[0]
}

#[test]
fn a_healthy_deployment_has_no_finding() {
    assert_eq!(findings(|_| {}), [""; 0]);
}

#[test]
fn a_cluster_is_down_only_if_it_stays_silent() {
    let silent_for = |seconds| {
        findings(|seen| {
            seen.facts.remove("a");
            (link(seen, "b").connected, link(seen, "b").last_heard) =
                (false, Some(proto_duration(Duration::from_secs(seconds))));
        })
    };
    assert_eq!(silent_for(1), ["Warning peers bank,shop []"]);
    assert_eq!(silent_for(9), ["Critical peers bank,shop [meridian evacuate a --force]"]);
    assert_eq!(findings(|seen| link(seen, "b").connected = false), ["Warning peers bank,shop []"], "it has responded");
}

#[test]
fn lag_clocks_workers_and_certificates_are_checked() {
    let minute = Duration::from_secs(60);
    assert_eq!(findings(|seen| link(seen, "a").lag = Some(proto_duration(minute))), ["Warning lag bank,shop []"]);
    assert_eq!(
        findings(|seen| _ = seen.skews.insert("a".into(), Skew { behind: minute, ..Skew::default() })),
        ["Warning clocks bank,shop []"]
    );
    assert_eq!(findings(|seen| seen.facts.get_mut("b").unwrap().polled.clear()), ["Warning workers shop []"]);
    assert_eq!(findings(|seen| seen.facts.get_mut("a").unwrap().polled.clear()), [""; 0]);
    let expiring = |seconds: i64| {
        findings(|seen| {
            _ = seen
                .facts
                .get_mut("a")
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
        after(Evacuation { moves: vec![Move::default()], ..Default::default() }),
        ["Warning evacuation  [meridian evacuate a --watch]"]
    );
    assert_eq!(
        after(Evacuation { is_cluster_evacuated: true, ..Default::default() }),
        ["Warning evacuation  [meridian failback a]"]
    );
    assert_eq!(after(Evacuation::default()), [""; 0]);
}

#[test]
fn a_split_group_follows_its_first_member() {
    let split = findings(|seen| {
        for (namespace, place) in seen.namespaces.iter_mut().zip(["pay/2", "pay/1"]) {
            Arc::make_mut(namespace).data.insert(GroupMembership::KEY.into(), place.into());
        }
        Arc::make_mut(&mut seen.namespaces[0]).active = "b".into();
    });
    assert_eq!(split, ["Warning groups shop,bank [meridian failover shop --to a]"]);
}

#[test]
fn a_fault_of_a_witness_concerns_the_namespaces_with_automatic_failover() {
    let with_witness = |fault: fn(&mut Observations)| {
        findings(|seen| {
            let policy = Some(Policy { mode: Mode::Automatic.into(), ..Policy::default() });
            let decisions = Some(Decisions {
                members: vec![Member { name: "w".into(), is_witness: true, ..Member::default() }],
                namespaces: vec![Governed { name: "shop".into(), policy, ..Governed::default() }],
                ..Decisions::default()
            });
            let heard = Some(proto_duration(Duration::ZERO));
            let voter = |name: &str| MemberStatus { name: name.into(), is_voter: true, heard, ..Default::default() };
            let members = ["a", "b", "w"].map(voter).into();
            seen.quorum = GetQuorumResponse { decisions, members, leader: "w".into(), ..Default::default() };
            seen.witness_facts.insert("w".into(), Facts::default());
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
            .get_mut("w")
            .unwrap()
            .certificates
            .insert("key".into(), Timestamp::from_millis(9_000).into());
    });
    assert_eq!(expiring, ["Warning certificates shop []"]);
}
