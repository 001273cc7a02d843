//! The release after this one, for the tests of upgrades. The environment variable `MERIDIAN_TEST_NEXT_RELEASE` selects it.
//!
//! It adds a table and a backfill that reads every run, and treats the pause of workflows as a new feature.

use bytes::Bytes;
use replicator_types::{
    ids::{NamespaceId, RunId, WorkflowId},
    version::Feature,
};

use super::{Backfill, BackfillPage, Format, Release, Step};
use crate::{Store, StoreFuture, Unavailable};

const TABLE: &[&str] = &["CREATE TABLE IF NOT EXISTS added_later (id BIGINT PRIMARY KEY)"];

pub(super) const NEXT: Release = Release {
    version: "99.0.0-test",
    steps: &[Step {
        sqlite: TABLE,
        postgres: TABLE,
        mysql: TABLE,
        cassandra: &[("added_later", "(id bigint PRIMARY KEY) WITH gc_grace_seconds = 864000")],
    }],
    formats: &[
        Format { number: 1, features: &[], backfills: &[] },
        Format { number: 2, features: &[Feature::InSyncSets, Feature::CausalStability], backfills: &[] },
        Format {
            number: 3,
            features: &[Feature::PlannedChanges, Feature::SoftDeletion, Feature::Rewind, Feature::InitialMembers],
            backfills: &[],
        },
        Format {
            number: 4,
            features: &[Feature::WorkflowPause],
            backfills: &[Backfill { name: "runs", page: read_runs }],
        },
    ],
};

pub(super) fn selected() -> Option<&'static Release> {
    std::env::var_os("MERIDIAN_TEST_NEXT_RELEASE").map(|_| &NEXT)
}

/// The cursor is the last run that was read: its namespace, its run id and its workflow id.
fn read_runs(store: &dyn Store, cursor: Bytes) -> StoreFuture<'_, Result<BackfillPage, Unavailable>> {
    Box::pin(async move {
        let last = cursor.split_first_chunk().and_then(|(namespace, rest)| {
            let (run, workflow) = rest.split_first_chunk()?;
            let workflow = WorkflowId::from(str::from_utf8(workflow).ok()?);
            Some((NamespaceId::from_bytes(*namespace), workflow, RunId::from_bytes(*run)))
        });
        let namespaces = store.namespaces().await?.namespaces.into_iter().map(|namespace| namespace.id);
        for id in namespaces.filter(|id| last.as_ref().is_none_or(|(namespace, ..)| namespace <= id)) {
            let after =
                last.as_ref().filter(|(namespace, ..)| *namespace == id).map(|(_, workflow, run)| (workflow, *run));
            let runs = store.scan(id, after, PAGE_SIZE).await?;
            if let Some(end) = runs.last() {
                let next = [id.as_bytes(), end.run.as_bytes(), end.workflow.as_str().as_bytes()].concat();
                return Ok(BackfillPage { items: runs.len() as i64, next: Some(next.into()) });
            }
        }
        Ok(BackfillPage { items: 0, next: None })
    })
}

const PAGE_SIZE: usize = 16;
