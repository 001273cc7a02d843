//! Generates a plan from a seed. Every seed gives a different kind of world: the number of clusters and shards, network
//! latency, disk speed, the workload, and the kinds and frequency of faults.

mod conflicts;
mod damage;
mod dense;
mod families;
mod faults;
mod large;
mod migrations;
mod operators;
mod shapes;
mod small;
mod splits;
mod staged;
mod users;

use std::time::Duration;

use crate::{
    plan::{FailoverKind, Plan},
    random::Random,
};

/// The odd seeds from here up to [`SWARM`] generate worlds with damaged rows.
pub const DAMAGE: u64 = 6_000_000_000_000_000;

/// The seeds from here up to [`QUORUMS`] generate swarm worlds.
pub const SWARM: u64 = 7_000_000_000_000_000;

/// Those from here on also split their namespaces.
pub const SPLITS: u64 = 7_500_000_000_000_000;

/// Every seed from here on generates a quorum. Of the lower seeds one in ten does.
pub const QUORUMS: u64 = 8_000_000_000_000_000;

/// From here up to [`LARGE`], the quorum's operator also moves parts of namespaces.
pub const QUORUM_SPLITS: u64 = 8_500_000_000_000_000;

/// Every seed from here on generates a large world. Of the lower seeds only a few do.
pub const LARGE: u64 = 9_000_000_000_000_000;

/// The plan of a seed.
#[must_use]
pub fn plan(seed: u64) -> Plan {
    match seed.checked_sub(LARGE) {
        Some(seed) => large::plan(seed),
        None if (SPLITS..QUORUMS).contains(&seed) => splits::plan(seed),
        None if (DAMAGE..SWARM).contains(&seed) => damage::plan(seed),
        None if (SWARM..QUORUMS).contains(&seed) => dense::plan(seed),
        None if Random::of(seed, "size", 0).chance(5_000) => large::plan(seed),
        None => small::plan(seed),
    }
}

/// The seed of the quorum that runs in addition to a seed's world, if there is one.
#[must_use]
pub fn quorum(seed: u64) -> Option<u64> {
    let has_quorum = QUORUMS <= seed || seed < DAMAGE && Random::of(seed, "size", 1).chance(100_000);
    has_quorum.then(|| seed.checked_sub(LARGE).unwrap_or(seed))
}

/// A plan without steps. Its cluster count is picked from `clusters`.
fn empty(seed: u64, clusters: &[usize], random: &mut Random) -> Plan {
    let kind = match random.below(10) {
        0..2 => FailoverKind::ForcedConnected,
        2..5 => FailoverKind::HandedOver,
        _ => FailoverKind::Forced,
    };
    let is_calm = kind == FailoverKind::ForcedConnected;
    let clusters = *random.pick(clusters);
    let shards = shapes::generate_shards(random, clusters);
    let namespaces = (0..1 + random.index(2)).map(|_| random.index(clusters)).collect();
    Plan {
        seed,
        kind,
        shards,
        temporal: None,
        is_imported: false,
        namespaces,
        late: Vec::new(),
        network: shapes::generate_network(random, is_calm),
        store: shapes::generate_store(random, is_calm),
        workers: shapes::generate_workers(random),
        backlog: (!is_calm && random.chance(150_000)).then(|| pick(random, [32, 64, 200])),
        retention: None,
        has_sync_replica: false,
        has_versions: false,
        has_build_ids: false,
        is_eager: false,
        has_rule: false,
        archives: false,
        retries_activities: Random::of(seed, "lost attempts", 0).chance(300_000),
        has_initial_members: Random::of(seed, "initial members", 0).chance(500_000),
        is_varied: false,
        memory: None,
        window: generate_window(seed),
        batching_of: pick(&mut Random::of(seed, "batching", 0), [Some(64), Some(512), None, None, None, None]),
        suspension: None,
        duration: DURATION,
        steps: Vec::new(),
    }
}

/// Most worlds hold so few tasks that they cross the edges of their windows all the time.
fn generate_window(seed: u64) -> Option<usize> {
    pick(&mut Random::of(seed, "window", 0), [Some(1), Some(2), Some(3), Some(16), None])
}

/// Scales a number to the duration of a world. A large world gets the full number.
fn scaled(plan: &Plan, number: u64) -> u64 {
    number * plan.duration.as_secs() / DURATION.as_secs()
}

fn pick<T: Copy, const N: usize>(random: &mut Random, list: [T; N]) -> T {
    *random.pick(&list)
}

/// The first workflow of a ring.
const RING: u32 = 80;
/// The workflow that closes while a cluster is away.
const RETURN: u32 = 98;
/// The workflow whose close one of three clusters lacks.
const THIRD: u32 = 89;
/// The workflow that closes between a backup and its restore.
const BACKED_UP: u32 = 88;
/// The cron workflow.
const CRON: u32 = 97;
/// The first schedule that starts workflows.
const SCHEDULES: u32 = 90;
/// The first number of standalone activities.
const ACTIVITIES: u32 = 190;
/// The first workflow number of batch jobs.
const BATCHES: u32 = 170;
/// The workflow that is called on both sides of a partition.
const CONTESTED: u32 = 95;
/// The workflow that is updated in a cluster that is partitioned from the new active one.
const PARTITIONED_UPDATE: u32 = 96;
/// The first workflow that has children.
const FAMILY: u32 = 100;

/// The workflows that call others in another namespace.
const CROSS_NAMESPACE: u32 = 110;
/// The first of the callers of Nexus handlers.
const CALLERS: u32 = 210;
/// The workflow that is reserved for a split brain.
const SPLIT: u32 = 99;
/// How long client requests and faults continue in a large world.
const DURATION: Duration = Duration::from_secs(60);
