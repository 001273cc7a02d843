//! The error of a command of the binary.

use std::fmt;

/// Why a command failed: one line that a person can act on.
#[derive(Debug, Eq, PartialEq)]
pub struct Failed(pub String);

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Failed {}
