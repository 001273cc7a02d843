//! The in-memory update state of a run: updates without an event yet, and the callers waiting for any update.
//!
//! If this state is lost, the callers get a retryable error. They retry with the same update id, so no update is
//! applied twice.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use proto::temporal::api::{update::v1::Request, workflowservice::v1::StartWorkflowExecutionResponse};

use crate::{
    ids::EventId,
    io::{RequestId, UpdateStage},
};

/// The in-memory part of a run's updates.
#[derive(Clone, Debug, Default)]
pub struct UpdatesInMemory {
    /// Updates from callers that are neither accepted nor rejected, in order of arrival.
    pub admitted: Vec<Request>,
    /// Updates delivered to a worker that has not responded yet, whether or not they have an event. Maps the update id
    /// to the started event of the workflow task that delivered it.
    pub sent: BTreeMap<String, EventId>,
    /// The waiting callers.
    pub callers: Vec<Caller>,
    /// Whether the workflow tried to close and failed because of unhandled events. It will try again, so no new update
    /// is admitted.
    pub is_closing: bool,
}

/// A caller that waits for an update.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The request to reply to.
    pub request: RequestId,
    /// Id of the update.
    pub update: String,
    /// The stage that the caller waits for.
    pub stage: UpdateStage,
    /// For update-with-start, the result of the start.
    pub start: Option<Box<StartWorkflowExecutionResponse>>,
}

impl UpdatesInMemory {
    /// The update with this id, if it has no event.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Request> {
        self.admitted.iter().find(|request| id_of(request) == id)
    }

    /// Remove an update that was accepted or rejected. Returns its request if it has no event.
    pub(in crate::workflow) fn take(&mut self, id: &str) -> Option<Request> {
        self.sent.remove(id);
        let index = self.admitted.iter().position(|request| id_of(request) == id)?;
        Some(self.admitted.remove(index))
    }

    /// Remove and return the callers whose wait ends when the update reaches `stage`.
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
