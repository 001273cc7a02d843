//! Where each workflow ID of a namespace is active.
//!
//! A namespace has a failover version for every ID, by the ID's prefix and hash bucket. With a = 1 and b = 2:
//!
//! ```text
//! prefix ""     buckets 0-4: 2    buckets 5-99: 1      a canary of 5 % in b
//! prefix "eu-"  buckets 0-99: 2
//! ```
//!
//! Each ID sees one rising version, and so the same protocol as in an ordinary namespace, whose map has one entry. A
//! cluster's *share* is the IDs that are active there. *Home* is the last bucket of the empty prefix.

mod id_map;
mod id_set;
mod named;
mod versions;
mod wire;

pub use self::{
    id_map::{BUCKETS, IdMap, Position, bucket_of},
    id_set::IdSet,
    named::NamedPlacement,
    versions::{Assignment, ClusterMap, Placement, VersionMap},
};

#[cfg(test)]
mod tests;
