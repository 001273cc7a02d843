//! `simulate scenarios`: lists the scripted scenarios.

use std::io::{self, Write};

use simulations::scenario;

/// Lists the scenarios.
pub(crate) fn scenarios(out: &mut impl Write) -> io::Result<()> {
    for scenario in scenario::all() {
        writeln!(out, "{:<20} {}\n{:<20} {}\n", scenario.name, scenario.title, "", scenario.about)?;
    }
    writeln!(out, "simulate run --scenario NAME, simulate replay --scenario NAME")
}
