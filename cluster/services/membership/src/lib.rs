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

mod authentication;
mod gossip;
mod rng;

mod authenticated_socket;
mod driver;
mod membership;
mod ports;
mod registry;

#[cfg(test)]
mod gossip_tests;

pub use config::{Service, Services};

pub use crate::{
    authenticated_socket::AuthenticatedSocket,
    authentication::{GossipAuthenticator, GossipKeys, KeyError},
    driver::Traffic,
    gossip::{DatagramOutcome, Gossip, Moment},
    member::{Member, MemberRelease, Presence},
    membership::{JoinError, Membership, Options},
    ports::{MemberRows, Ports, Received, Socket},
    view::{View, mix64},
    wire::pack,
};
