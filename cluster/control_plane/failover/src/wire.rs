//! The progress of a handover, as operators see it.

use std::{collections::BTreeSet, time::Duration};

use metadata::View;
use proto::meridian::failover::v1::{
    HandoverEnded, HandoverProgress, HandoverResult, Releasing, Switching, Waiting, handover_progress,
};
use replicator::{
    ids::ShardId,
    namespace::{AbandonReason, Namespace, Outcome, handover::Stage},
    time::proto_duration,
    version::{FailoverVersion, Topology},
};
use reports::shards::format_shards;

/// Converts handover stages to progress messages.
pub(super) struct ProgressEncoder {
    topology: Topology,
    version: FailoverVersion,
}

impl ProgressEncoder {
    /// Creates an encoder from the namespace as it is when the handover begins.
    pub(super) fn new(namespace: &Namespace, view: &View) -> Self {
        Self { topology: view.federation.topology.clone(), version: namespace.home().version }
    }

    /// Encodes a stage.
    pub(super) fn message(&self, stage: &Stage) -> HandoverProgress {
        use handover_progress::Stage as Wire;
        let stage = match stage {
            Stage::CatchingUp(behind) => Wire::CatchingUp(waiting(behind)),
            Stage::Preparing(blockers) => Wire::CatchingUp(Waiting { shards: Vec::new(), reason: blockers.clone() }),
            Stage::Draining(left) => Wire::Draining(waiting(left)),
            Stage::Switching => Wire::Switching(Switching {}),
            Stage::Releasing => Wire::Releasing(Releasing {}),
            Stage::Finished(outcome) => Wire::Ended(self.ended(outcome)),
        };
        HandoverProgress { stage: Some(stage) }
    }

    fn ended(&self, outcome: &Outcome) -> HandoverEnded {
        let (result, version, paused, reason) = match outcome {
            Outcome::Completed { version, paused } => (HandoverResult::Moved, *version, *paused, String::new()),
            Outcome::Abandoned { reason: why, paused } => (HandoverResult::Kept, self.version, *paused, describe(why)),
            Outcome::TakenBack { version, paused } => {
                let reason = "the target cluster did not confirm in time, so the previous cluster is active again";
                (HandoverResult::TakenBack, *version, *paused, reason.to_owned())
            }
            Outcome::Superseded { version } => {
                let reason = "another failover happened in the meantime".to_owned();
                (HandoverResult::Overtaken, *version, Duration::ZERO, reason)
            }
        };
        let active = self.topology.owner(version).and_then(|owner| self.topology.name_of(owner));
        HandoverEnded {
            result: result.into(),
            active_cluster: active.map(ToString::to_string).unwrap_or_default(),
            old_version: self.version.0,
            new_version: version.0,
            writes_paused: Some(proto_duration(paused)),
            reason,
        }
    }
}

/// How a handover has ended, for the log.
pub(super) fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Completed { version, paused } => {
            format!("moved at version {version}, after a pause of {} ms", paused.as_millis())
        }
        Outcome::Abandoned { reason, .. } => format!("abandoned: {}", describe(reason)),
        Outcome::TakenBack { version, .. } => format!("taken back at version {version}"),
        Outcome::Superseded { version } => format!("superseded by version {version}"),
    }
}

fn waiting(shards: &BTreeSet<ShardId>) -> Waiting {
    Waiting { shards: shards.iter().map(|shard| shard.0).collect(), reason: String::new() }
}

fn describe(why: &AbandonReason) -> String {
    match why {
        AbandonReason::Aborted => "it was aborted".to_owned(),
        AbandonReason::Behind(shards) => {
            format!("the target cluster was too far behind, or not connected, in {}", format_shards(shards))
        }
        AbandonReason::NotReady(blockers) => blockers.clone(),
        AbandonReason::NotDrained(shards) => {
            format!("the target cluster did not catch up fully in time in {}", format_shards(shards))
        }
        AbandonReason::WriteFailed(reason) => reason.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_named_up_to_a_number() {
        let check = |shards: std::ops::Range<u32>, expected| {
            assert_eq!(format_shards(&shards.map(ShardId).collect()), expected);
        };
        check(3..4, "shard 3");
        check(1..4, "shards 1, 2, 3");
        check(1..13, "shards 1, 2, 3, 4, 5, 6, 7, 8 and 4 more");
    }
}
