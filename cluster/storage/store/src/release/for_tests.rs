//! The release after this one, for the tests of upgrades. The environment variable `MERIDIAN_TEST_NEXT_RELEASE` selects it.
//!
//! It adds a table and a format.

use super::{Release, Step, THIS};

const TABLE: &[&str] = &["CREATE TABLE IF NOT EXISTS added_later (id BIGINT PRIMARY KEY)"];

pub(super) const NEXT: Release = Release {
    version: "99.0.0-test",
    steps: &[Step {
        sqlite: TABLE,
        postgres: TABLE,
        mysql: TABLE,
        cassandra: &[("added_later", "(id bigint PRIMARY KEY) WITH gc_grace_seconds = 864000")],
    }],
    format: THIS.format + 1,
};

pub(super) fn selected() -> Option<&'static Release> {
    std::env::var_os("MERIDIAN_TEST_NEXT_RELEASE").map(|_| &NEXT)
}
