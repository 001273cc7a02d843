//! A round of two barriers.
//!
//! In a barrier, every member responds once all members have applied what it has written so far. After the first,
//! every member has everything that existed when the round began. After the second, every member also has everything
//! that was written in ignorance of it.

use alloc::collections::{BTreeMap, BTreeSet};

use super::vector::WriterPosition;
use crate::ids::{ClusterId, ShardId, TaskId};

/// A shard of this cluster or of a peer.
pub type ShardAddress = (ClusterId, ShardId);

/// Identifies a barrier among those that one shard begins.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct BarrierId {
    /// The shard's next task id when the round began.
    pub task: TaskId,
    /// Distinguishes the barriers that have the same task id.
    pub serial: u64,
}

/// The clusters that take part in a round.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Participants {
    /// The members of the namespace, and the former ones.
    pub members: BTreeSet<ClusterId>,
    /// Those of them that nobody waits for.
    pub evicted: BTreeSet<ClusterId>,
}

impl Participants {
    /// The members that are waited for.
    pub fn awaited(&self) -> impl Iterator<Item = ClusterId> + '_ {
        self.members.difference(&self.evicted).copied()
    }
}

/// A round in progress.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Round {
    barrier: BarrierId,
    phase: Phase,
    /// The shards that share workflows with this one, and this one itself, each with its response.
    responses: BTreeMap<ShardAddress, Option<WriterPosition>>,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Phase {
    First,
    Second,
}

/// The result of a round.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Stable {
    /// What this shard stored below this task id is stable.
    pub below: TaskId,
    /// It has had the tasks of each writer up to these positions.
    pub writers: BTreeMap<ShardAddress, WriterPosition>,
}

impl Round {
    /// Begins a round among some shards. It uses the serial number of `barrier`, and the next.
    pub fn new(barrier: BarrierId, shards: impl IntoIterator<Item = ShardAddress>) -> Self {
        let responses = BTreeMap::from_iter(shards.into_iter().map(|shard| (shard, None)));
        assert!(!responses.is_empty(), "a shard takes part in its own round");
        Self { barrier, phase: Phase::First, responses }
    }

    /// The barrier in progress.
    #[must_use]
    pub fn barrier(&self) -> BarrierId {
        self.barrier
    }

    /// The shards that have not responded to it.
    pub fn awaited(&self) -> impl Iterator<Item = ShardAddress> + '_ {
        self.responses.iter().filter(|(_, response)| response.is_none()).map(|(shard, _)| *shard)
    }

    /// Handles a response. Returns the result if it completes the round.
    pub fn on_response(&mut self, from: ShardAddress, barrier: BarrierId, position: WriterPosition) -> Option<Stable> {
        *self.responses.get_mut(&from).filter(|_| barrier == self.barrier)? = Some(position);
        let responses = self.responses.iter().map(|(shard, position)| Some((*shard, position.clone()?)));
        let writers = responses.collect::<Option<_>>()?;
        if self.phase == Phase::Second {
            return Some(Stable { below: self.barrier.task, writers });
        }
        self.phase = Phase::Second;
        self.barrier.serial += 1;
        self.responses.values_mut().for_each(|response| *response = None);
        None
    }
}
