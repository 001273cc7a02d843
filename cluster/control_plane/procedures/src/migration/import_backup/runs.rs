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
    pub(super) outcome: RefCell<&'a mut Outcome>,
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
    pub(super) async fn run(&self, contents: Contents) -> Result<(), Failed> {
        let mut bar = self.meridian.operator.progress_bar(format!("importing {}", self.copy.name), "runs");
        let (mut done, mut page) = (0, self.backup.runs_after(None).await?);
        while let Some(last) = page.last() {
            self.copy_page(&page).await?;
            done += page.len() as i64;
            bar(done, contents.runs);
            page = self.backup.runs_after(Some(&last.key)).await?;
        }
        self.backup.find_lost_runs(&|run| self.not_carried(run, "its record is missing in the backup")).await?;
        if Contents::of(self.backup).await? != contents {
            return Err(Failed(format!(
                "the database of --from has changed during the copy: stop its servers or its recovery, delete namespace {}, and \
                 begin again",
                self.copy.name
            )));
        }
        Ok(())
    }

    async fn copy_page(&self, page: &[ListedRun]) -> Result<(), Failed> {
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
            .try_collect()
            .await
    }

    /// Each run comes with the number of its events that the copy has. The runs go one by one, and the current one last,
    /// because a base run learns of its reset only from the arrival of the new run.
    async fn copy_workflow(&self, runs: &mut [(&ListedRun, i64)]) -> Result<(), Failed> {
        runs.sort_by_key(|(run, _)| run.is_current);
        for (listed, known_events) in runs {
            match self.backup.read(listed, self.copy).await {
                Reading::Run(run) => self.copy_run(&listed.key, &run, *known_events).await?,
                Reading::Refused(why) => self.not_carried(&listed.key, &why),
                Reading::Skipped => {}
            }
        }
        Ok(())
    }

    async fn copy_run(&self, key: &RunKey, run: &BackupRun, known_events: i64) -> Result<(), Failed> {
        let is_open = run.close_time.is_none();
        let is_expired = run.close_time.is_some_and(|closed| closed + self.retention <= os::wall_clock());
        // An interruption may have come between the events of an open run and the rest of its state.
        let is_complete = 0 < known_events && !is_open;
        let stored = match (is_expired, is_complete) {
            (true, _) => Stored::Expired,
            (false, true) => Stored::Whole,
            (false, false) => self.store(key, run).await?,
        };
        match stored {
            Stored::Refused(why) => self.not_carried(key, &why),
            Stored::Expired if run.has_pending_calls => {
                self.not_carried(key, "it is past the retention period, and has yet to call another workflow");
            }
            Stored::Expired => self.outcome.borrow_mut().expired_runs += 1,
            Stored::Whole => {
                run.losses.iter().for_each(|loss| self.not_carried(key, loss));
                let outcome = &mut **self.outcome.borrow_mut();
                *(if known_events == 0 { &mut outcome.copied_runs } else { &mut outcome.unchanged_runs }) += 1;
                let is_schedule = schedule::is_schedule(key.workflow.workflow.as_str());
                *(if is_schedule { &mut outcome.schedules } else { &mut outcome.open_runs }) += i64::from(is_open);
            }
        }
        Ok(())
    }

    /// Fails if the next run would fare no better.
    async fn store(&self, key: &RunKey, run: &BackupRun) -> Result<Stored, Failed> {
        let import = || async { self.meridian.migrations().import_run(run.request.clone()).await };
        match with_retries_for(run.request.encoded_len(), import).await {
            Ok(_) => Ok(Stored::Whole),
            Err(status)
                if is_transient(&status) || matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) =>
            {
                Err(self.meridian.failed(&format!("copy workflow {}", key.workflow.workflow))(status))
            }
            Err(status) => {
                self.meridian.existing_namespace(&self.copy.name).await?;
                let is_erased = status.code() == Code::NotFound && run.close_time.is_some();
                Ok(if is_erased { Stored::Expired } else { Stored::Refused(status.message().into()) })
            }
        }
    }

    fn not_carried(&self, run: &RunKey, why: &str) {
        self.outcome
            .borrow_mut()
            .add_not_carried(format!("workflow {}, run {}: {why}", run.workflow.workflow, run.run));
    }
}

/// What the copy has of a run.
enum Stored {
    Whole,
    /// Nothing, because its retention period has passed.
    Expired,
    /// The cluster has refused it, for this reason.
    Refused(String),
}

/// Each holds one history in memory.
const CONCURRENT_COPIES: usize = 16;
