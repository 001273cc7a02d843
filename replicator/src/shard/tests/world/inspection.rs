//! Inspects the clusters' state, for tests to compare.

use std::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use super::{World, format_event, name, workflow};
use crate::{
    history::HistoryBatch,
    ids::{RunId, RunKey},
    io::Report,
    version::FailoverVersion,
    workflow::{MutableState, state::execution::Phase},
};

impl World {
    pub(in crate::shard::tests) fn current(&self, cluster: usize) -> Option<MutableState> {
        let store = &self.clusters[cluster].store;
        let run = *store.current.get(&workflow())?;
        store.state(&RunKey { workflow: workflow(), run })
    }

    pub(in crate::shard::tests) fn state(&self, cluster: usize, run: RunId) -> MutableState {
        let key = RunKey { workflow: workflow(), run };
        self.clusters[cluster].store.state(&key).expect("the run is here")
    }

    /// The branches of a run, with the current one marked: `2@1 4@2 | *2@1 3@2 4@3`.
    pub(in crate::shard::tests) fn tree(&self, cluster: usize, run: RunId) -> String {
        let state = self.state(cluster, run);
        let current = state.histories.current_index();
        let line = |(index, history): (usize, &crate::version::histories::BranchHistory)| {
            format!("{}{}", if index == current { "*" } else { "" }, history.versions)
        };
        let mut lines: Vec<String> = state.histories.all().iter().enumerate().map(line).collect();
        lines.sort_by_key(|line| line.trim_start_matches('*').to_string());
        lines.join(" | ")
    }

    /// The events of a run's current branch: `1@1:Started 2@1:Sched 3@2:go`.
    pub(in crate::shard::tests) fn story(&self, cluster: usize, run: RunId) -> String {
        let state = self.state(cluster, run);
        self.branch_history(cluster, &state, state.histories.current_index())
    }

    /// The events of any branch, in the same format.
    pub(in crate::shard::tests) fn branch_history(
        &self,
        cluster: usize,
        state: &MutableState,
        branch: usize,
    ) -> String {
        let batches = self.clusters[cluster].store.branch_bytes(state, branch);
        let events = batches.into_iter().flat_map(|bytes| HistoryBatch::from_bytes(bytes).unwrap().events().to_vec());
        events.map(|event| format_event(&event)).collect::<Vec<_>>().join(" ")
    }

    /// A run's signals, in order; `~` marks those that were reapplied.
    pub(in crate::shard::tests) fn signals(&self, cluster: usize, run: RunId) -> String {
        Self::signals_in(&self.story(cluster, run))
    }

    /// The signals in a formatted history.
    pub(in crate::shard::tests) fn signals_in(history: &str) -> String {
        let names = history.split(' ').filter_map(|word| word.split_once('!').map(|(_, name)| name));
        names.collect::<Vec<_>>().join(" ")
    }

    /// A run's phase: `running`, `zombie`, or how it closed.
    pub(in crate::shard::tests) fn phase(&self, cluster: usize, run: RunId) -> String {
        match self.state(cluster, run).execution.phase {
            Phase::Running => "running".to_string(),
            Phase::Zombie => "zombie".to_string(),
            Phase::Closed(close) => format!("{:?}", close.status).to_lowercase(),
        }
    }

    /// Everything that clusters must agree on, for all runs: the branches with their bytes, the current branch, the
    /// state's digest, each run's phase, and which run is current.
    pub(in crate::shard::tests) fn snapshot(&self, cluster: usize) -> Vec<String> {
        self.snapshot_with(cluster, |_| {})
    }

    fn snapshot_with(&self, cluster: usize, change: impl Fn(&mut MutableState)) -> Vec<String> {
        let store = &self.clusters[cluster].store;
        let mut snapshot: Vec<String> = Vec::new();
        for state in store.states(&workflow()) {
            let run = state.run.run;
            let mut branches: Vec<_> = (0..state.histories.all().len())
                .map(|index| {
                    let bytes = store.branch_bytes(&state, index);
                    let sum = bytes
                        .iter()
                        .flatten()
                        .fold(7_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
                    let current = if index == state.histories.current_index() { "*" } else { "" };
                    format!("{current}[{}]#{sum:x}", state.histories.all()[index].versions)
                })
                .collect();
            branches.sort();
            let is_current = store.current.get(&workflow()) == Some(&run);
            let mut state = state;
            change(&mut state);
            snapshot.push(format!(
                "{run} {} {}{} {:x}",
                branches.join(" "),
                if is_current { "current " } else { "" },
                self.phase(cluster, run),
                state.digest()
            ));
        }
        snapshot
    }

    /// Asserts that all clusters have converged.
    #[track_caller]
    pub(in crate::shard::tests) fn assert_converged(&self) {
        for cluster in 1..self.clusters.len() {
            assert_eq!(self.snapshot(cluster), self.snapshot(0), "{} and a", name(cluster));
        }
    }

    /// Asserts convergence except for activity attempts. They have no events, so clusters may differ: one whose branch
    /// lost keeps the last attempt that it knew of if that was made before the branches diverged, and no earlier one.
    /// It receives the next one.
    #[track_caller]
    pub(in crate::shard::tests) fn assert_converged_except_attempts(&self) {
        let clear_attempts = |state: &mut MutableState| {
            let all: Vec<_> = state.activities.table.keys().copied().collect();
            for scheduled in all {
                let activity = state.activities.table.get_mut(&scheduled).expect("a key of the table");
                let (version, first) = (FailoverVersion::EMPTY, activity.first_scheduled_time);
                (activity.version, activity.scheduled_time, activity.attempt) = (version, first, 1);
                (activity.started, activity.heartbeat, activity.last_failure) = (None, None, None);
                activity.last_worker_identity.clear();
                activity.last_attempt_complete_time = None;
            }
        };
        for cluster in 1..self.clusters.len() {
            assert_eq!(
                self.snapshot_with(cluster, clear_attempts),
                self.snapshot_with(0, clear_attempts),
                "{} and a",
                name(cluster)
            );
        }
    }

    /// All reports of digest mismatches and quarantined tasks.
    pub(in crate::shard::tests) fn error_reports(&self) -> Vec<&Report> {
        let all = self.clusters.iter().flat_map(|cluster| &cluster.reports);
        all.filter(|report| matches!(report, Report::DigestDiffers { .. } | Report::Quarantined { .. })).collect()
    }
}
