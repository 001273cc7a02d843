//! The final state of each cluster's runs at the end of a simulation.

use replicator::{
    ids::{EventId, RunKey},
    version::VersionHistoryItem,
    workflow::{MutableState, state::execution::Phase},
};

use super::World;

/// The final state of a run in one cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct FinalRun {
    /// The cluster.
    pub cluster: usize,
    /// The run.
    pub run: RunKey,
    /// Whether it is the workflow's current run.
    pub is_current: bool,
    /// Running, zombie, or the close status.
    pub phase: String,
    /// The version history of each branch.
    pub branches: Vec<Vec<VersionHistoryItem>>,
    /// The index of the current branch.
    pub current_branch: usize,
    /// The event types of the current branch.
    pub events: Vec<String>,
}

impl World {
    /// The final states of all stored runs.
    pub(super) fn final_runs(&self) -> Vec<FinalRun> {
        let clusters = self.clusters.iter().enumerate();
        clusters
            .flat_map(|(cluster, here)| here.store.runs().filter_map(move |run| self.final_run(cluster, run)))
            .collect()
    }

    fn final_run(&self, cluster: usize, run: &RunKey) -> Option<FinalRun> {
        let store = &self.clusters[cluster].store;
        let state = MutableState::decode(store.run(run)?).ok()?;
        let histories = &state.histories;
        let batches = store.events(&histories.current().branch, EventId::FIRST, state.next_event_id());
        let events = batches.flat_map(|batch| batch.iter());
        Some(FinalRun {
            cluster,
            run: run.clone(),
            is_current: store.current(&run.workflow) == Some(run.run),
            phase: match &state.execution.phase {
                Phase::Running => "running".into(),
                Phase::Zombie => "zombie".into(),
                Phase::Closed(close) => close.status.as_str_name().trim_start_matches(STATUS).to_lowercase(),
            },
            branches: histories.all().iter().map(|branch| branch.versions.items().to_vec()).collect(),
            current_branch: histories.current_index(),
            events: events
                .map(|event| event.event_type().as_str_name().trim_start_matches(EVENT).to_lowercase())
                .collect(),
        })
    }
}

const STATUS: &str = "WORKFLOW_EXECUTION_STATUS_";
const EVENT: &str = "EVENT_TYPE_";
