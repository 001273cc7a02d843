//! The progress of a graceful failover.

use proto::meridian::failover::v1::{Waiting, handover_progress::Stage};

/// Describe what a handover is waiting for.
pub fn progress(stage: &Stage, to: &str) -> String {
    let shards = |waiting: &Waiting| match waiting.shards.len() {
        1 => format!("shard {}", waiting.shards[0]),
        count => format!("{count} shards"),
    };
    match stage {
        Stage::CatchingUp(waiting) if !waiting.reason.is_empty() => {
            format!("waiting: {}; all requests are served", waiting.reason)
        }
        Stage::CatchingUp(behind) => {
            format!("waiting for {to} to catch up in {}; all requests are served", shards(behind))
        }
        Stage::Draining(left) => format!("writes are paused; waiting for {} to replicate fully to {to}", shards(left)),
        Stage::Switching(_) => format!("waiting for {to} to confirm that it is active"),
        Stage::Releasing(_) => "returning the namespace to its original cluster".to_owned(),
        Stage::Ended(_) => "the failover has ended".to_owned(),
    }
}
