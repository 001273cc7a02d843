//! A mutant is the core with one small change: a comparison altered, a condition dropped, a call deleted. The planted
//! defects have the same authors as the checkers; mutants are generated, so they do not share that bias.
//!
//! All mutants are in one build of a copy of the sources, and an environment variable selects one of them. Nothing here
//! changes the sources themselves.
//!
//! The modules are in reading order.

mod find;
mod weave;

mod builder;
mod copy;

mod trial;

pub use crate::{
    builder::{MutantBuild, Site, sites},
    find::{Mutant, Replacement, find},
    trial::{Trial, TrialOutcome, Trials},
    weave::{Woven, weave},
};

/// The environment variable that selects a mutant by its number.
pub const CHOSEN: &str = "MERIDIAN_MUTANT";

/// The environment variable that names a file, to which the numbers of the mutants whose code was reached are appended.
pub(crate) const REACHED: &str = "MERIDIAN_MUTANT_REACHED";
