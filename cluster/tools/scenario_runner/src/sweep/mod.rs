//! `meridian test --sweep`: the points at which a failover could matter to an application, and the verdict on each.
//!
//! Each point is an ordinary scenario, so the file that the sweep has run is also the file that reproduces a failure.

mod points;
mod report;
mod verdict;

pub use self::{
    points::{Point, check_base, default_base},
    report::SweepReport,
    verdict::{Evidence, Trial, Verdict},
};
