//! The goals that a benchmark has missed.

use anyhow::ensure;

#[derive(Debug, Default)]
pub(crate) struct Misses(Vec<String>);

impl Misses {
    pub(crate) fn at_most(&mut self, what: &str, figure: f64, goal: f64) {
        if figure > goal {
            self.0.push(format!("{what} is {figure:.2}, and should be at most {goal}"));
        }
    }

    pub(crate) fn verdict(self) -> anyhow::Result<()> {
        ensure!(self.0.is_empty(), self.0.join("; "));
        Ok(())
    }
}
