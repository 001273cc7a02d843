//! Checks zero RPO with nothing but the public API: what anybody has seen agrees with the surviving history.
//!
//! The check runs as soon as another cluster acknowledges a write, because the lost one may return later and deliver what
//! was missing. It runs again when the world is quiescent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures_util::future::join_all;
use prost::Message;
use proto::temporal::api::history::v1::HistoryEvent;
use tonic::{Code, Status};

use super::{
    api::Api,
    parts::{PARTS, part_of},
    plan::NAMES,
};
use crate::ledger::Ledger;

/// Something that was seen of a workflow.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Fact {
    Exists,
    /// An event contains this text, which is unique in the world.
    Mentions(String),
    /// The history has this event, and so all before it.
    Event(Box<HistoryEvent>),
    /// The task queue that is named like the workflow has a rate limit.
    RateLimit,
}

#[derive(Clone)]
struct Observation {
    fact: Fact,
    how: &'static str,
    /// The cluster that has shown it.
    cluster: usize,
}

/// What was seen from outside. Clones share state.
#[derive(Clone)]
pub(super) struct Auditor {
    ledger: Ledger,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_waived: bool,
    /// By workflow id.
    seen: BTreeMap<String, Vec<Observation>>,
    /// The workflows whose activity a worker has run.
    executed: BTreeSet<String>,
    /// The cluster that has last acknowledged a start, for each part.
    serving: [usize; PARTS],
}

impl Auditor {
    pub(super) fn new(ledger: &Ledger) -> Self {
        Self { ledger: ledger.clone(), state: Arc::default() }
    }

    /// Ends the checks: the policy allows a loss, or an operator forces a failover.
    pub(super) fn waive(&self) {
        self.lock().is_waived = true;
    }

    pub(super) fn is_waived(&self) -> bool {
        self.lock().is_waived
    }

    pub(super) fn serving(&self, part: usize) -> usize {
        self.lock().serving[part]
    }

    pub(super) fn record(&self, cluster: usize, id: &str, fact: Fact, how: &'static str) {
        if !self.is_waived() {
            self.ledger.count(how);
            self.lock().seen.entry(id.to_owned()).or_default().push(Observation { fact, how, cluster });
        }
    }

    /// Records that a worker has received the only activity of a workflow, which has one attempt.
    pub(super) fn record_execution(&self, id: &str) {
        if !self.lock().executed.insert(id.to_owned()) && !self.is_waived() {
            self.ledger.report_violation("an activity with one attempt never runs twice", id);
        }
    }

    /// Records an acknowledged start. If another cluster served before, checks what the others have shown. This one may
    /// still buffer the events of its own replies.
    pub(super) async fn acknowledged(&self, api: &Api, id: &str) {
        self.record(api.cluster, id, Fact::Exists, "audit: start acknowledged");
        if std::mem::replace(&mut self.lock().serving[part_of(id)], api.cluster) != api.cluster && !self.is_waived() {
            self.ledger.count("audit: failover checked");
            // The next fault may have struck. The final check makes up for reads that fail.
            _ = self
                .check(api, part_of(id), |it| it.cluster != api.cluster || !matches!(it.fact, Fact::Mentions(_)))
                .await;
        }
    }

    /// Checks everything of a part. No workflow task may be running.
    pub(super) async fn check_all(&self, api: &Api, part: usize) -> Result<(), Status> {
        if !self.is_waived() {
            self.check(api, part, |_| true).await?;
            self.ledger.count("audit: end checked");
        }
        Ok(())
    }

    async fn check(&self, api: &Api, part: usize, is_due: impl Fn(&Observation) -> bool) -> Result<(), Status> {
        let mut seen = self.lock().seen.clone();
        seen.retain(|id, _| part_of(id) == part);
        seen.values_mut().for_each(|observations| observations.retain(&is_due));
        join_all(seen.iter().map(|(id, observations)| self.check_workflow(api, id, observations)))
            .await
            .into_iter()
            .collect()
    }

    async fn check_workflow(&self, api: &Api, id: &str, observations: &[Observation]) -> Result<(), Status> {
        let history = match api.history(id).await {
            Err(status) if status.code() == Code::NotFound => Vec::new(),
            history => history?,
        };
        for Observation { fact, how, cluster } in observations {
            let holds = match fact {
                Fact::Exists => !history.is_empty(),
                Fact::Mentions(text) => {
                    history.iter().any(|it| String::from_utf8_lossy(&it.encode_to_vec()).contains(text))
                }
                Fact::Event(event) => history.contains(event),
                Fact::RateLimit => api.has_rate_limit(id).await?,
            };
            if !holds && !self.is_waived() {
                let events = Vec::from_iter(history.iter().map(|it| format!("{:?}@{}", it.event_type(), it.version)));
                let (now, then) = (NAMES[api.cluster], NAMES[*cluster]);
                let text = format!("{id} has {events:?} in {now}, after {then} has shown {fact:?} ({how})");
                self.ledger.report_violation("no automatic failover takes back what anybody has seen", text);
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
