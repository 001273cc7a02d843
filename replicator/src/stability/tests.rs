//! The components of causal stability, without a shard.

use core::time::Duration;
use std::vec::Vec;

use proto::meridian::{persistence::v1::ShardRecord, replication::v1::BarrierRequest};

use super::{Backup, Barriers, Gaps, ShardAddress, StabilityTracker, VersionVector, WriterPosition};
use crate::{
    clock_trust::{ClockTrust, Skew},
    ids::{ClusterId, NamespaceId, ShardId, StoreIncarnation, TaskId, WorkflowKey},
    io::TransactionId,
    namespace::{Namespace, NamespaceSnapshot},
    time::Timestamp,
    version::{FailoverVersion, Topology},
};

const A: ShardAddress = (ClusterId(1), ShardId(1));
const B: ShardAddress = (ClusterId(2), ShardId(1));
const NOW: Timestamp = Timestamp::from_millis(1_000);

fn id() -> NamespaceId {
    NamespaceId::from_bytes([1; 16])
}

fn topology() -> Topology {
    let mut topology = Topology::new(10, "a".into(), A.0).unwrap();
    topology.add("b".into(), B.0).unwrap();
    topology.set_shards(A.0, 1);
    topology.set_shards(B.0, 1);
    topology
}

fn namespaces() -> NamespaceSnapshot {
    let clusters = ["b".into(), "a".into()].into();
    NamespaceSnapshot::default().with(Namespace::global(
        id(),
        "shop",
        clusters,
        FailoverVersion(2),
        Duration::from_secs(1),
    ))
}

fn waiting_tracker() -> StabilityTracker {
    let mut tracker = StabilityTracker::default();
    tracker.demand(NOW, id(), [100]);
    tracker
}

fn requests(tracker: &mut StabilityTracker) -> Vec<(ShardAddress, BarrierRequest)> {
    tracker.poll_requests(NOW, id(), [A.0, B.0].into(), &topology(), (A.1, TaskId(50)))
}

/// Returns whether the responses complete the round.
fn respond(tracker: &mut StabilityTracker, requests: &[(ShardAddress, BarrierRequest)]) -> bool {
    requests.iter().any(|(to, request)| {
        let mut barriers = Barriers::default();
        barriers.on_request(A, request, TaskId(70), TransactionId(1));
        tracker.on_response(
            *to,
            &barriers.take_responses(None, &Gaps::default(), |_| true)[0].1,
            &namespaces(),
            &topology(),
        )
    })
}

fn pass_barrier(tracker: &mut StabilityTracker) -> bool {
    let requests = requests(tracker);
    respond(tracker, &requests)
}

fn is_stable(tracker: &StabilityTracker, changed_below: i64) -> bool {
    tracker.horizon(NOW, id(), &ClockTrust::FULL).wait_for(TaskId(changed_below)).is_none()
}

#[test]
fn a_round_counts_after_two_barriers_and_a_durable_record() {
    let mut tracker = waiting_tracker();
    let first = requests(&mut tracker);
    assert!(!respond(&mut tracker, &first));
    assert!(!respond(&mut tracker, &first), "duplicates do not pass the second barrier");
    assert!(pass_barrier(&mut tracker));
    tracker.save(&mut ShardRecord::default(), &namespaces());
    assert!(!is_stable(&tracker, 50));
    tracker.on_saved();
    assert!(is_stable(&tracker, 50) && !is_stable(&tracker, 51));
}

#[test]
fn the_correction_of_a_clock_does_not_lengthen_the_backoff() {
    let (tracker, hour, wait) = (waiting_tracker(), Duration::from_secs(3600), Duration::from_secs(8));
    let backoff = |clock: &ClockTrust| tracker.horizon(NOW + hour + wait, id(), clock).wait_for(TaskId(1));
    assert_eq!(backoff(&ClockTrust::FULL), Some(hour + wait), "an hour has passed");
    let corrected = ClockTrust { skews: [Skew { until: NOW, by: hour }].into(), ..ClockTrust::FULL };
    assert_eq!(backoff(&corrected), Some(wait), "the clock was an hour behind");
    assert_eq!(backoff(&ClockTrust::NONE), Some(Duration::from_secs(1)), "nobody knows yet");
}

#[test]
fn a_restart_keeps_the_horizon_and_a_restore_only_the_vector() {
    let (mut tracker, mut record) = (waiting_tracker(), ShardRecord::default());
    assert!(!pass_barrier(&mut tracker) && pass_barrier(&mut tracker));
    tracker.save(&mut record, &namespaces());
    let mut tracker = StabilityTracker::from_record(&record, StoreIncarnation::of_new_store(0));
    assert!(is_stable(&tracker, 50));
    tracker.on_restored();
    tracker.save(&mut record, &namespaces());
    let tracker = StabilityTracker::from_record(&record, StoreIncarnation::from_number(2));
    assert!(!is_stable(&tracker, 50));
    assert!(tracker.vector(id()).unwrap().is_ahead_of(&VersionVector::default()));
}

#[test]
fn an_absent_member_gets_a_minute_and_is_readmitted_between_rounds() {
    let mut tracker = waiting_tracker();
    assert_eq!(requests(&mut tracker).len(), 2);
    assert_eq!(tracker.evict(NOW + Duration::from_secs(59), id(), A.0, |_| false), []);
    assert_eq!(tracker.evict(NOW + Duration::from_secs(60), id(), A.0, |_| false), [B.0]);
    tracker.readmit(id(), |_| true);
    let alone = requests(&mut tracker);
    assert_eq!(alone.len(), 1);
    assert!(!respond(&mut tracker, &alone) && pass_barrier(&mut tracker));
    tracker.demand(NOW, id(), []);
    tracker.readmit(id(), |_| true);
    assert_eq!(requests(&mut tracker).len(), 2);
}

#[test]
fn a_repeated_request_keeps_its_position() {
    let (_, request) = requests(&mut waiting_tracker()).remove(0);
    let mut barriers = Barriers::default();
    barriers.on_request(A, &request, TaskId(70), TransactionId(1));
    barriers.on_request(A, &request, TaskId(90), TransactionId(2));
    assert_eq!(Vec::from_iter(barriers.pending().map(|it| it.below)), [TaskId(70)]);
}

#[test]
fn a_vector_covers_only_its_writer_up_to_the_version_and_the_task() {
    let mut vector = VersionVector::default();
    vector.advance(&topology(), B, FailoverVersion(12), WriterPosition { below: TaskId(70), ..Default::default() });
    let vector = VersionVector::from_wire(&vector.to_wire());
    let covers = |event| covers(&vector, event, Backup { cluster: A.0, incarnation: None });
    assert_eq!([(2, 69), (12, 1)].map(covers), [true; 2]);
    assert_eq!([(2, 70), (22, 1), (11, 1), (2, 0)].map(covers), [false; 4]);
}

#[test]
fn a_gap_is_covered_only_for_the_backup_of_a_store_that_has_responded() {
    let [a, lost_b, restored_b] = [1, 2, 3].map(StoreIncarnation::of_new_store).map(Some);
    let (mut vector, mut gaps) = (VersionVector::default(), Gaps::default());
    gaps.add(TaskId(101)..TaskId(1_000));
    let of_a = WriterPosition { incarnation: a, below: TaskId(5), gaps: Gaps::default() };
    vector.advance(&topology(), A, FailoverVersion(12), of_a);
    vector.advance(
        &topology(),
        B,
        FailoverVersion(12),
        WriterPosition { incarnation: restored_b, below: TaskId(1_050), gaps },
    );
    let vector = VersionVector::from_wire(&vector.to_wire());
    let covered = |(cluster, _): ShardAddress, incarnation| {
        [100, 101, 999, 1_000].map(|task| covers(&vector, (2, task), Backup { cluster, incarnation }))
    };
    assert_eq!([covered(B, lost_b), covered(A, lost_b), covered(A, None)], [[true, false, false, true]; 3]);
    assert_eq!([covered(A, a), covered(B, restored_b)], [[true; 4]; 2]);
}

fn covers(vector: &VersionVector, (version, task): (i64, i64), backup: Backup) -> bool {
    let workflow = WorkflowKey { namespace: id(), workflow: "order".into() };
    vector.covers(&topology(), &workflow, (FailoverVersion(version), TaskId(task)), backup)
}
