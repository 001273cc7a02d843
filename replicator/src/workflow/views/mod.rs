//! What describe calls and visibility show of a run.

pub mod describe;
pub(crate) mod visibility;
