//! A cluster's store: the store contract, implemented on in-memory tables that survive its crashes.

mod disk;
mod lists;
mod shared;
mod tables;
mod trees;

pub use disk::{Disk, Hardware, Weather, Witness};
pub use tables::Tables;
