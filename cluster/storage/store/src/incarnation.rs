//! Begins a store incarnation.

use std::hash::{BuildHasher, RandomState};

use replicator_types::ids::StoreIncarnation;

/// The number of the incarnation that follows a restore of one with this number.
pub(crate) fn after_restore(before: i64) -> i64 {
    StoreIncarnation::from_number(before).after_restore(random()).number().cast_signed()
}

/// The number of the incarnation of a store that is being opened. It has recorded the number `recorded`, and `starts`
/// starts of a process.
///
/// The schema creates every store with the same number, so a store draws its own before the first start. A store that an
/// earlier release has used keeps the common number: its shards and its peers have recorded it.
pub(crate) fn identified(recorded: i64, starts: i64) -> i64 {
    let is_new = starts == 0 && StoreIncarnation::from_number(recorded) == StoreIncarnation::LEGACY_FIRST;
    if is_new { of_new_store().number().cast_signed() } else { recorded }
}

/// The incarnation of a store that has just been created.
pub(crate) fn of_new_store() -> StoreIncarnation {
    StoreIncarnation::of_new_store(random())
}

/// The standard library seeds its hashers from the system, and a store needs no other random number.
fn random() -> u32 {
    RandomState::new().hash_one(()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_was_never_used_draws_its_incarnation() {
        let drawn = identified(1, 0);
        assert!(drawn != 1 && !StoreIncarnation::from_number(drawn).is_restored());
        let restored = after_restore(drawn);
        assert_eq!([identified(drawn, 0), identified(restored, 0), identified(1, 1)], [drawn, restored, 1]);
    }
}
