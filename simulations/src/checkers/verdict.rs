//! The assertions with which checkers state their rules.

use std::fmt::{self, Debug, Write};

/// `Ok`, or a description of what is wrong.
pub type Verdict = Result<(), String>;

/// Checks that a rule holds.
///
/// # Errors
///
/// If it does not.
pub fn require(holds: bool, rule: &str) -> Verdict {
    if holds { Ok(()) } else { Err(format!("it is not true that {rule}")) }
}

/// Checks that a value equals the expected one.
///
/// # Errors
///
/// If it does not.
pub fn same<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, and should be {expected:?}")) }
}

/// The name of an enum's variant. Its contents may be megabytes, and are not printed.
pub(super) fn variant(value: &impl Debug) -> String {
    struct FirstWord(String);

    impl Write for FirstWord {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.extend(text.chars().take_while(char::is_ascii_alphanumeric));
            Err(fmt::Error)
        }
    }

    let mut word = FirstWord(String::new());
    _ = write!(word, "{value:?}");
    word.0
}
