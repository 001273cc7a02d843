//! Chains of runs: continue-as-new, retries, cron and resets.

pub mod cron;
pub mod lifetime;
pub mod lineage;
pub mod reset;
pub(crate) mod succession;
