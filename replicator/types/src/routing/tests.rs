//! Tests that tasks are routed correctly, and that clusters agree on the routing.

use alloc::{collections::BTreeSet, string::ToString};

use proto::{
    meridian::routing::v1::{Deployment, Record},
    temporal::api::{
        deployment::v1::RoutingConfig,
        enums::v1::TaskQueueType::{Activity, Workflow},
    },
};

use super::*;
use crate::{entropy::Entropy, time::Timestamp};

fn version(build: &str) -> Version {
    Version::new("shop", build)
}

/// `old` is current, and `new` is ramping.
fn ramping(percentage: f32) -> Record {
    let mut record = Record::default();
    for (build, kind) in [("old", Workflow), ("old", Activity), ("new", Workflow)] {
        version(build).register_poller(&mut record, kind, "q", Timestamp(1));
    }
    let deployment = record.deployments.get_mut("shop").unwrap();
    deployment.stamp = deployment.next_stamp(Timestamp(2));
    deployment.routing = Some(RoutingConfig {
        current_deployment_version: Some(version("old").to_wire()),
        ramping_deployment_version: Some(version("new").to_wire()),
        ramping_version_percentage: percentage,
        ..RoutingConfig::default()
    });
    record
}

#[test]
fn a_ramp_gets_its_share_and_keeps_its_workflows_when_it_grows() {
    let [none, tenth, half, all] = [0.0, 10.0, 50.0, 100.0].map(|percentage| {
        let routing = Routing::new(ramping(percentage));
        let is_new =
            |n: &i32| routing.version_for(Workflow, "q", &n.to_string(), &Affinity::Target) == Some(version("new"));
        (0..10_000).filter(is_new).collect::<BTreeSet<_>>()
    });
    assert_eq!([none.len(), all.len()], [0, 10_000]);
    // Four standard deviations.
    assert!(tenth.len().abs_diff(1000) < 120 && half.len().abs_diff(5000) < 200, "{} and {}", tenth.len(), half.len());
    assert!(tenth.is_subset(&half));
}

#[test]
fn no_activity_goes_to_a_version_that_never_polled_its_queue() {
    let routing = Routing::new(ramping(100.0));
    for affinity in [Affinity::Target, Affinity::Ramp, Affinity::Pinned(version("new"))] {
        assert_eq!(routing.version_for(Activity, "q", "w", &affinity), Some(version("old")));
        assert_eq!(routing.version_for(Activity, "other", "w", &affinity), None);
    }
}

#[test]
fn a_run_stays_pinned_in_a_cluster_that_does_not_know_its_version() {
    assert_eq!(Routing::NONE.version_for(Workflow, "q", "w", &Affinity::Pinned(version("old"))), Some(version("old")));
}

#[test]
fn a_later_poll_in_another_cluster_does_not_undo_a_rollout() {
    let mut record = Record::default();
    version("third").register_poller(&mut record, Workflow, "q", Timestamp(99));
    merge(&mut record, ramping(0.0));
    let routing = Routing::new(record);
    assert_eq!(routing.version_for(Workflow, "q", "w", &Affinity::Target), Some(version("old")));
    assert!(routing.polls(&version("third"), Workflow, "q"));
}

#[test]
fn clusters_that_received_the_same_records_agree_in_any_order() {
    for seed in 0..300 {
        let mut entropy = Entropy::new(seed);
        let mut random = |count: u64| (entropy.next_u64() % count) as usize;
        let mut records = [Record::default(), Record::default(), Record::default()];
        for step in 0..30 {
            let (other, now, build) = (records[random(3)].clone(), Timestamp(random(4) as i64), random(2).to_string());
            let cluster = random(3);
            let (before, record) = (records[cluster].clone(), &mut records[cluster]);
            match (random(10), record.deployments.get_mut("shop").filter(|deployment| deployment.exists())) {
                (0, Some(deployment)) => deployment.delete(),
                (1, Some(deployment)) => deployment.builds.entry(build).or_default().delete(),
                (2 | 3, Some(deployment)) => {
                    (deployment.stamp, deployment.manager) = (deployment.next_stamp(now), step.to_string())
                }
                (6, _) => {
                    let rule = record.rules.entry(build).or_default();
                    (rule.changed, rule.request_id) = (next_change_time(rule.changed, now), step.to_string());
                    let ids = record.queues.entry("q".into()).or_default().build_ids.get_or_insert_default();
                    (ids.changed, ids.retired) = (next_change_time(ids.changed, now), [(step.to_string(), 0)].into());
                }
                (7, Some(deployment)) => {
                    deployment.stamp = deployment.next_stamp(now);
                    deployment.routing.get_or_insert_default().revision_number = step;
                }
                (4 | 5, _) => {
                    merge(record, other);
                    continue;
                }
                _ => version(&build).register_poller(
                    record,
                    [Workflow, Activity][random(2)],
                    &random(3).to_string(),
                    now,
                ),
            }
            stamp_changes(&before, record, &cluster.to_string());
        }
        let merged = |order: &[usize]| {
            let mut all = Record::default();
            order.iter().for_each(|from| drop(merge(&mut all, records[*from].clone())));
            all
        };
        assert_eq!(merged(&[0, 1, 2]), merged(&[2, 1, 0, 1]), "seed {seed}");
        assert_eq!(merged(&[0, 1, 2]), merged(&[1, 2, 0]), "seed {seed}");
    }
}

/// The record after an operator in `cluster` has changed the deployment `shop` at `time`.
fn changed(before: &Record, cluster: &str, time: i64, change: fn(&mut Deployment)) -> Record {
    let mut after = before.clone();
    let deployment = after.deployments.get_mut("shop").unwrap();
    deployment.stamp = deployment.next_stamp(Timestamp(time));
    change(deployment);
    stamp_changes(before, &mut after, cluster);
    after
}

#[test]
fn a_later_change_of_another_field_does_not_undo_a_rollout() {
    let rolled_back = changed(&ramping(50.0), "a", 10, |deployment| deployment.routing = None);
    let mut both = changed(&ramping(50.0), "b", 20, |deployment| deployment.manager = "ci".into());
    assert_eq!(merge(&mut both, rolled_back), []);
    assert_eq!((both.deployments["shop"].routing.as_ref(), both.deployments["shop"].manager.as_str()), (None, "ci"));
}

#[test]
fn only_a_concurrent_change_is_reported_as_overridden() {
    let first = changed(&ramping(50.0), "a", 30, |deployment| deployment.manager = "first".into());
    let second = changed(&first, "b", 10, |deployment| deployment.manager = "second".into());
    let third = changed(&second, "b", 11, |deployment| deployment.manager = "third".into());
    let mut in_sequence = first.clone();
    assert_eq!(merge(&mut in_sequence, third), []);
    assert_eq!(in_sequence.deployments["shop"].manager, "third", "whatever the clocks say");

    let overridden = [Overridden { field: "deployment \"shop\"#1 manager".into(), cluster: "a".into() }];
    for change in [|deployment: &mut Deployment| deployment.manager = "later".into(), Entry::delete] {
        let mut concurrent = changed(&ramping(50.0), "b", 40, change);
        assert_eq!(merge(&mut concurrent, first.clone()), overridden);
        assert_eq!(merge(&mut concurrent, first.clone()), [], "once");
    }
}

#[test]
fn a_peer_without_stamps_of_fields_converges() {
    let mut ours = changed(&ramping(50.0), "a", 10, |deployment| deployment.routing = None);
    let mut theirs = without_stamps(&changed(&ramping(50.0), "b", 20, |deployment| deployment.manager = "ci".into()));
    assert_eq!(merge(&mut ours, theirs.clone()).len(), 1);
    record::merge_whole(&mut theirs, without_stamps(&ours));
    assert_eq!(without_stamps(&ours), theirs);
}
