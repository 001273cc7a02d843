//! This crate has no clock, socket, disk or task: a [`Member`] takes what happened and says what has to be done, so a
//! simulator can play it.
//!
//! The members of a quorum, one for each cluster and perhaps witnesses, decide together where namespaces are active
//! whose policy says so. What they decide is a log (crate `raft`), and [`Decisions`] is its sum. So two clusters never
//! get the same namespace.
//!
//! # Leases
//!
//! A cluster that was replaced may not know it. So it answers callers only while it has a lease, and the log takes a
//! namespace from it only when that has run out:
//!
//! - The cluster asks every member again and again. Who answers promises to help nobody take anything from it for
//!   [`timing::LEASE`]. A majority of promises is the lease. The cluster counts from when it asked, the members from when
//!   they answered, each on a clock that nobody sets ([`Steady`]).
//! - An entry that takes a namespace from a cluster without asking it is a *seizure*. A member does not take it into its
//!   log while it has promised that cluster something, and afterwards promises nothing to a cluster that has not followed
//!   the log that far.
//!
//! Every majority has a member in common with every other. So when a seizure is decided, no lease runs that was given
//! before, and none is given afterwards. A cluster that can be asked *yields* instead: it stops answering for the namespace,
//! and nobody has to wait.
//!
//! The modules are in reading order.

pub mod timing;

pub mod policy;

pub mod decisions;
pub mod journal;
pub mod order;

mod entry;
mod wire;

mod log;

mod leases;
mod reports;

mod judgement;
mod pursuit;
mod stored;

pub mod tenure;

pub mod member;

pub use decisions::{Decisions, Governed, MemberId, Peer, Tenancy};
pub use journal::{Deed, Kind};
pub use judgement::Finding;
pub use member::{Identity, Member, Output};
pub use order::{Order, What};
pub use policy::{Durability, Mode, Policy};
pub use reports::{Partner, Report, Standing, Trouble};
pub use stored::belonged;
pub use tenure::{Denied, Tenure};
pub use timing::Steady;
pub use wire::Malformed;
