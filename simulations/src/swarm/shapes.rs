//! Generates a world's parameters: its shards, network, stores and workers.

use crate::{
    plan::{NetworkShape, StoreShape, WorkerShape},
    random::{Random, Range},
};

/// The shard counts of clusters that replicate to each other are multiples of one another.
pub(super) fn generate_shards(random: &mut Random, clusters: usize) -> Vec<u32> {
    let base = *random.pick(&[1, 1, 2]);
    let is_mixed = random.chance(300_000);
    (0..clusters).map(|_| if is_mixed { base * *random.pick(&[1, 2]) } else { base }).collect()
}

pub(super) fn generate_network(random: &mut Random, is_calm: bool) -> NetworkShape {
    if is_calm {
        return NetworkShape { latency: Range::micros(200, *random.pick(&[500, 5_000, 20_000])), loss: 0 };
    }
    let latency =
        *random.pick(&[Range::micros(200, 2_000), Range::millis(5, 20), Range::millis(40, 60), Range::millis(20, 300)]);
    NetworkShape { latency, loss: *random.pick(&[0, 0, 500, 5_000, 20_000]) }
}

pub(super) fn generate_store(random: &mut Random, is_calm: bool) -> StoreShape {
    let unknown = *random.pick(&[0, 0, 1_000, 10_000]);
    let failed = *random.pick(&[0, 0, 2_000, 20_000]);
    StoreShape {
        arrival: *random.pick(&[Range::micros(1, 20), Range::micros(1, 2_000), Range::micros(1, 20_000)]),
        sync: *random.pick(&[Range::micros(50, 200), Range::millis(1, 5), Range::millis(2, 15)]),
        read: *random.pick(&[Range::micros(20, 200), Range::micros(20, 5_000), Range::millis(1, 15)]),
        answer: *random.pick(&[Range::micros(1, 50), Range::micros(1, 5_000)]),
        unknown: if is_calm { 0 } else { unknown },
        failed: if is_calm { 0 } else { failed },
        page: *random.pick(&[1, 3, 1_000]),
    }
}

pub(super) fn generate_workers(random: &mut Random) -> WorkerShape {
    WorkerShape {
        poll: *random.pick(&[Range::micros(100, 1_000), Range::millis(0, 50), Range::millis(0, 1_000)]),
        think: *random.pick(&[Range::micros(200, 5_000), Range::millis(1, 100), Range::millis(1, 2_500)]),
        act: *random.pick(&[Range::millis(1, 20), Range::millis(1, 500), Range::millis(1, 5_000)]),
        vanish: *random.pick(&[0, 5_000, 50_000]),
        fail: *random.pick(&[0, 5_000, 100_000]),
        repeat: *random.pick(&[0, 20_000, 200_000]),
        sticky: *random.pick(&[0, 500_000, 1_000_000]),
        shared: *random.pick(&[0, 500_000, 1_000_000]),
        direct: *random.pick(&[0, 0, 1_000_000]),
    }
}
