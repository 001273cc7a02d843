//! Chains of runs: continue-as-new, retries, cron and resets.

mod ancestry;
pub mod cron;
pub mod lifetime;
pub mod lineage;
pub mod record;
pub mod reset;
pub(crate) mod succession;
