//! The owner and version of a database's schema.

use std::fmt;

use crate::Failed;

/// The state of a database's schema.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SchemaState {
    /// No tables: the schema can be set up.
    Empty,
    /// Our schema, at this version, which may be too new for this binary.
    Ours(i64),
    /// Tables of another application.
    Foreign,
}

/// Returns `version` if the schema has that version, and otherwise the reason why this binary cannot use it.
pub(crate) fn check_version(options: &impl fmt::Display, found: SchemaState, version: i64) -> Result<i64, Failed> {
    match found {
        SchemaState::Ours(found) if found > version => Err(Failed(format!(
            "{options} has schema version {found} and this binary supports versions up to {version}: it was \
                 prepared by a newer release, use that release or a later one"
        ))),
        SchemaState::Ours(found) if found == version => Ok(found),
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
