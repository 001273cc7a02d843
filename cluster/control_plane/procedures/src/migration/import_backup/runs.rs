//! Copies the runs of a backup. Each is stored whole or not at all, so a pass can be repeated.

use std::{cell::RefCell, time::Duration};

use channel::{is_transient, with_retries_for};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use os::Failed;
use prost::Message as _;
use proto::{meridian::migration::v1::ListImportedRunsRequest, temporal::api::common::v1::WorkflowExecution};
use replicator_types::{ids::RunKey, schedule};
use tonic::Code;

use super::{
    backup::{Backup, BackupRun, ListedRun, Reading, Target},
    fates::{Evidence, Fate, Liveness},
    outcome::Outcome,
};
use crate::migration::side::{Side, call};

/// What tells one moment of a namespace from another.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Contents {
    runs: i64,
    pub(super) checksum: u64,
}

/// One pass over the runs.
pub(super) struct Pass<'a> {
    pub(super) backup: &'a dyn Backup,
    pub(super) meridian: &'a Side,
    pub(super) copy: &'a Target,
    /// That of the copy.
    pub(super) retention: Duration,
}

impl Contents {
    pub(super) async fn of(backup: &dyn Backup) -> Result<Self, Failed> {
        let (mut contents, mut page) = (Self::default(), backup.runs_after(None).await?);
        while let Some(last) = page.last() {
            contents.runs += page.len() as i64;
            contents.checksum = page.iter().fold(contents.checksum, |sum, run| sum.wrapping_add(run.checksum));
            page = backup.runs_after(Some(&last.key)).await?;
        }
        Ok(contents)
    }
}

impl Pass<'_> {
    /// Copies the selected runs of a backup that has these contents.
    pub(super) async fn run(&self, contents: Contents, outcome: &mut Outcome) -> Result<(), Failed> {
        let mut bar = self.meridian.operator.progress_bar(format!("importing {}", self.copy.name), "runs");
        let (mut done, mut page) = (0, self.backup.runs_after(None).await?);
        while let Some(last) = page.last() {
            for (run, fate) in self.copy_page(&page).await? {
                count(outcome, run, fate);
            }
            done += page.len() as i64;
            bar(done, contents.runs);
            page = self.backup.runs_after(Some(&last.key)).await?;
        }
        let outcome = RefCell::new(outcome);
        let lost = || Fate::NotCarried("its record is missing in the backup".into());
        self.backup.find_lost_runs(&|run| count(&mut outcome.borrow_mut(), run, lost())).await?;
        if Contents::of(self.backup).await? != contents {
            return Err(Failed(format!(
                "the database of --from has changed during the copy: stop its servers or its recovery, delete namespace {}, and \
                 begin again",
                self.copy.name
            )));
        }
        Ok(())
    }

    async fn copy_page<'p>(&self, page: &'p [ListedRun]) -> Result<Vec<(&'p RunKey, Fate)>, Failed> {
        let execution = |run: &ListedRun| WorkflowExecution {
            workflow_id: run.key.workflow.workflow.to_string(),
            run_id: run.key.run.to_string(),
        };
        let request =
            ListImportedRunsRequest { namespace: self.copy.name.clone(), runs: page.iter().map(execution).collect() };
        let known = call!(self.meridian, migrations.list_imported_runs(request));
        let mut runs = Vec::from_iter(page.iter().zip(known.map_err(self.meridian.failed("look the runs up"))?.events));
        let workflows = runs.chunk_by_mut(|(one, _), (other, _)| one.key.workflow == other.key.workflow);
        stream::iter(workflows)
            .map(|runs| self.copy_workflow(runs))
            .buffer_unordered(CONCURRENT_COPIES)
            .try_concat()
            .await
    }

    /// Each run comes with the number of its events that the copy has. The runs go one by one, and the current one last,
    /// because a base run learns of its reset only from the arrival of the new run.
    async fn copy_workflow<'p>(&self, runs: &mut [(&'p ListedRun, i64)]) -> Result<Vec<(&'p RunKey, Fate)>, Failed> {
        runs.sort_by_key(|(run, _)| run.is_current);
        let mut fates = Vec::new();
        for &mut (listed, known_events) in runs {
            let key = &listed.key;
            match self.backup.read(listed, self.copy).await {
                Reading::Run(run) => {
                    let fate = self.copy_run(key, &run, known_events).await?;
                    if matches!(fate, Fate::Copied(_) | Fate::Unchanged(_)) {
                        fates.extend(run.losses.iter().map(|loss| (key, Fate::NotCarried(loss.to_string()))));
                    }
                    fates.push((key, fate));
                }
                Reading::Refused(why) => fates.push((key, Fate::NotCarried(why))),
                Reading::Skipped => {}
            }
        }
        Ok(fates)
    }

    /// Fails if the next run would fare no better.
    async fn copy_run(&self, key: &RunKey, run: &BackupRun, known_events: i64) -> Result<Fate, Failed> {
        let evidence = Evidence {
            close_time: run.close_time,
            is_schedule: schedule::is_schedule(key.workflow.workflow.as_str()),
            has_pending_calls: run.has_pending_calls,
            is_in_copy: 0 < known_events,
        };
        if let Some(fate) = evidence.fate_unsent(self.retention, os::wall_clock()) {
            return Ok(fate);
        }
        let import = || async { self.meridian.migrations().import_run(run.request.clone()).await };
        match with_retries_for(run.request.encoded_len(), import).await {
            Ok(_) => Ok(evidence.fate_stored()),
            Err(status)
                if is_transient(&status) || matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) =>
            {
                Err(self.meridian.failed(&format!("copy workflow {}", key.workflow.workflow))(status))
            }
            Err(status) => {
                self.meridian.existing_namespace(&self.copy.name).await?;
                Ok(evidence.fate_refused(&status))
            }
        }
    }
}

fn count(outcome: &mut Outcome, run: &RunKey, fate: Fate) {
    match &fate {
        Fate::Copied(_) => outcome.copied_runs += 1,
        Fate::Unchanged(_) => outcome.unchanged_runs += 1,
        Fate::Expired => outcome.expired_runs += 1,
        Fate::NotCarried(why) => {
            outcome.add_not_carried(format!("workflow {}, run {}: {why}", run.workflow.workflow, run.run));
        }
    }
    match fate {
        Fate::Copied(Liveness::OpenRun) | Fate::Unchanged(Liveness::OpenRun) => outcome.open_runs += 1,
        Fate::Copied(Liveness::OpenSchedule) | Fate::Unchanged(Liveness::OpenSchedule) => outcome.schedules += 1,
        _ => {}
    }
}

/// Each holds one history in memory.
const CONCURRENT_COPIES: usize = 16;
