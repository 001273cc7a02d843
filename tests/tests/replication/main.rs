//! Several clusters: replication, failovers, conflicts, restores and the quorum.

mod clusters;
mod conflict_outcomes;
mod conflict_report;
mod console;
mod divergence;
mod drills;
mod failover;
mod handover;
mod in_flight;
mod namespace_settings;
mod partition;
mod promotion;
mod quorum;
mod regions;
mod regions_quorum;
mod requirements;
mod resets;
mod restore;
mod restored_member;
mod returns;
mod scale;
mod server_runs;
mod worker_caches;
mod workers;
