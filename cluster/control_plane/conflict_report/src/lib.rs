//! `meridian.divergence.v1.DivergenceService`: the outcome of events that two clusters wrote concurrently.
//!
//! Nothing is copied for this report. A losing branch is read from its run's history tree, where it stays as long as
//! the run is retained. For inputs, the shard reports what it decided, or what the winning branch shows. So clusters
//! with the same tree list the same events, but only the cluster that was active at the time knows why an input was not
//! reapplied to the winner.
//!
//! `classes` says what each event type means when it loses. `events` lists the events with their outcomes, `effects`
//! derives what they did outside their run, and `lookups` reads the present state of the workflows concerned. `workers`
//! finds the workers that served both sides, and `expired` the conflicts of which one side was removed. `caveats` says
//! what the report cannot list. `outline` summarizes the events of all branches, for a picture of the run.

mod caveats;
mod classes;
mod effects;
mod events;
mod expired;
mod lookups;
mod outline;
mod pages;
mod report;
mod service;
#[cfg(test)]
mod tests;
mod workers;

pub use self::report::ConflictReport;
