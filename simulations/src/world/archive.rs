//! An archive that all clusters share. It is slow, and often fails.

use proto::temporal::api::enums::v1::ArchivalState;
use replicator::{ids::RunKey, namespace::Archival, task::TaskKey, workflow::MutableState};

use super::{Event, World, shards::NodeId};
use crate::{checkers::Observation, random::Range};

/// The archival setting of a namespace that uses the archive.
pub(super) fn enabled() -> Archival {
    Archival { state: ArchivalState::Enabled, uri: "s3://archive".into() }
}

impl World {
    /// Archives a run at a shard's request. Like a server, this reads the run's current state from the store.
    pub(super) fn archive(&mut self, node: NodeId, cluster: usize, key: TaskKey, run: &RunKey) {
        let is_archived = self.random.workers.chance(700_000);
        let stored = self.clusters[cluster].store.run(run).and_then(|stored| MutableState::decode(stored).ok());
        if let Some(state) = stored.filter(|state| is_archived && !state.is_open()) {
            self.coverage.hit("path: run archived");
            self.observe(&Observation::Archived { state: &state });
        }
        let delay = self.random.workers.duration(Range::millis(1, 300));
        self.after(delay, Event::Archived(node, run.workflow.namespace, key, is_archived));
    }
}
