//! What a namespace waits for in a shard when its active cluster changes or may change. Each type is a state machine of
//! its own:
//!
//! - [`Gates`]: the short wait for the old active cluster, and the announcement that this shard has stopped writing;
//! - [`Handovers`]: the pause of a graceful failover;
//! - [`Confirmations`]: the outputs that wait for a synchronous replica;
//! - [`WriteTimes`] and [`EarlierWrites`]: what the quorum must know of standbys;
//! - [`Reapplications`]: when the inputs of losing branches are reapplied;
//! - [`LostTargets`]: when runs look for lost children and Nexus handlers.

mod buffers;
mod confirmations;
mod confirming;
mod dependencies;
mod gates;
mod handovers;
mod lag;
mod lost_targets;
mod quiescence;
mod reapplications;
mod survivors;
mod unconfirmed;

#[cfg(test)]
pub(crate) use self::reapplications::MAX_REAPPLY_DELAY;
pub(crate) use self::{
    buffers::Buffers,
    confirmations::Confirmations,
    confirming::Disposition,
    gates::Gates,
    handovers::{Handovers, PauseChange, is_allowed_while_paused},
    lag::WriteTimes,
    lost_targets::LostTargets,
    quiescence::{InboundStreams, WorkflowStreams},
    reapplications::Reapplications,
    survivors::{Completeness, EarlierWrites},
};
