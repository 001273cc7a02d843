//! The plans that seeds generate.

use simulations::swarm::plan;

#[test]
fn every_seed_is_a_plan() {
    assert!((0..5_000).all(|seed| !plan(seed).steps.is_empty()));
}
