//! The shard: the protocol's endpoint, one state machine.
//!
//! [`crate::io`] is the whole seam. `shard` routes. Parts that own their state, and answer what follows from a change:
//!
//! - the store: `storage` (with `ownership` and `outbox`), `flight` (what a write's outcome means), `loading`;
//! - workflows: `slots` and `slot` (which are in memory, and what they wait for), `work`, `turn` (how one decides),
//!   `deciding` (what each kind of work does), `removing` (how a run goes);
//! - who decides: `gates` with `failover`, `handover`, `recovery` (restored backups), `confirmations` (by another cluster);
//! - peers: `streams` (what is sent), `arrivals` (what is received), `seeding` and `resending` (full resends),
//!   `unknown_namespaces`, `reapplications`, `exposure` (what peers lack);
//! - what stays behind: `quarantine` (tasks that cannot be applied), `acknowledged` (what peers need not repeat), `tombstones`
//!   (removed runs), `copies` (clusters that may still have them) and `archiving`.

mod acknowledged;
mod archiving;
mod arrivals;
mod calls;
mod confirmations;
mod copies;
mod couriers;
mod deciding;
mod exposure;
mod failover;
mod flight;
mod gates;
mod handover;
mod loading;
mod outbox;
mod ownership;
mod quarantine;
mod reapplications;
mod recovery;
mod redirections;
mod removing;
mod resending;
mod seeding;
#[expect(clippy::module_inception, reason = "the type that the module is named after")]
mod shard;
mod slot;
mod slots;
mod storage;
mod streams;
mod tombstones;
mod turn;
mod unknown_namespaces;
mod work;

pub use confirmations::Confirmation;
pub use exposure::{Exposure, Standing};
pub use shard::{Cache, Shard};

#[cfg(test)]
mod tests;
