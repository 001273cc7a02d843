//! The words in which checkers state their rules.

use std::fmt::Debug;

/// Fine, or what is wrong.
pub type Verdict = Result<(), String>;

/// A rule has to hold.
///
/// # Errors
///
/// When it does not.
pub fn require(holds: bool, rule: &str) -> Verdict {
    if holds { Ok(()) } else { Err(format!("it is not true that {rule}")) }
}

/// Something has to be what the checker expects.
///
/// # Errors
///
/// When it is not.
pub fn same<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, and should be {expected:?}")) }
}
