//! The operator runs the commands that `status` advises, and the advice is judged.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{
    World,
    members::Member,
    reports::{Finding, Status},
};
use crate::{client::NAMESPACE, quorum::calls::CallResult};

/// What `status` says in each cluster.
pub(super) type Survey<'a> = Vec<(&'a Member, CallResult<Status>)>;

/// A command that a cluster advises.
pub(super) struct Advice<'a> {
    pub(super) at: &'a Member,
    pub(super) line: String,
    finding: Finding,
}

/// Since when each command has been advised without a break.
#[derive(Default)]
pub(super) struct Advisers(BTreeMap<String, Instant>);

impl Advisers {
    /// The first advice that has stood for long enough. An operator does not act on a finding that passes by itself.
    pub(super) fn due<'a>(&mut self, survey: &Survey<'a>) -> Option<Advice<'a>> {
        let mut all = Vec::new();
        for (at, status) in survey {
            for finding in status.iter().flat_map(|it| &it.findings) {
                all.extend(finding.change().map(|line| Advice { at, line: line.into(), finding: finding.clone() }));
            }
        }
        self.0.retain(|line, _| all.iter().any(|advice| advice.line == *line));
        all.iter().for_each(|advice| _ = self.0.entry(advice.line.clone()).or_insert_with(Instant::now));
        let due = all.into_iter().find(|advice| advice.hesitation() <= self.0[&advice.line].elapsed())?;
        self.0.remove(&due.line);
        Some(due)
    }
}

impl Advice<'_> {
    pub(super) fn may_lose_data(&self) -> bool {
        self.line.contains("--force") || ["quorum pause", "quorum rebuild"].iter().any(|it| self.line.starts_with(it))
    }

    /// Whether it forces a failover of the clients' namespace.
    pub(super) fn forces_failover(&self) -> bool {
        self.line.contains("--force") && self.finding.namespaces.iter().any(|it| it == NAMESPACE)
    }

    fn hesitation(&self) -> Duration {
        let weakens_policy = self.line.starts_with("policy");
        Duration::from_secs(if self.may_lose_data() || weakens_policy { 12 } else { 1 })
    }

    fn warns_of_loss(&self) -> bool {
        let text = format!("{} {}", self.finding.text, self.finding.advice);
        ["by force", "the loss", "is missing"].iter().any(|words| text.contains(words))
    }
}

impl World {
    pub(super) async fn survey(&self) -> Survey<'_> {
        join_all(self.clusters().map(async |cluster| (cluster, self.operator.status(cluster).await))).await
    }

    pub(super) async fn follow(&self, advice: &Advice<'_>) {
        let Advice { at, line, finding } = advice;
        self.ledger.count("operator: followed advice");
        self.ledger.note(format!("{} advises: {} {}", at.name, finding.text, finding.advice));
        if advice.may_lose_data() && !advice.warns_of_loss() {
            let text = format!("{} advises `{line}` with: {} {}", at.name, finding.text, finding.advice);
            self.ledger.report_violation("advice that may lose data says so", text);
        }
        // A command that fails is advised again, or leaves an obstacle that the way back reports.
        let _failed = match line.strip_prefix("cluster replace ") {
            Some(names) => {
                let lost = Vec::from_iter(names.split(' ').filter_map(|name| self.member(name)));
                lost.iter().for_each(|it| it.give_up_database());
                self.replace(at, &lost).await
            }
            None => self.operator.change(at, line).await,
        };
    }

    pub(super) async fn follow_advice_during_faults(&self) -> CallResult {
        let (mut advisers, end) = (Advisers::default(), Instant::now() + ATTENTION);
        while Instant::now() < end {
            match advisers.due(&self.survey().await) {
                Some(advice) => self.follow(&advice).await,
                None => sleep(SURVEY_INTERVAL).await,
            }
        }
        Ok(())
    }
}

pub(super) const SURVEY_INTERVAL: Duration = Duration::from_millis(1_500);

/// How long the operator watches an outage.
const ATTENTION: Duration = Duration::from_secs(22);
