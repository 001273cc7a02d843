//! A mutant is the core with one small mistake: a comparison turned round, a condition dropped, a call left out. Whoever
//! wrote the known defects also wrote the checkers. Nobody wrote the mutants.
//!
//! They are all in one build of a copy of the sources, and a variable of the environment chooses one of them. Nothing here
//! changes the sources themselves.
//!
//! The modules are in reading order.

mod find;
mod weave;

mod copy;
mod workshop;

mod trial;

pub use crate::{
    find::{Instead, Mutant, find},
    trial::{End, Trial, Trials},
    weave::{Woven, weave},
    workshop::{Site, Workshop, sites},
};

/// The variable of the environment that chooses a mutant by its number.
pub const CHOSEN: &str = "MERIDIAN_MUTANT";

/// The variable that names a file. It is there afterwards if the place of the mistake was reached.
pub(crate) const REACHED: &str = "MERIDIAN_MUTANT_REACHED";
