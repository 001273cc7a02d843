//! The errors of all stores.

use std::fmt;

/// Nothing was written, and the call may be retried. The text gives the cause.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Unavailable(pub String);

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unavailable {}

/// Why a store could not be opened. Nothing was changed; an operator has to act.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failed(pub String);

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Failed {}

impl From<Unavailable> for Failed {
    fn from(cause: Unavailable) -> Self {
        Self(cause.0)
    }
}
