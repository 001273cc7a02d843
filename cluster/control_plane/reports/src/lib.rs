//! How the state of a deployment is put into words. The command line, the console and the findings of `health` share these
//! descriptions. Nothing here prints.

pub mod backups;
pub mod canary;
pub mod divergence;
pub mod drill_schedules;
pub mod evacuation;
pub mod handover;
pub mod journal;
pub mod lanes;
pub mod moment;
pub mod pending;
pub mod progress;
pub mod rewind;
pub mod shards;
pub mod table;
pub mod text;
pub mod time;
pub mod tree;
pub mod usage;
pub mod writers;
