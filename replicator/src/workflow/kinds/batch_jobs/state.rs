//! The state of a batch job, and its encoding in the memo.

use proto::{meridian::batch::v1::Progress, temporal::api::workflowservice::v1::StartBatchOperationRequest};

use crate::{
    batch,
    workflow::{
        MutableState,
        kinds::{
            definition::{Definition, KindState, Marker},
            memo::Entry,
        },
        state::execution::Payloads,
    },
};

/// The state of a batch job.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BatchJobState {
    /// The request that started the job. Never changes.
    pub request: StartBatchOperationRequest,
    /// The job's progress.
    pub progress: Progress,
}

const REQUEST: Entry<StartBatchOperationRequest> = Entry::new("meridian-batch");
const PROGRESS: Entry<Progress> = Entry::new("meridian-batch-progress");

impl KindState for BatchJobState {
    const DEFINITION: Definition =
        Definition { prefix: batch::PREFIX, plural: "batch jobs", marker: Marker::WorkflowType(batch::TYPE) };

    fn decode(memo: &Payloads) -> Option<Self> {
        Some(Self { request: REQUEST.decode(memo)?, progress: PROGRESS.decode(memo)? })
    }

    fn encode(&self) -> Payloads {
        [REQUEST.encode(&self.request), PROGRESS.encode(&self.progress)].into()
    }
}

impl BatchJobState {
    /// For display: a part that is missing or malformed is empty.
    #[must_use]
    pub fn decode_or_default(memo: &Payloads) -> Self {
        Self { request: REQUEST.decode(memo).unwrap_or_default(), progress: PROGRESS.decode(memo).unwrap_or_default() }
    }

    /// The memo entry that changes while the job runs.
    pub(super) fn encode_progress(progress: &Progress) -> Payloads {
        [PROGRESS.encode(progress)].into()
    }
}

impl MutableState {
    /// The progress of a batch job; `None` if the run is not a batch job. Does not decode the request, which may list
    /// many workflows.
    #[must_use]
    pub fn batch_progress(&self) -> Option<Progress> {
        if BatchJobState::DEFINITION.matches(self) { PROGRESS.decode(&self.execution.memo) } else { None }
    }
}
