//! The data format: the one number that says what the processes of a cluster may write, and what its peers may send.
//!
//! Only this release and the one before it meet. So a cluster, or a process, below [`OLDEST`] is refused.

use alloc::vec::Vec;

/// The format of release 0.5, which this release writes until its upgrade is finalized.
pub const OLDEST: u32 = 3;

/// The format of this release.
pub const NEWEST: u32 = 4;

/// What release 0.5 sends and reads in the place of format 3: the numbers of all its features. A peer of that release uses no
/// feature that the latest acknowledgement, first frame of a stream, or description of this cluster has left out.
#[must_use]
pub fn features_of_release_0_5() -> Vec<i32> {
    (1..=21).collect()
}
