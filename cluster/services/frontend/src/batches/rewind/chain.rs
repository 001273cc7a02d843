//! Reads a workflow's chain of runs, from the last one back to the reset point.
//!
//! A reset reapplies the inputs of the runs that continue its base run. So the chain is the one that leads to the last run, and the
//! runs that earlier resets have replaced are not in it.

use proto::meridian::rewind::v1::Effects;
use replicator::time::Timestamp;

use super::{
    calls::{Problem, Rewinder},
    effects,
    history::{Child, History, ResetPoint},
};
use crate::errors::Error;

/// A workflow, and what its reset would undo. For one that was rewound already: what that reset has undone.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub(super) workflow_id: String,
    pub(super) first_run_id: String,
    /// From the last run back to the one with the reset point.
    pub(super) run_ids: Vec<String>,
    /// Whether a later workflow has its workflow ID.
    pub(super) is_id_reused: bool,
    pub(super) is_open: bool,
    /// Whether it started after the time. Its reset point is then its first workflow task.
    pub(super) is_late: bool,
    /// When something first happened after the time.
    pub(super) first_change: Option<Timestamp>,
    /// When a rewind to the same time reset it.
    pub(super) rewound_at: Option<Timestamp>,
    pub(super) point: Option<ResetPoint>,
    /// Those in its own namespace.
    pub(super) children: Vec<Child>,
    /// Only activities and foreign children.
    pub(super) effects: Effects,
    /// Why the chain could not be read to its reset point.
    pub(super) obstacle: Option<String>,
}

/// How a chain is recognised among those with its workflow ID.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// By its first run. Empty: the current chain.
    FirstRun(&'a str),
    /// As the child of this workflow ID, which has not recorded the child's start.
    ChildOf(&'a str, &'a Child),
}

impl Rewinder<'_> {
    /// Reads a chain back to its last workflow task before `time`. `None` if it is not stored.
    pub(super) async fn chain(
        &self,
        workflow_id: &str,
        wanted: Wanted<'_>,
        time: Timestamp,
    ) -> Result<Option<Chain>, Error> {
        let mut chain = Chain { workflow_id: workflow_id.into(), ..Chain::default() };
        let read = async {
            let Some(last) = self.last_run(&mut chain, wanted).await? else { return Ok(false) };
            (chain.first_run_id, chain.is_open) = (last.first_run_id.clone(), last.close_time().is_none());
            self.read_back(&mut chain, last, time).await.map(|()| true)
        };
        match read.await {
            Ok(is_stored) => Ok(is_stored.then_some(chain)),
            Err(Problem::Transient(error)) => Err(error),
            Err(Problem::Refused(status)) => Ok(Some(Chain { obstacle: Some(status.message().into()), ..chain })),
        }
    }

    async fn last_run(&self, chain: &mut Chain, wanted: Wanted<'_>) -> Result<Option<History>, Problem> {
        let current = self.history(&chain.workflow_id, "").await?;
        match wanted {
            Wanted::ChildOf(parent, child) => Ok(current.filter(|run| {
                let initiator = run.initiator.as_ref().map(|(workflow_id, event)| (workflow_id.as_str(), *event));
                initiator == Some((parent, child.initiated)) && child.initiated_time <= run.start_time()
            })),
            Wanted::FirstRun(id) if id.is_empty() || current.as_ref().is_some_and(|run| run.first_run_id == id) => {
                Ok(current)
            }
            Wanted::FirstRun(id) => {
                chain.is_id_reused = current.is_some();
                self.end_of_chain(&chain.workflow_id, id).await
            }
        }
    }

    /// The last stored run that continues this one.
    async fn end_of_chain(&self, workflow_id: &str, run_id: &str) -> Result<Option<History>, Problem> {
        let (mut last, mut next) = (None, Some(run_id.to_owned()));
        for _ in 0..=MAX_RUNS {
            let Some(run_id) = next else { return Ok(last) };
            let Some(run) = self.history(workflow_id, &run_id).await? else { return Ok(last) };
            next = run.next_run_id.clone();
            last = Some(run);
        }
        Err(too_many_runs())
    }

    async fn read_back(&self, chain: &mut Chain, mut run: History, time: Timestamp) -> Result<(), Problem> {
        let prefix = self.reason_prefix();
        // The runs that a rewind has replaced are read too.
        for _ in 0..2 * MAX_RUNS {
            chain.run_ids.push(run.run_id.clone());
            if let Some((at, base)) = run.reset_with_reason(&prefix).filter(|_| chain.rewound_at.is_none()) {
                (chain.rewound_at, chain.children) = (Some(at), Vec::new());
                let Some(replaced) = self.end_of_chain(&chain.workflow_id, base).await? else { return Ok(()) };
                run = replaced;
                continue;
            }
            if MAX_RUNS < chain.run_ids.len() && chain.rewound_at.is_none() {
                break;
            }
            chain.first_change = run.first_change_after(time).or(chain.first_change);
            let (point, close_time) = (run.reset_point(time), run.close_time());
            if close_time.is_some_and(|closed| closed <= time) && chain.first_change.is_none() {
                return Ok(());
            }
            // A run that has closed before its first workflow task cannot be reset. The run before it can start it again.
            let is_base = run.start_time() <= time && (point.is_some() || close_time.is_none());
            let Some(previous) = run.previous_run_id.as_ref().filter(|_| !is_base) else {
                chain.is_late = time < run.start_time();
                // Without a point, nothing is dropped, and the run keeps its children.
                self.add_undone(chain, &run, point.as_ref().map_or(i64::MAX, |point| point.finish_event));
                chain.point = point;
                return Ok(());
            };
            self.add_undone(chain, &run, 0);
            run = self.history(&chain.workflow_id, previous).await?.ok_or_else(|| refusal(NOT_RETAINED.into()))?;
        }
        Err(too_many_runs())
    }

    fn add_undone(&self, chain: &mut Chain, run: &History, finish_event: i64) {
        for (activity_type, stage) in run.activities_from(finish_event) {
            effects::add_activity(&mut chain.effects, activity_type, stage);
        }
        let own = self.namespace.id.to_string();
        for child in run.children_from(finish_event) {
            if !child.namespace_id.is_empty() && child.namespace_id != own {
                chain.effects.foreign_children += 1;
            } else if chain.children.len() <= MAX_TREE_SIZE {
                chain.children.push(child);
            }
        }
    }
}

fn too_many_runs() -> Problem {
    refusal(format!("it has had more than {MAX_RUNS} runs since that time"))
}

fn refusal(text: String) -> Problem {
    Problem::Refused(tonic::Status::failed_precondition(text).into())
}

const NOT_RETAINED: &str = "a run that it has had since that time is no longer stored";

/// A reset reapplies the inputs of at most this many runs.
const MAX_RUNS: usize = 200;

/// The largest number of workflows in a tree.
pub(super) const MAX_TREE_SIZE: usize = 20_000;
