//! Updates of a run that are only in memory: those of which no event tells yet, and the callers who wait for any.
//!
//! When this is lost, the callers are told to try again. They do so under the same id, so nothing counts twice.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use proto::temporal::api::{update::v1::Request, workflowservice::v1::StartWorkflowExecutionResponse};

use crate::{
    ids::EventId,
    io::{RequestId, UpdateStage},
};

/// What of a run's updates is only in memory.
#[derive(Clone, Debug, Default)]
pub struct UpdatesInMemory {
    /// Sent by callers, and neither accepted nor rejected, in the order in which they came.
    pub admitted: Vec<Request>,
    /// Those that a worker has and did not answer yet, whether or not an event tells of them. By id, with the started
    /// event of the workflow task that took them there.
    pub sent: BTreeMap<String, EventId>,
    /// Who waits.
    pub callers: Vec<Caller>,
    /// Whether the workflow tried to close, and could not because it had not seen everything. It will try again, so
    /// nothing new begins.
    pub is_closing: bool,
}

/// A caller that waits for an update.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The request to be answered.
    pub request: RequestId,
    /// Id of the update.
    pub update: String,
    /// How far the update has to come.
    pub stage: UpdateStage,
    /// What the same request started, if it was to start the workflow as well.
    pub start: Option<Box<StartWorkflowExecutionResponse>>,
}

impl UpdatesInMemory {
    /// An update of which no event tells.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Request> {
        self.admitted.iter().find(|request| id_of(request) == id)
    }

    /// The update is accepted or rejected. Answers what it asks for, if no event tells of it.
    pub(in crate::workflow) fn take(&mut self, id: &str) -> Option<Request> {
        self.sent.remove(id);
        let index = self.admitted.iter().position(|request| id_of(request) == id)?;
        Some(self.admitted.remove(index))
    }

    /// Those who wait for an update that has come so far. They wait no longer.
    pub(in crate::workflow) fn take_callers(&mut self, id: &str, stage: UpdateStage) -> Vec<Caller> {
        let is_done = |caller: &Caller| caller.update == id && caller.stage <= stage;
        let (done, rest) = core::mem::take(&mut self.callers).into_iter().partition(is_done);
        self.callers = rest;
        done
    }
}

/// The id of an update.
#[must_use]
pub fn id_of(request: &Request) -> &str {
    request.meta.as_ref().map_or("", |meta| &meta.update_id)
}
