//! The system tools that only some tests need. The script `check` beside this package knows them.
//!
//! Rust cannot skip a running test. One that lacks a tool panics with `cannot run: REASON`, which `tests/run` counts as
//! a skip.

use std::{ops::Deref, process::Command, sync::OnceLock};

/// Skips the calling test unless the tool is installed.
///
/// # Panics
///
/// If it is missing, or `check` does not know the name.
pub fn require(tool: &str) {
    let checked = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/check")).arg(tool).output().expect("run check");
    match checked.status.code() {
        Some(0) => {}
        Some(1) => panic!("cannot run: {}", String::from_utf8_lossy(&checked.stdout).trim()),
        _ => panic!("tests/requirements/check does not know {tool}"),
    }
}

/// A value that tests share, made on first use. Unlike `LazyLock` it is not poisoned by a panic, so every test that
/// uses it is skipped with the reason, and not only the first.
#[derive(Debug)]
pub struct Fixture<T> {
    value: OnceLock<T>,
    make: fn() -> T,
}

impl<T> Fixture<T> {
    /// A fixture that `make` makes.
    pub const fn new(make: fn() -> T) -> Self {
        Self { value: OnceLock::new(), make }
    }
}

impl<T> Deref for Fixture<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.get_or_init(self.make)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn every_user_of_a_fixture_gets_the_reason() {
        static SERVER: Fixture<u8> = Fixture::new(|| panic!("no server"));
        for _ in 0..2 {
            assert_eq!(catch_unwind(|| *SERVER).unwrap_err().downcast_ref(), Some(&"no server"));
        }
    }

    #[test]
    #[should_panic(expected = "does not know postgress")]
    fn a_misspelt_tool_fails_and_is_not_skipped() {
        require("postgress");
    }
}
