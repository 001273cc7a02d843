//! The owner and version of a database's schema.

use std::fmt;

use sqlx::AssertSqlSafe;

use crate::{Failed, table::counter::Counter};

/// The state of a database's schema.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SchemaState {
    /// No tables: the schema can be set up.
    Empty,
    /// Our schema, at this version, which may be too new for this binary.
    Ours(i64),
    /// Our schema at this version, to which a later release has only added tables.
    Expanded(i64),
    /// Tables of another application.
    Foreign,
}

impl SchemaState {
    /// Our schema at version `found`, which programs of schema version `oldest` and later can use. `known` is the version
    /// of this one.
    pub(crate) fn of_version(found: i64, oldest: Option<i64>, known: i64) -> Self {
        if known < found && oldest.is_some_and(|oldest| oldest <= known) {
            Self::Expanded(found)
        } else {
            Self::Ours(found)
        }
    }
}

/// Reads the oldest schema version whose programs can use the tables of an SQL database.
pub(crate) fn select_oldest() -> AssertSqlSafe<String> {
    AssertSqlSafe(format!("SELECT value FROM counter WHERE counter = {}", Counter::OldestSchema.number()))
}

/// Records that programs of schema version `oldest` can use the tables of an SQL database, unless a version is recorded.
pub(crate) fn insert_oldest(oldest: i64) -> AssertSqlSafe<String> {
    let counter = Counter::OldestSchema.number();
    AssertSqlSafe(format!(
        "INSERT INTO counter SELECT {counter}, {oldest} FROM (SELECT count(*) AS found FROM counter WHERE counter = {counter}) AS c \
         WHERE found = 0"
    ))
}

/// Refuses a database server whose version, such as `8.0.33-log`, is before the oldest that works.
///
/// # Errors
///
/// A sentence with both versions.
pub fn check_server(options: &impl fmt::Display, product: &str, found: &str, oldest: &str) -> Result<(), Failed> {
    let numbers = |text: &str| Vec::<u32>::from_iter(text.split(['.', '-', ' ']).map_while(|part| part.parse().ok()));
    if !numbers(found).is_empty() && numbers(found) < numbers(oldest) {
        return Err(Failed(format!("{options} is on {product} {found}, and version {oldest} or later is required")));
    }
    Ok(())
}

/// Why a schema from before online upgrades is not updated while it is in use.
pub(crate) fn in_use(options: &impl fmt::Display, found: i64) -> Failed {
    Failed(format!(
        "{options} is in use, and schema version {found} cannot be updated while servers run: stop every process of its \
         cluster first"
    ))
}

/// Like [`check_version`], for a store that only reads runs and namespaces. Their tables are the same from version `oldest` on.
pub(crate) fn check_readable(
    options: &impl fmt::Display,
    found: SchemaState,
    oldest: i64,
    version: i64,
) -> Result<i64, Failed> {
    match found {
        SchemaState::Ours(found) if (oldest..version).contains(&found) => Ok(found),
        SchemaState::Empty => Err(Failed(format!("{options} has no tables"))),
        found => check_version(options, found, version),
    }
}

/// Returns the schema's version if a binary of `version` can use it, and otherwise the reason.
pub(crate) fn check_version(options: &impl fmt::Display, found: SchemaState, version: i64) -> Result<i64, Failed> {
    match found {
        SchemaState::Ours(found) if found > version => Err(Failed(format!(
            "{options} has schema version {found} and this binary supports versions up to {version}: it was \
                 prepared by a newer release, use that release or a later one"
        ))),
        SchemaState::Ours(found) if found == version => Ok(found),
        SchemaState::Expanded(found) => Ok(found),
        SchemaState::Ours(found) => Err(Failed(format!(
            "{options} has schema version {found} and this binary needs version {version}: run meridian schema \
                 update --store URL"
        ))),
        SchemaState::Empty => {
            Err(Failed(format!("{options} has no tables yet: run meridian schema setup --store URL")))
        }
        SchemaState::Foreign => Err(Failed(format!("{options} holds tables of another program"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_server_is_refused_by_its_version() {
        let refusal = check_server(&"database m", "MySQL", "5.7.20-log", "8.0").unwrap_err();
        assert_eq!(refusal.0, "database m is on MySQL 5.7.20-log, and version 8.0 or later is required");
        for (found, oldest) in [("8.0.33", "8.0"), ("10.11.6-MariaDB", "10.3"), ("13", "13"), ("unknown", "13")] {
            check_server(&"database m", "it", found, oldest).unwrap();
        }
    }
}
