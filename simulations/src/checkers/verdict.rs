//! The words in which checkers state their rules.

use std::fmt::Debug;

/// Fine, or what is wrong.
pub(super) type Verdict = Result<(), String>;

/// A rule has to hold.
pub(super) fn require(holds: bool, rule: &str) -> Verdict {
    if holds { Ok(()) } else { Err(format!("it is not true that {rule}")) }
}

/// Something has to be what the checker expects.
pub(super) fn same<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, and should be {expected:?}")) }
}
