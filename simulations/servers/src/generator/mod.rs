//! Draws a scenario from a seed. The generator writes the text of a file, so it can draw only what a user can write.

mod coins;
mod deployment;
mod faults;
mod procedures;
mod script;

use std::{collections::BTreeSet, path::Path};

use scenario::Scenario;
use simulations::random::Random;

pub use self::coins::{Aim, Coin, Kind};
use self::script::Script;

/// The coins of a seed, without the cost of its scenario.
#[must_use]
pub fn coins_of(seed: u64, aim: &Aim) -> BTreeSet<Coin> {
    Coin::toss_all(&mut Random::of(seed, "coins", 0), aim)
}

/// The scenario of a seed, and its coins.
///
/// # Panics
///
/// If the generator has written an invalid file.
#[must_use]
pub fn generate(seed: u64, aim: &Aim) -> (Scenario, BTreeSet<Coin>) {
    let coins = coins_of(seed, aim);
    let mut script = Script::new(seed, &coins);
    let of_kind = |kind| {
        let mut chosen = Vec::from_iter(coins.iter().copied().filter(move |coin| coin.kind() == kind));
        let mut order = Random::of(seed, "order", kind as u64);
        chosen.sort_by_cached_key(|_| order.number());
        chosen
    };
    of_kind(Kind::Procedure).into_iter().for_each(|coin| script.add_procedure(coin));
    of_kind(Kind::Fault).into_iter().for_each(|coin| script.add_fault(coin));
    let names = Vec::from_iter(coins.iter().map(Coin::to_string)).join(" ");
    let text = format!(
        "name: World {seed} with {names}\n{}{}{}expect: {{inOrder: true, truthful: true}}\nseeds: 1\nfirstSeed: {seed}\n",
        script.deployment(),
        script.load(),
        script.steps()
    );
    let scenario = Scenario::parse(&text, Path::new("")).unwrap_or_else(|problems| panic!("{}\n{text}", problems[0]));
    // The lines of a failure are those of the file that `simulate servers --keep` writes.
    (Scenario::parse(&scenario.to_string(), Path::new("")).expect("a scenario reads as it is written"), coins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_coin_gives_valid_files() {
        for (seed, coin) in (0..).zip(Coin::ALL.iter().cycle().take(3 * Coin::ALL.len())) {
            let (_, coins) = generate(seed, &Aim { with: vec![*coin], without: Vec::new() });
            assert!(coins.contains(coin));
        }
    }

    #[test]
    fn every_two_coins_meet() {
        let mut met = BTreeSet::new();
        for seed in 0..1_500 {
            let coins = coins_of(seed, &Aim::default());
            met.extend(coins.iter().flat_map(|one| coins.iter().map(|other| (*one, *other))));
        }
        for (one, other) in Coin::ALL.iter().flat_map(|one| Coin::ALL.iter().map(|other| (*one, *other))) {
            assert_eq!(met.contains(&(one, other)), !one.excludes(other), "{one} and {other}");
        }
    }

    #[test]
    fn an_aim_fixes_coins() {
        let aim = Aim { with: vec![Coin::Restore], without: vec![Coin::Signals] };
        for seed in 0..50 {
            let (_, coins) = generate(seed, &aim);
            assert!(
                coins.contains(&Coin::Restore) && !coins.contains(&Coin::Signals) && !coins.contains(&Coin::Snapshot)
            );
        }
    }
}
