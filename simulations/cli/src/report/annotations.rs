//! Violations as GitHub workflow commands, which GitHub shows as annotations on a change.

use std::io::{self, Write};

use super::replay_command;
use crate::tally::Tally;

/// Writes a line for each violation.
pub(crate) fn write(tally: &Tally, out: &mut impl Write) -> io::Result<()> {
    for (world, violation) in tally.violations() {
        let title = property(&format!("seed {}: {}", world.case.name(), violation.invariant));
        let text = format!("{}\nReplay it: {}", violation.finding.text, replay_command(world));
        writeln!(out, "::error title={title}::{}", data(&text))?;
    }
    Ok(())
}

/// Escapes the message, which follows the double colon.
fn data(text: &str) -> String {
    text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A")
}

/// Escapes a property, which precedes it: a comma or a colon would end the property.
fn property(text: &str) -> String {
    data(text).replace(':', "%3A").replace(',', "%2C")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_ends_a_command_early() {
        assert_eq!(data("50%\nof it: all"), "50%25%0Aof it: all");
        assert_eq!(property("seed 7: a, b"), "seed 7%3A a%2C b");
    }
}
