//! Causal stability: when a shard may erase a run.
//!
//! Retention and deletion only hide a run. It is erased once it is *stable*: every member has its events, and
//! everything that they wrote before they had them has arrived here. No conflict can then involve it any more.
//!
//! A shard finds that out with a `round` of two barriers. `barriers` is the side that responds, and `tracker` decides
//! when a round is needed and how long it may take. A round also yields a version `vector`, which tells a run that
//! was erased from one that never arrived. It leaves out the `gaps` that restores have made in the task ids of a writer.

mod gaps;
mod vector;

mod round;

mod barriers;
mod tracker;

pub use barriers::{Barriers, PendingBarrier};
pub use gaps::Gaps;
pub use round::{BarrierId, Participants, Round, ShardAddress, Stable};
pub use tracker::{Horizon, StabilityTracker, Waiting};
pub use vector::{Backup, VersionVector, WriterPosition};

#[cfg(test)]
mod tests;
