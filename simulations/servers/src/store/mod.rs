//! A cluster's store: the store contract, implemented on in-memory tables that survive its crashes.

mod damage;
mod disk;
mod shared;
mod tables;
mod trees;
mod visibility;

pub use disk::{Change, Disk, DiskProfile, Storage};
pub use tables::Tables;
