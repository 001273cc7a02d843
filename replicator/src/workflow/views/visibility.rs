//! The visibility record of a run.

use alloc::{
    boxed::Box,
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};

use prost::Message;
use proto::temporal::api::common::v1::{Memo, SearchAttributes, WorkflowExecution};

use crate::{
    ids::EventId,
    io::{VisibilityRecord, VisibilityWrite},
    search::value::{keywords, with_registered_types},
    workflow::{ExecutionKind, MutableState},
};

impl MutableState {
    /// The root of the parent-child tree that this run is in; the run itself if it is not a child.
    pub(in crate::workflow) fn root_execution(&self) -> WorkflowExecution {
        let root = self.execution.start.attributes.root_workflow_execution.clone();
        root.unwrap_or_else(|| WorkflowExecution {
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
        })
    }

    /// The run's search attributes for visibility: those set on it, plus its pause, problem, build and version info.
    pub(in crate::workflow) fn search_attributes(&self) -> SearchAttributes {
        let mut fields = self.execution.search_attributes.clone();
        let paused = self.activities.table.iter().filter(|(_, activity)| activity.control.pause.is_some());
        let types = paused.filter_map(|(_, activity)| activity.attributes.activity_type.as_ref());
        let types: BTreeSet<String> = types.map(|kind| format!("property:activityType={}", kind.name)).collect();
        let workflow_pause = self
            .pause()
            .map(|pause| [format!("Workflow:{}", self.run.workflow.workflow), format!("Reason:{}", pause.reason)]);
        let values: Vec<String> = workflow_pause.into_iter().flatten().chain(types).collect();
        if !values.is_empty() {
            fields.insert("TemporalPauseInfo".into(), keywords(values.iter().map(String::as_str)));
        }
        if let Some(problem) = self.local.problems.search_attribute().filter(|_| self.is_open()) {
            fields.insert("TemporalReportedProblems".into(), problem);
        }
        for (name, values) in self.build_search_attributes().into_iter().filter(|(_, values)| !values.is_empty()) {
            fields.entry(name.into()).or_insert_with(|| keywords(values.iter().map(String::as_str)));
        }
        self.execution.add_version_search_attributes(&mut fields);
        SearchAttributes { indexed_fields: fields }
    }

    /// Whether this event or a later one changed the run's worker version, its builds or its start time. A peer may
    /// receive the event that records a reset later than the shared events.
    pub(in crate::workflow) fn has_visibility_changes_since(&self, event: EventId) -> bool {
        self.execution.versioning.as_ref().is_some_and(|versioning| event.0 <= versioning.changed)
            || self.has_new_build_since(event)
            || self.lineage.reset_that_created(self.run.run).is_some_and(|reset| event <= reset.event)
    }

    /// What the visibility record of an open run may still be, if its workers report no build. That alone is not worth a write.
    #[must_use]
    pub fn visibility_without_builds(&self) -> Option<Box<VisibilityRecord>> {
        let VisibilityWrite::Put(mut record) = self.visibility();
        let mut attributes = with_registered_types(self.search_attributes());
        let builds = attributes.indexed_fields.remove("BuildIds")?;
        record.search_attributes = attributes.encode_to_vec().into();
        (self.is_open() && builds.data.as_ref() == br#"["unversioned"]"#).then_some(record)
    }

    /// The run's current visibility record. Sizes are filled in once the run has closed.
    #[must_use]
    pub fn visibility(&self) -> VisibilityWrite {
        let execution = &self.execution;
        let start = &execution.start;
        let close = execution.close();
        let once_closed = |number: i64| if close.is_some() { number } else { 0 };
        let mut search_attributes = self.search_attributes();
        if close.is_some() {
            search_attributes.indexed_fields.extend(self.local.external_payloads.search_attributes());
        }
        VisibilityWrite::Put(Box::new(VisibilityRecord {
            run: self.run.clone(),
            workflow_type: start.workflow_type().to_string(),
            task_queue: start.task_queue().to_string(),
            status: self.status().into(),
            start_time: self.start_time(),
            execution_time: self.execution_time(),
            close_time: close.map(|close| close.time),
            history_length: once_closed(self.next_event_id().previous().0),
            history_size: once_closed(self.local.history_size),
            state_transitions: once_closed(self.local.state_transitions),
            memo: match self.kind() {
                // Listings of these kinds show no memo, and theirs holds the result.
                ExecutionKind::StandaloneActivity | ExecutionKind::StandaloneOperation => bytes::Bytes::new(),
                ExecutionKind::Workflow | ExecutionKind::Schedule | ExecutionKind::BatchJob => {
                    Memo { fields: execution.memo.clone() }.encode_to_vec().into()
                }
            },
            search_attributes: with_registered_types(search_attributes).encode_to_vec().into(),
            parent: start.attributes.parent_workflow_execution.clone(),
            root: Some(if self.is_operation() { self.endpoint_as_root() } else { self.root_execution() }),
        }))
    }
}
