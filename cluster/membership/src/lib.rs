//! Cluster membership: which hosts a cluster has, which services each runs, and which one owns a key. This crate moves
//! no shard and routes no call. Its view may be briefly wrong, and no data depends on it: if two hosts both believe
//! that they own a shard, the range id decides.
//!
//! [`View`] is a host's snapshot of the members. [`Membership`] is the handle for the latest view, and for the host's
//! own presence in it. Hosts discover each other through rows in their database, and then monitor each other by gossip.
//! `gossip` is a plain struct without a socket or a clock; `driver` performs its I/O.

mod member;
mod view;

mod identity;
mod wire;

mod chance;
mod gossip;
mod seal;

mod driver;
mod membership;
mod ports;
mod registry;
mod sealed;

#[cfg(test)]
mod gossip_tests;

pub use config::{Service, Services};

pub use crate::{
    gossip::{Gossip, Heard, Moment},
    member::{Member, Presence},
    membership::{JoinError, Membership, Options, Traffic},
    ports::{Clock, Ports, Received, Rows, Socket},
    seal::{GossipKeys, KeyError, Seals},
    sealed::Sealed,
    view::{View, stir},
    wire::pack,
};
