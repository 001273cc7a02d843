//! What the worlds of a search have not reached. A search says nothing about that.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use servers::{
    generator::{Aim, Coin, coins_of},
    probes::{self, Probe},
};

use super::result::WorldResult;

pub(super) fn uncalled_methods(results: &[WorldResult]) -> Vec<String> {
    servers::methods::uncovered(&results.iter().flat_map(|it| it.findings.methods.clone()).collect())
}

pub(super) fn unreached_probes(results: &[WorldResult]) -> Vec<String> {
    if probes::reached().is_none() {
        return vec!["this build counts no probes; build it with the feature `defects`".into()];
    }
    let reached = BTreeSet::from_iter(results.iter().flat_map(|it| &it.findings.probes));
    let unreached = Probe::ALL.iter().map(|probe| format!("{probe:?}")).filter(|name| !reached.contains(name));
    unreached.map(|name| format!("no world reaches the probe {name}")).collect()
}

/// The pairs of coins that no world has had, although the search could draw them.
pub(super) fn unmet_pairs(results: &[WorldResult], aim: &Aim) -> Vec<String> {
    let unmet = possible_pairs(aim).into_iter().filter(|(one, other)| meetings(results, *one, *other) == 0);
    unmet.map(|(one, other)| format!("no world has both {one} and {other}")).collect()
}

fn possible_pairs(aim: &Aim) -> BTreeSet<(Coin, Coin)> {
    let is_drawn = |coin: &Coin| !aim.without.contains(coin) && aim.with.iter().all(|fixed| !fixed.excludes(*coin));
    let drawn = || Coin::ALL.iter().copied().filter(is_drawn);
    let pairs = drawn().flat_map(|one| drawn().filter(move |other| one < *other).map(move |other| (one, other)));
    pairs.filter(|(one, other)| !one.excludes(*other)).collect()
}

/// The seeds from `first` on. Until every two coins have met, it leaves out the seeds that bring few new pairs together.
pub(super) fn seeds_that_cover(first: u64, aim: &Aim) -> impl Iterator<Item = u64> + '_ {
    let mut unmet = possible_pairs(aim);
    (0..).map(move |number| first.wrapping_add(number)).filter(move |seed| {
        let coins = coins_of(*seed, aim);
        let meets = |(one, other): &(Coin, Coin)| coins.contains(one) && coins.contains(other);
        let is_chosen = unmet.len().div_ceil(SHARE_OF_UNMET) <= unmet.iter().filter(|pair| meets(pair)).count();
        unmet.retain(|pair| !is_chosen || !meets(pair));
        is_chosen
    })
}

/// Prints, for every two coins, in how many worlds they have met. The columns are in the order of the rows.
pub(super) fn write_table(results: &[WorldResult], out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "worlds with both coins: + for more than 9, x if they exclude each other")?;
    for (row, one) in Coin::ALL.iter().enumerate() {
        let cells = Coin::ALL[..=row].iter().map(|other| match meetings(results, *one, *other) {
            _ if one.excludes(*other) => 'x',
            count => u32::try_from(count).ok().and_then(|count| char::from_digit(count, 10)).unwrap_or('+'),
        });
        writeln!(out, "  {one:<18} {}", String::from_iter(cells))?;
    }
    writeln!(out)
}

fn meetings(results: &[WorldResult], one: Coin, other: Coin) -> usize {
    results.iter().filter(|it| it.coins.contains(&one) && it.coins.contains(&other)).count()
}

/// A world must bring together one of so many pairs that have not met.
const SHARE_OF_UNMET: usize = 40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_hundred_seeds_bring_every_two_coins_together() {
        let aim = Aim::default();
        let worlds = Vec::from_iter(seeds_that_cover(1, &aim).take(200).map(|seed| coins_of(seed, &aim)));
        for (one, other) in possible_pairs(&aim) {
            assert!(worlds.iter().any(|coins| coins.contains(&one) && coins.contains(&other)), "{one} and {other}");
        }
    }
}
