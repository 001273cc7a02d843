//! The requests of a rewind, for the command line and the console. The servers plan and execute it.

use proto::{
    meridian::rewind::v1::{PlanRewindRequest, PlanRewindResponse, Rewind},
    temporal::api::workflowservice::v1::ListBatchOperationsResponse,
};
use replicator_types::time::Timestamp;
use reports::rewind::Report;

/// Collects the pages of a plan. The caller makes the calls, and chooses how long to try.
pub struct Planning {
    next: Option<PlanRewindRequest>,
    report: Report,
    planned_runs: i64,
    total_runs: i64,
}

impl Planning {
    /// Begins before the first page.
    #[must_use]
    pub fn new(namespace: &str, rewind: Rewind) -> Self {
        let report = Report::plan(namespace, &rewind);
        let first = PlanRewindRequest { namespace: namespace.into(), rewind: Some(rewind), ..Default::default() };
        Self { next: Some(first), report, planned_runs: 0, total_runs: 0 }
    }

    /// The request for the next page; `None` once the plan is complete.
    #[must_use]
    pub fn request(&self) -> Option<PlanRewindRequest> {
        self.next.clone()
    }

    /// Adds the response to [`Self::request`].
    pub fn add(&mut self, page: PlanRewindResponse) {
        self.report.add(page.effects.unwrap_or_default());
        self.planned_runs = self.planned_runs.saturating_add(page.runs);
        self.total_runs = self.total_runs.max(page.total_runs);
        if page.next_page_token.is_empty() {
            self.next = None;
        } else if let Some(next) = &mut self.next {
            next.next_page_token = page.next_page_token;
            next.plan_time = page.plan_time;
        }
    }

    /// How many runs are planned, and how many there are.
    #[must_use]
    pub fn progress(&self) -> (i64, i64) {
        (self.planned_runs, self.total_runs)
    }

    /// The plan of all pages so far.
    #[must_use]
    pub fn into_report(self) -> Report {
        self.report
    }
}

/// The ID for a rewind that starts now.
#[must_use]
pub fn job_id(now: Timestamp) -> String {
    format!("{JOB_PREFIX}{}", now.0 / 1_000_000)
}

/// The ID of the first rewind in a page of batch jobs. Open jobs are listed first, and then those that have closed last.
#[must_use]
pub fn latest_job(page: &ListBatchOperationsResponse) -> Option<String> {
    page.operation_info.iter().map(|job| &job.job_id).find(|id| id.starts_with(JOB_PREFIX)).cloned()
}

const JOB_PREFIX: &str = "rewind-";
