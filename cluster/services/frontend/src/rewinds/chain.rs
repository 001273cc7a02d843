//! A workflow's chain of runs, as its shard has surveyed it.

use proto::meridian::rewind::v1::{Callee, Effects, RepeatedActivity, Stop, WorkflowPlan};
use replicator::time::Timestamp;

use super::calls::{Problem, Rewinder};
use crate::errors::Error;

/// A workflow, and what its reset would undo. [`WorkflowPlan`] explains the fields.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub(super) workflow_id: String,
    pub(super) first_run_id: String,
    /// The runs since the time, with the replaced ones.
    pub(super) run_ids: Vec<String>,
    pub(super) replaced_run_ids: Vec<String>,
    /// The parent's run that started it, and that run's event.
    pub(super) initiator: Option<(String, i64)>,
    pub(super) is_id_reused: bool,
    pub(super) is_open: bool,
    pub(super) is_late: bool,
    pub(super) first_change: Option<Timestamp>,
    pub(super) rewound_at: Option<Timestamp>,
    pub(super) cut: Option<i64>,
    pub(super) stop: Stop,
    pub(super) callees: Vec<Callee>,
    pub(super) effects: Effects,
    pub(super) activities: Vec<RepeatedActivity>,
    pub(super) obstacle: Option<String>,
    pub(super) refusal: Option<String>,
    pub(super) memory_bytes: i64,
}

impl Rewinder<'_> {
    /// The chain of a run or, with an empty `run_id`, the current chain. `None` if it is not stored.
    pub(super) async fn chain(&self, workflow_id: &str, run_id: &str, to: Timestamp) -> Result<Option<Chain>, Error> {
        let plan = match self.plan(self.request(workflow_id, run_id, to)).await {
            Ok(plan) => plan,
            Err(Problem::Transient(error)) => return Err(error),
            Err(Problem::Refused(status)) => Some(WorkflowPlan {
                run_ids: vec![run_id.into()],
                obstacle: status.message().into(),
                ..Default::default()
            }),
        };
        Ok(plan.map(|plan| Chain::new(workflow_id, plan)))
    }
}

impl Chain {
    fn new(workflow_id: &str, plan: WorkflowPlan) -> Self {
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            workflow_id: workflow_id.into(),
            stop: plan.stop(),
            first_run_id: plan.first_run_id,
            run_ids: plan.run_ids.into_iter().chain(plan.replaced_run_ids.iter().cloned()).collect(),
            replaced_run_ids: plan.replaced_run_ids,
            initiator: plan.parent.map(|parent| (parent.run_id, plan.parent_event_id)),
            is_id_reused: plan.is_id_reused,
            is_open: plan.is_open,
            is_late: plan.is_late,
            first_change: plan.first_change_time.map(Timestamp::from),
            rewound_at: plan.rewind_time.map(Timestamp::from),
            cut: Some(plan.cut).filter(|cut| *cut != 0),
            callees: plan.callees,
            effects: plan.effects.unwrap_or_default(),
            activities: plan.activities,
            obstacle: given(plan.obstacle),
            refusal: given(plan.refusal),
            memory_bytes: plan.memory_bytes,
        }
    }

    /// Whether a reset would undo something that had happened by this time. An open workflow without a cut has done nothing.
    pub(super) fn had_changed_by(&self, time: Timestamp) -> bool {
        self.first_change.is_some_and(|first| first <= time) && (self.cut.is_some() || !self.is_open)
    }
}
