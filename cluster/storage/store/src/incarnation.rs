//! Begins a store incarnation.

use std::hash::{BuildHasher, RandomState};

use replicator_types::ids::StoreIncarnation;

/// The number of the incarnation that follows a restore of one with this number.
pub(crate) fn after_restore(before: i64) -> i64 {
    // The standard library seeds its hashers from the system, and a store needs no other random number.
    let random = RandomState::new().hash_one(before) as u32;
    StoreIncarnation::from_number(before).after_restore(random).number().cast_signed()
}
