//! What a release can do with a store: the steps that it adds to the schema, and the newest data [format] that it writes.
//!
//! An upgrade has three phases. `meridian schema update` runs the new [steps](Step) while the previous release serves.
//! The processes are then replaced one by one, and keep writing the previous format. Finalizing records the new format in the
//! store: from then on it is written, and the previous release is refused.

#[cfg(feature = "next-release")]
mod for_tests;

use prost::Message as _;
use proto::meridian::persistence::v1::Upgrade;
use replicator_types::version::format;

use crate::{Failed, Store, Unavailable};

/// A release of this program.
#[derive(Debug)]
pub struct Release {
    /// Its number.
    pub version: &'static str,
    /// The steps that follow each store's own migrations, oldest first. Each raises the schema version by one.
    pub steps: &'static [Step],
    /// The format that it writes once its upgrade is finalized. It reads every earlier one.
    pub format: u32,
}

/// An expansion of the schema, for each database. It runs while the previous release serves, so each statement creates a
/// table or an index of such a table, unless it exists. Existing tables are not locked, and their rows keep their shape.
#[derive(Debug)]
pub struct Step {
    /// The statements for SQLite.
    pub sqlite: &'static [&'static str],
    /// For PostgreSQL.
    pub postgres: &'static [&'static str],
    /// For MariaDB and MySQL.
    pub mysql: &'static [&'static str],
    /// For Cassandra: the name of each table, and its definition, which ends with an option.
    pub cassandra: &'static [(&'static str, &'static str)],
}

/// This release.
pub const THIS: Release = Release { version: env!("CARGO_PKG_VERSION"), steps: &[], format: format::NEWEST };

/// The name of the document that holds the last finalized upgrade.
pub const DOCUMENT: &str = "upgrade";

impl Release {
    /// The release of this program.
    #[must_use]
    pub fn current() -> &'static Self {
        #[cfg(feature = "next-release")]
        if let Some(release) = for_tests::selected() {
            return release;
        }
        &THIS
    }

    /// Checks that it may use a store in which this upgrade was the last to be finalized.
    ///
    /// # Errors
    ///
    /// The store has a newer format.
    pub fn check(&self, upgrade: &Upgrade) -> Result<(), Failed> {
        let (Upgrade { format, release }, version) = (upgrade, self.version);
        if self.format < *format {
            return Err(Failed(format!(
                "the upgrade to release {release} was finalized, and release {version} cannot read its format {format}: \
                 use that release or a later one"
            )));
        }
        Ok(())
    }

    /// Checks that it may use a store.
    ///
    /// # Errors
    ///
    /// As [`Self::check`], or the store cannot be read.
    pub async fn check_store(&self, store: &dyn Store) -> Result<(), Failed> {
        read_upgrade(store).await?.map_or(Ok(()), |(_, upgrade)| self.check(&upgrade))
    }

    /// The steps that a schema lacks, each with the version that it leads to. `base`: the version before the first.
    pub(crate) fn steps_after(&self, base: i64, found: i64) -> impl Iterator<Item = (i64, &Step)> {
        (base + 1..).zip(self.steps).filter(move |(version, _)| found < *version)
    }

    /// The schema version after its last step.
    pub(crate) fn schema_version(&self, base: i64) -> i64 {
        base + self.steps.len() as i64
    }
}

/// The last upgrade that was finalized, with the version of its document; `None` before the first start.
///
/// # Errors
///
/// [`Unavailable`].
pub async fn read_upgrade(store: &dyn Store) -> Result<Option<(i64, Upgrade)>, Unavailable> {
    let Some((version, bytes)) = store.document(DOCUMENT).await? else { return Ok(None) };
    let upgrade = Upgrade::decode(bytes).map_err(|error| Unavailable(format!("document {DOCUMENT}: {error}")))?;
    Ok(Some((version, upgrade)))
}

/// Writes that document if its version is `expected`. Returns whether it was.
///
/// # Errors
///
/// [`Unavailable`].
pub async fn write_upgrade(store: &dyn Store, expected: Option<i64>, upgrade: &Upgrade) -> Result<bool, Unavailable> {
    Ok(store.put_document(DOCUMENT, expected, upgrade.encode_to_vec().into()).await?.is_some())
}

#[cfg(test)]
mod tests {
    use super::{for_tests::NEXT, *};

    #[test]
    fn steps_only_create_tables_and_their_indexes() {
        for step in [&THIS, &NEXT].iter().flat_map(|release| release.steps) {
            for statements in [step.sqlite, step.postgres, step.mysql] {
                let table = |text: &'static str| text.strip_prefix("CREATE TABLE IF NOT EXISTS ")?.split(' ').next();
                let tables: Vec<_> = statements.iter().copied().filter_map(table).collect();
                for text in statements {
                    let is_index = text.starts_with("CREATE INDEX IF NOT EXISTS ")
                        && tables.iter().any(|table| text.contains(&format!(" ON {table} ")));
                    assert!((table(text).is_some() || is_index) && !text.contains(';'), "{text}");
                }
            }
        }
    }

    #[test]
    fn a_release_opens_every_format_up_to_its_own() {
        let upgrade = |format| Upgrade { format, release: "9.9.9".into() };
        assert!((1..=THIS.format).all(|format| THIS.check(&upgrade(format)).is_ok()));
        let refusal = THIS.check(&upgrade(NEXT.format)).unwrap_err().0;
        assert!(refusal.starts_with("the upgrade to release 9.9.9 was finalized"), "{refusal}");
    }
}
