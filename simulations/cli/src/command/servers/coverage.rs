//! What the worlds of a search have not reached. A search says nothing about that.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use servers::{
    generator::{Aim, Coin},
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
    let is_drawn = |coin: &Coin| !aim.without.contains(coin) && aim.with.iter().all(|fixed| !fixed.excludes(*coin));
    let drawn = || Coin::ALL.iter().copied().filter(is_drawn);
    let pairs = drawn().flat_map(|one| drawn().filter(move |other| one < *other).map(move |other| (one, other)));
    let unmet = pairs.filter(|(one, other)| !one.excludes(*other) && meetings(results, *one, *other) == 0);
    unmet.map(|(one, other)| format!("no world has both {one} and {other}")).collect()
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
