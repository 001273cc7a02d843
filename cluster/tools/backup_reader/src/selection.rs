//! Which runs of a backup a query selects. The query is evaluated on each run's own state, so it needs no visibility store.

use replicator::{
    ids::WorkflowKey,
    io::{VisibilityRecord, VisibilityWrite},
    namespace::Namespace,
    search::Names,
    workflow::MutableState,
};
use store::visibility::filter::{self, Condition};

/// The runs to copy. Without a condition: all.
pub(super) struct Selection(Option<Condition>);

impl Selection {
    /// The runs that a list with this query would have shown in the namespace.
    pub(super) fn parse(query: Option<&str>, namespace: &Namespace) -> Result<Self, String> {
        let Some(query) = query else { return Ok(Self(None)) };
        let names = Names::new(&namespace.extra_config.search_attribute_aliases).at(os::wall_clock());
        let query = filter::parse(query, names)?;
        query.check_for_list()?;
        Ok(Self(filter::only_workflows(query).condition))
    }

    pub(super) fn matches(&self, record: &VisibilityRecord) -> bool {
        self.0.as_ref().is_none_or(|condition| condition.matches(record))
    }

    /// Whether a run matches, or a run that is included waits for it as its child. That parent would otherwise wait for ever.
    /// `current_state` reads the current run of a workflow.
    pub(super) async fn includes(
        &self,
        run: &MutableState,
        is_current: bool,
        current_state: impl AsyncFn(&WorkflowKey) -> Option<MutableState>,
    ) -> bool {
        if self.matches_state(run) {
            return true;
        }
        let (mut child, mut parent) = (run.run.workflow.clone(), parent_of(run).filter(|_| is_current));
        for _ in 0..MAX_ANCESTORS {
            let Some(workflow) = parent else { break };
            let Some(state) = current_state(&workflow).await.filter(|state| waits_for(state, &child)) else { break };
            if self.matches_state(&state) {
                return true;
            }
            (child, parent) = (workflow, parent_of(&state));
        }
        false
    }

    fn matches_state(&self, state: &MutableState) -> bool {
        self.0.is_none() || {
            let VisibilityWrite::Put(record) = state.visibility();
            self.matches(&record)
        }
    }
}

/// The workflow of this namespace that has the id of a run's parent.
fn parent_of(run: &MutableState) -> Option<WorkflowKey> {
    let parent = run.execution.start.attributes.parent_workflow_execution.as_ref()?;
    Some(WorkflowKey { namespace: run.run.workflow.namespace, workflow: parent.workflow_id.as_str().into() })
}

fn waits_for(parent: &MutableState, child: &WorkflowKey) -> bool {
    let namespace = child.namespace.to_string();
    let mut initiated = parent.pending_externals.children_with_id(&namespace, child.workflow.as_str());
    parent.execution.is_running() && initiated.next().is_some()
}

/// Workflow ids can be reused, so parents could form a circle.
const MAX_ANCESTORS: usize = 1000;
