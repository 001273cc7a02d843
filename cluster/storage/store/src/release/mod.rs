//! What a release can do with a store: the steps that it adds to the schema, and the data formats that it supports.
//!
//! An upgrade has three phases. `meridian schema update` runs the new [steps](Step) while the earlier release serves.
//! The processes are then replaced one by one, and keep writing the earlier [format](Format). Finalizing records the new
//! format in the store: from then on it is written, its backfills run, and the earlier release is refused.

#[cfg(feature = "next-release")]
mod for_tests;

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use proto::meridian::persistence::v1::Upgrade;
use replicator_types::version::Feature;

use crate::{Failed, Store, StoreFuture, Unavailable};

/// A release of this program.
#[derive(Debug)]
pub struct Release {
    /// Its number.
    pub version: &'static str,
    /// The steps that follow each store's own migrations, oldest first. Each raises the schema version by one.
    pub steps: &'static [Step],
    /// The formats that it can write, oldest first. Never empty.
    pub formats: &'static [Format],
}

/// An expansion of the schema, for each database. It runs while an earlier release serves, so each statement creates a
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

/// A generation of what a cluster stores and sends.
#[derive(Debug)]
pub struct Format {
    /// Its number, from 1.
    pub number: u32,
    /// The features that are neither used nor announced to peers before it is finalized.
    pub features: &'static [Feature],
    /// What converts older data once every process writes it.
    pub backfills: &'static [Backfill],
}

/// Background work that converts existing data, page by page.
#[derive(Debug)]
pub struct Backfill {
    /// Its name, which is stored and shown to operators.
    pub name: &'static str,
    /// Processes the page at a cursor, which is empty at first. A page may be processed more than once.
    pub page: fn(&dyn Store, Bytes) -> StoreFuture<'_, Result<BackfillPage, Unavailable>>,
}

/// The result of one page of a backfill.
#[derive(Debug)]
pub struct BackfillPage {
    /// The number of items in it.
    pub items: i64,
    /// The cursor of the next page; `None` after the last.
    pub next: Option<Bytes>,
}

/// This release.
const THIS: Release = Release {
    version: env!("CARGO_PKG_VERSION"),
    steps: &[],
    formats: &[
        Format { number: 1, features: &[], backfills: &[] },
        Format {
            number: 2,
            features: &[Feature::InSyncSets, Feature::CausalStability, Feature::Shares],
            backfills: &[],
        },
        Format {
            number: 3,
            features: &[Feature::PlannedChanges, Feature::SoftDeletion, Feature::Rewind, Feature::InitialMembers],
            backfills: &[],
        },
    ],
};

/// From this format on, stored batches are [sealed](replicator_types::seal). An earlier release would send a seal to its peers.
pub const SEALED_BATCHES: u32 = 3;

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

    /// The newest format that it supports.
    #[must_use]
    pub fn newest_format(&self) -> u32 {
        self.formats.last().map_or(0, |format| format.number)
    }

    /// The formats that it supports beyond a finalized one.
    pub fn formats_after(&self, finalized: u32) -> impl Iterator<Item = &Format> {
        self.formats.iter().filter(move |format| finalized < format.number)
    }

    /// Its features that a cluster may not use while it writes a format.
    #[must_use]
    pub fn withheld_features(&self, finalized: u32) -> BTreeSet<Feature> {
        self.formats_after(finalized).flat_map(|format| format.features).copied().collect()
    }

    /// The backfill of this name.
    #[must_use]
    pub fn backfill(&self, name: &str) -> Option<&Backfill> {
        self.formats.iter().flat_map(|format| format.backfills).find(|backfill| backfill.name == name)
    }

    /// Checks that it may use a store in which this upgrade was the last to be finalized.
    ///
    /// # Errors
    ///
    /// The store has a newer format, or one that is too old.
    pub fn check(&self, upgrade: &Upgrade) -> Result<(), Failed> {
        let (Upgrade { format, release, backfills }, version) = (upgrade, self.version);
        if self.newest_format() < *format {
            return Err(Failed(format!(
                "the upgrade to release {release} was finalized, and release {version} cannot read its format {format}: \
                 use that release or a later one"
            )));
        }
        let is_supported = self.formats.iter().any(|known| known.number == *format);
        if !is_supported || backfills.iter().any(|pending| self.backfill(&pending.name).is_none()) {
            return Err(Failed(format!(
                "release {version} cannot upgrade from format {format} of release {release}: upgrade to each release in \
                 between, finalize it, and let its backfills finish"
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
    use proto::meridian::persistence::v1::PendingBackfill;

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
    fn a_release_uses_only_the_formats_that_it_supports() {
        let upgrade = |format, backfill: Option<&str>| Upgrade {
            format,
            release: "9.9.9".into(),
            backfills: Vec::from_iter(backfill.map(|name| PendingBackfill { name: name.into(), ..Default::default() })),
        };
        assert_eq!([1, 2].map(|format| NEXT.check(&upgrade(format, None))), [Ok(()), Ok(())]);
        let refusal = |format, backfill| THIS.check(&upgrade(format, backfill)).unwrap_err().0;
        assert!(refusal(4, None).starts_with("the upgrade to release 9.9.9 was finalized"));
        assert!(refusal(0, None).contains("cannot upgrade from format 0"));
        assert!(refusal(1, Some("unknown")).contains("let its backfills finish"));
    }
}
