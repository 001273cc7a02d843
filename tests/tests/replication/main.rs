//! Several clusters: replication, failovers, conflicts, restores and the quorum.

mod clusters;
mod console;
mod divergence;
mod drills;
mod failover;
mod handover;
mod in_flight;
mod promotion;
mod quorum;
mod regions;
mod resets;
mod restore;
mod restored_member;
mod returns;
mod server_runs;
mod workers;
