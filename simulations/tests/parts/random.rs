//! The random numbers of a seed.

use simulations::random::{Random, Range};

#[test]
fn streams_of_different_concerns_are_independent() {
    let mut network = Random::of(7, "network", 0);
    let first: Vec<u64> = (0..4).map(|_| network.number()).collect();
    let mut store = Random::of(7, "store", 0);
    store.number();
    let mut again = Random::of(7, "network", 0);
    assert_eq!(first, (0..4).map(|_| again.number()).collect::<Vec<u64>>());
    assert_ne!(first[0], Random::of(7, "network", 1).number());
    assert_ne!(first[0], Random::of(8, "network", 0).number());
}

#[test]
fn durations_stay_in_their_range() {
    let mut random = Random::new(1);
    let range = Range::micros(3, 5);
    for value in (0..100).map(|_| random.duration(range)) {
        assert!(range.0 <= value && value <= range.1, "{value:?}");
    }
}
