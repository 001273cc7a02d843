//! The worker builds that have completed workflow tasks of a run. Operators can reset the run to a build's first task.

#![allow(deprecated, reason = "older workers still send a checksum")]

use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::persistence::v1 as wire,
    temporal::api::{
        history::v1::WorkflowTaskCompletedEventAttributes,
        workflow::v1::{ResetPointInfo, ResetPoints},
    },
};

use crate::{
    ids::EventId,
    time::Timestamp,
    workflow::{MutableState, state::event_context::EventContext},
};

/// The first workflow task that a build completed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Build {
    /// The completed event of that task.
    pub event: EventId,
    /// Time of that event.
    pub time: Timestamp,
    /// The binary checksum that older workers send.
    pub checksum: String,
    /// The worker's build id; may be empty.
    pub id: String,
    /// Whether the run had no pending externals at that point.
    pub is_resettable: bool,
}

impl MutableState {
    /// Record the build of a worker that completed a workflow task, if it is new.
    pub(in crate::workflow) fn record_build(
        &mut self,
        at: EventContext,
        completed: &WorkflowTaskCompletedEventAttributes,
    ) {
        let versioned = completed.deployment_version.as_ref().filter(|_| completed.versioning_behavior != 0);
        let stamped = completed.worker_version.as_ref().map_or("", |version| &version.build_id);
        let id = versioned.map_or(stamped, |version| &version.build_id);
        let checksum = &completed.binary_checksum;
        let matches_build = |build: &Build| build.id == id && build.checksum == *checksum;
        let matches_point = |point: &ResetPointInfo| point.build_id == id && point.binary_checksum == *checksum;
        if self.execution.builds.iter().any(matches_build) || self.earlier_points().iter().any(matches_point) {
            return;
        }
        let is_resettable = !self.pending_externals.has_initiated();
        let builds = &mut self.execution.builds;
        builds.push(Build {
            event: at.event,
            time: at.time,
            checksum: checksum.clone(),
            id: id.to_string(),
            is_resettable,
        });
        if builds.len() > MAX_BUILDS {
            builds.remove(0);
        }
    }

    /// The auto-reset points of this run and its predecessors.
    #[must_use]
    pub fn reset_points(&self) -> Vec<ResetPointInfo> {
        let own = self.execution.builds.iter().map(|build| ResetPointInfo {
            build_id: build.id.clone(),
            binary_checksum: build.checksum.clone(),
            run_id: self.run.run.to_string(),
            first_workflow_task_completed_id: build.event.0,
            create_time: Some(build.time.into()),
            expire_time: None,
            resettable: build.is_resettable,
        });
        let all: Vec<_> = self.earlier_points().iter().cloned().chain(own).collect();
        let dropped = all.len().saturating_sub(MAX_BUILDS);
        all.into_iter().skip(dropped).collect()
    }

    /// The reset points for the next run. This run's points expire at `expire`, when it is removed.
    pub(in crate::workflow) fn points_for_next_run(&self, expire: Timestamp) -> Option<ResetPoints> {
        let mut points = self.reset_points();
        for point in points.iter_mut().filter(|point| point.expire_time.is_none()) {
            point.expire_time = Some(expire.into());
        }
        (!points.is_empty()).then_some(ResetPoints { points })
    }

    /// Whether a build with an id or a checksum completed its first task at this event or later. When the list is full
    /// any new build counts, because it may have evicted an older one.
    pub(in crate::workflow) fn has_new_build_since(&self, event: EventId) -> bool {
        let mut new = self.execution.builds.iter().rev().take_while(|build| event <= build.event);
        let is_full = self.execution.builds.len() == MAX_BUILDS;
        new.any(|build| is_full || !(build.id.is_empty() && build.checksum.is_empty()))
    }

    /// Search attributes for visibility: the run's build ids, and the checksums of older workers.
    pub(in crate::workflow) fn build_search_attributes(&self) -> [(&'static str, Vec<String>); 2] {
        let builds = &self.execution.builds;
        let ids = builds.iter().filter(|build| !build.id.is_empty()).map(|build| format!("unversioned:{}", build.id));
        // A run that follows another may have been processed only by builds that were already known.
        let any = (self.workflow_task.last_completed != EventId::NONE).then(|| "unversioned".to_string());
        let checksums = builds.iter().map(|build| &build.checksum).filter(|checksum| !checksum.is_empty());
        let ids = any.into_iter().chain(ids).filter(|_| self.execution.versioning.is_none());
        [("BuildIds", distinct(ids)), ("BinaryChecksums", distinct(checksums.cloned()))]
    }

    fn earlier_points(&self) -> &[ResetPointInfo] {
        let earlier = self.execution.start.attributes.prev_auto_reset_points.as_ref();
        earlier.map_or(&[], |earlier| &earlier.points)
    }
}

/// The values in order, without duplicates. Builds may share an id or a checksum.
pub(in crate::workflow) fn distinct(values: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    values.filter(|value| seen.insert(value.clone())).collect()
}

impl Build {
    pub(in crate::workflow) fn to_wire(&self) -> wire::Build {
        wire::Build {
            event: self.event.0,
            time: self.time.0,
            checksum: self.checksum.clone(),
            id: self.id.clone(),
            is_alone: self.is_resettable,
        }
    }

    pub(in crate::workflow) fn from_wire(build: wire::Build) -> Self {
        Self {
            event: EventId(build.event),
            time: Timestamp(build.time),
            checksum: build.checksum,
            id: build.id,
            is_resettable: build.is_alone,
        }
    }
}

/// Maximum number of builds that are tracked.
const MAX_BUILDS: usize = 20;
