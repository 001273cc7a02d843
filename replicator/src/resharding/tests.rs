//! Conversions of generated shard records, checked task by task.

use alloc::{boxed::Box, collections::BTreeMap, format};

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use proto::meridian::persistence::v1::{Acknowledged, Membership, Reader, Seeding, ShardRecord};

use super::{OldShard, Refusal, Resharding, follow_topology, peer_shard_counts};
use crate::{
    entropy::Entropy,
    ids::{ClusterId, EventId, NamespaceId, RangeId, RunId, RunKey, ShardId, TaskId, WorkflowKey, shard_of},
    task::{HistoryTask, Removal, ReplicationTask, TaskKey, TaskKind},
    time::Timestamp,
    version::{FailoverVersion, TemporalServer, Topology, VersionHistory, VersionHistoryItem},
    workflow::transaction::task_ids::TaskIds,
};

const PEERS: [ClusterId; 2] = [ClusterId(2), ClusterId(3)];
const TASKS_PER_SHARD: i64 = 40;

proptest! {
    /// Each peer is sent exactly the tasks that it had not acknowledged, unless it is told of a gap.
    #[test]
    fn a_resharded_cluster_sends_what_it_would_have_sent(from in count(), to in count(), theirs in count(), seed: u64) {
        prop_assume!(to % theirs == 0 || theirs % to == 0);
        prop_assume!(from % theirs == 0 || theirs % from == 0);
        let (topology, mut entropy) = (topology(from, theirs), Entropy::new(seed));
        let old: BTreeMap<_, _> = shards(from).map(|shard| (shard, generated(shard, &topology, &mut entropy))).collect();
        let plan = Resharding::new(topology, &old, to).unwrap();
        let new: BTreeMap<_, _> = shards(to).map(|shard| (shard, plan.shard(shard))).collect();
        let mut taken = BTreeMap::new();
        for (shard, (range, _)) in &old {
            let before = record(&old[shard]);
            for task in tasks(*shard, from, *range) {
                let place = shard_of(namespace(), &task.run.workflow.workflow, to);
                let after = record(&new[&place]);
                let moved = plan.task(task.clone()).filter(|_| before.floor < task.key.id.0);
                if let Some((shard, moved)) = &moved {
                    prop_assert!(*shard == place && task.key.id <= moved.key.id && after.floor < moved.key.id.0);
                    prop_assert!(moved.key.id < TaskIds::for_range(new[shard].0.next(false)).peek());
                    prop_assert!(taken.insert((place, moved.key.id), ()).is_none(), "two tasks have one id");
                }
                for peer in PEERS {
                    let [had, has] = [&before, &after].map(|record| acked(record, peer, &task, theirs));
                    let is_sent = moved.as_ref().is_some_and(|(_, it)| it.is_for(peer) && has < it.key.id.0);
                    let is_gap = has < after.floor;
                    prop_assert!(is_gap || before.floor <= had, "a gap was forgotten");
                    prop_assert!(is_gap || is_sent == (had < task.key.id.0), "{task:?} for {peer}");
                }
            }
        }
    }

    /// After a peer has changed its count, no task counts as acknowledged that did not before. If it has multiplied its
    /// shards, every task counts as before.
    #[test]
    fn a_peer_follows(ours in count(), before in count(), now in count(), seed: u64) {
        prop_assume!([before, now].iter().all(|theirs| ours % theirs == 0 || theirs % ours == 0));
        let shard = ShardId(u32::try_from(seed % u64::from(ours)).unwrap() + 1);
        let stored = generated(shard, &topology(ours, before), &mut Entropy::new(seed));
        let (old, mut new) = (record(&stored), record(&stored));
        follow_topology(&mut new, shard, &topology(ours, now));
        for (task, peer) in tasks(shard, ours, stored.0).flat_map(|task| PEERS.map(|peer| (task.clone(), peer))) {
            let had = [acked(&old, peer, &task, before), received(&old, peer, &task, before)];
            let has = [acked(&new, peer, &task, now), received(&new, peer, &task, now)];
            prop_assert!(has[0] <= had[0] && has[1] <= had[1] && (has == had || now % before != 0));
        }
        let is_paired = |row: &Reader| {
            topology(ours, now).overlapping_shards(shard, ClusterId(row.cluster_id)).any(|it| it.0 == row.shard_id)
        };
        prop_assert!(new.readers.iter().all(is_paired), "a stream that will never open blocks truncation");
    }
}

#[test]
fn a_merged_shard_resumes_the_resync_that_has_made_the_least_progress() {
    let [resyncing, seeded, unknown] = [1, 2, 3].map(|byte| Bytes::from_iter([byte; 16]));
    let row = |namespace: &Bytes, workflow: &str| Seeding {
        cluster_id: 2,
        shard_id: 1,
        namespace: namespace.clone(),
        workflow: workflow.into(),
        run: Bytes::from_iter([1; 16]),
    };
    let merged = merged([
        ShardRecord {
            seeding: [row(&resyncing, "m"), row(&unknown, "m")].into(),
            seeded: [seeded.clone()].into(),
            ..ShardRecord::default()
        },
        ShardRecord {
            seeding: [row(&resyncing, "c")].into(),
            seeded: [seeded.clone()].into(),
            ..ShardRecord::default()
        },
    ]);
    assert_eq!(merged.missed.unwrap().namespaces, [row(&unknown, "m").namespace], "even for an initial member");
    assert_eq!((merged.seeding, merged.seeded), ([row(&resyncing, "c")].into(), [seeded].into()));
}

#[test]
fn a_departed_cluster_may_have_the_runs_of_every_parent() {
    let row = |left, heard| Membership { cluster_id: 2, left, heard, ..Membership::default() };
    let of = |row| ShardRecord { memberships: [row].into(), ..ShardRecord::default() };
    let offset = TaskIds::for_range(RangeId(2)).peek().0;
    assert_eq!(merged([of(row(20, 10)), of(row(7, 5))]).memberships, [row(7 + offset, 10)]);
    assert_eq!(merged([of(row(0, 0)), of(row(0, 0))]).memberships, [row(0, 0)]);
}

#[test]
fn a_change_that_a_peer_could_not_follow_is_refused() {
    let topology = topology(4, 4);
    let old = |edit: fn(&mut ShardRecord)| {
        let edited = |shard| {
            let mut record = record(&generated(shard, &topology, &mut Entropy::new(1)));
            edit(&mut record);
            (shard, (RangeId(1), record.encode_to_vec().into()))
        };
        shards(4).map(edited).collect()
    };
    let refusal = |edit, to| Resharding::new(topology.clone(), &old(edit), to).err();
    assert_eq!(refusal(|_| {}, 8), None);
    assert_eq!(refusal(|_| {}, 0), Some(Refusal::NoShards));
    assert_eq!(refusal(|_| {}, 6), Some(Refusal::Incompatible("b".into(), 4)));
    let mut with_temporal = topology.clone();
    let server = TemporalServer { version: "1.32.0".into(), visibility_store: "".into(), http_address: "".into() };
    with_temporal.set_temporal(ClusterId(3), server);
    assert_eq!(Resharding::new(with_temporal, &old(|_| {}), 8).err(), Some(Refusal::PeerCannotFollow("c".into())));
    assert_eq!(refusal(|it| it.recovering.push(Default::default()), 8), Some(Refusal::Recovering));
}

#[test]
fn a_record_keeps_nothing_of_a_retired_cluster() {
    let mut topology = topology(2, 4);
    let mut record = record(&generated(ShardId(1), &topology, &mut Entropy::new(1)));
    record.memberships = PEERS.map(|peer| Membership { cluster_id: peer.0, ..Membership::default() }).into();
    topology.remove(&"c".into());
    topology.retire(ClusterId(3));
    follow_topology(&mut record, ShardId(1), &topology);
    let text = format!("{record:?}");
    assert!(text.contains("cluster_id: 2") && !text.contains("cluster_id: 3"), "{text}");
}

fn namespace() -> NamespaceId {
    NamespaceId::from_bytes([1; 16])
}

fn count() -> impl Strategy<Value = u32> {
    prop::sample::select([1, 2, 3, 4, 6, 12].as_slice())
}

fn shards(count: u32) -> impl Iterator<Item = ShardId> {
    (1..=count).map(ShardId)
}

fn topology(ours: u32, theirs: u32) -> Topology {
    let mut topology = Topology::new(10, "a".into(), ClusterId(1)).unwrap();
    topology.set_shards(ClusterId(1), ours);
    for (name, peer) in ["b", "c"].into_iter().zip(PEERS) {
        topology.add(name.into(), peer).unwrap();
        topology.set_shards(peer, theirs);
    }
    topology
}

/// The record of one shard that takes over from these two.
fn merged(records: [ShardRecord; 2]) -> ShardRecord {
    let mut topology = topology(2, 1);
    topology.remove(&"c".into());
    let reader = Reader { cluster_id: 2, shard_id: 1, ..Reader::default() };
    let stored = |record| (RangeId(1), ShardRecord { readers: [reader].into(), ..record }.encode_to_vec().into());
    let old = shards(2).zip(records.map(stored)).collect();
    record(&Resharding::new(topology, &old, 1).unwrap().shard(ShardId(1)))
}

/// A shard whose peers have acknowledged different numbers of its tasks. One in eight has dropped some unsent.
fn generated(shard: ShardId, topology: &Topology, entropy: &mut Entropy) -> OldShard {
    let mut below = |limit: i64| (entropy.next_u64() % limit.unsigned_abs()).cast_signed();
    let range = RangeId(1 + below(3));
    let first = TaskIds::for_range(range).peek().0;
    let mut record = ShardRecord { peer_shard_counts: peer_shard_counts(topology), ..ShardRecord::default() };
    for (peer, theirs) in
        PEERS.iter().flat_map(|peer| topology.overlapping_shards(shard, *peer).map(move |it| (peer, it)))
    {
        let (cluster_id, shard_id) = (peer.0, theirs.0);
        let acked_task_id = first + below(TASKS_PER_SHARD);
        record.readers.push(Reader { cluster_id, shard_id, acked_task_id, ..Reader::default() });
        record.acknowledged.push(Acknowledged {
            cluster_id,
            shard_id,
            below_task_id: below(100),
            ..Default::default()
        });
    }
    record.floor = match below(8) {
        0 => first + below(TASKS_PER_SHARD),
        1 | 2 => 0,
        _ => record.readers.iter().map(|reader| reader.acked_task_id).min().unwrap(),
    };
    (range, record.encode_to_vec().into())
}

/// The replication tasks that a shard has written, each for another of its workflows.
fn tasks(shard: ShardId, count: u32, range: RangeId) -> impl Iterator<Item = HistoryTask> {
    let workflows =
        (0..).map(|number| WorkflowKey { namespace: namespace(), workflow: format!("w{number}").as_str().into() });
    let own = workflows.filter(move |key| shard_of(namespace(), &key.workflow, count) == shard);
    let first = TaskIds::for_range(range).peek().0;
    (first..first + TASKS_PER_SHARD).zip(own).map(|(id, workflow)| {
        let last = VersionHistoryItem { event_id: EventId(1), version: FailoverVersion(1) };
        let removal = Box::new(Removal::from_versions(VersionHistory::new(last)));
        HistoryTask {
            key: TaskKey { fire_time: Timestamp::ZERO, id: TaskId(id) },
            run: RunKey { workflow, run: RunId::from_bytes([1; 16]) },
            version: last.version,
            kind: TaskKind::Replication(ReplicationTask::Deletion { written: Timestamp::ZERO, removal, to: None }),
        }
    })
}

fn record((_, state): &OldShard) -> ShardRecord {
    ShardRecord::decode(state.clone()).unwrap()
}

/// How far a peer with `count` shards has acknowledged the stream that carries a task.
fn acked(record: &ShardRecord, peer: ClusterId, task: &HistoryTask, count: u32) -> i64 {
    let stream = (peer.0, shard_of(namespace(), &task.run.workflow.workflow, count).0);
    record.readers.iter().find(|row| (row.cluster_id, row.shard_id) == stream).unwrap().acked_task_id
}

/// How far this shard has acknowledged the peer's stream for the task's workflow.
fn received(record: &ShardRecord, peer: ClusterId, task: &HistoryTask, count: u32) -> i64 {
    let stream = (peer.0, shard_of(namespace(), &task.run.workflow.workflow, count).0);
    record.acknowledged.iter().find(|row| (row.cluster_id, row.shard_id) == stream).unwrap().below_task_id
}
