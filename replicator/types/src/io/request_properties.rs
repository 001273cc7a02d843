//! Properties of a request that do not depend on the state of its workflow.

use prost::Message;

use super::{Call, Request};

impl Request {
    /// The estimated memory use of the request while it is queued, in bytes.
    #[must_use]
    pub fn estimated_size(&self) -> usize {
        let message = match &self.call {
            Call::Start(request) => request.encoded_len(),
            Call::SignalWithStart(request) => request.encoded_len(),
            Call::Signal(request) => request.encoded_len(),
            Call::Update(request) => request.encoded_len(),
            Call::UpdateWithStart(start, update) => start.encoded_len() + update.encoded_len(),
            Call::PollUpdate(request) => request.encoded_len(),
            Call::RequestCancel(request) => request.encoded_len(),
            Call::CreateSchedule(request) => request.encoded_len(),
            Call::UpdateSchedule(request) => request.encoded_len(),
            Call::PatchSchedule(request) => request.encoded_len(),
            Call::StartActivityExecution(request) => request.encoded_len(),
            Call::CancelActivityExecution(request) => request.encoded_len(),
            Call::TerminateActivityExecution(request) => request.encoded_len(),
            Call::CompleteOperation(_, completion) => completion.encoded_len(),
            Call::StartOperation(request) => request.encoded_len(),
            Call::CancelOperation(order) | Call::TerminateOperation(order) => order.encoded_len(),
            Call::StartBatch(request, progress) => request.encoded_len() + progress.encoded_len(),
            Call::ReportBatchProgress { progress, .. } => progress.encoded_len(),
            Call::UpdateOptions(request) => request.encoded_len(),
            Call::Terminate(request) => request.encoded_len(),
            Call::ExternalRequest(errand) => errand.encoded_len(),
            Call::Reset(request) => request.encoded_len(),
            Call::PlanRewind(request) | Call::Rewind(request) => request.encoded_len(),
            Call::StartWorkflowTask { poll, .. } => poll.encoded_len(),
            Call::CompleteWorkflowTask(_, request) => request.encoded_len(),
            Call::FailWorkflowTask(_, request) => request.encoded_len(),
            Call::StartActivity { poll, .. } => poll.encoded_len(),
            Call::CompleteActivity { result, .. } => result.as_ref().map_or(0, Message::encoded_len),
            Call::FailActivity { failure, last_heartbeat, .. } => {
                let failure = failure.as_ref().map_or(0, |failure| failure.encoded_len());
                failure + last_heartbeat.as_ref().map_or(0, Message::encoded_len)
            }
            Call::CancelActivity { details, .. } | Call::HeartbeatActivity { details, .. } => {
                details.as_ref().map_or(0, Message::encoded_len)
            }
            Call::Pause(request) => request.encoded_len(),
            Call::Unpause(request) => request.encoded_len(),
            Call::PauseActivity(request) => request.encoded_len(),
            Call::UnpauseActivity(request) => request.encoded_len(),
            Call::ResetActivity(request) => request.encoded_len(),
            Call::UpdateActivityOptions(request) => request.encoded_len(),
            Call::Query { query, .. } => query.encoded_len(),
            Call::InputOutcomes(inputs) => size_of_val(inputs.as_slice()),
            Call::Delete
            | Call::ResetSticky
            | Call::View
            | Call::UnconfirmedView
            | Call::Describe
            | Call::DescribeActivityExecution
            | Call::DescribeOperation
            | Call::Divergence => 0,
        };
        FIXED_OVERHEAD + message
    }
}

impl Call {
    /// Whether the reply may have to wait for a worker. If so, the shard must be notified when the caller disconnects.
    #[must_use]
    pub fn may_wait(&self) -> bool {
        matches!(self, Self::Query { .. } | Self::Update(_) | Self::UpdateWithStart(..) | Self::PollUpdate(_))
    }

    /// Whether the reply acknowledges a write. Calls that only hand out work or only read do not.
    #[must_use]
    pub fn acknowledges_write(&self) -> bool {
        !matches!(
            self,
            Self::StartWorkflowTask { .. }
                | Self::StartActivity { .. }
                | Self::HeartbeatActivity { .. }
                | Self::ResetSticky
                | Self::ExternalRequest(_)
                | Self::Query { .. }
                | Self::View
                | Self::UnconfirmedView
                | Self::Describe
                | Self::DescribeActivityExecution
                | Self::DescribeOperation
                | Self::PlanRewind(_)
                | Self::Divergence
                | Self::InputOutcomes(_)
        )
    }

    /// Whether the call comes from a worker, about a task that it has or is starting.
    #[must_use]
    pub fn is_from_worker(&self) -> bool {
        match self {
            Self::StartWorkflowTask { .. }
            | Self::CompleteWorkflowTask(..)
            | Self::FailWorkflowTask(..)
            | Self::ResetSticky
            | Self::StartActivity { .. }
            | Self::CompleteActivity { .. }
            | Self::FailActivity { .. }
            | Self::CancelActivity { .. }
            | Self::HeartbeatActivity { .. } => true,
            Self::Start(_)
            | Self::SignalWithStart(_)
            | Self::Signal(_)
            | Self::Update(_)
            | Self::UpdateWithStart(..)
            | Self::PollUpdate(_)
            | Self::RequestCancel(_)
            | Self::ExternalRequest(_)
            | Self::Terminate(_)
            | Self::CreateSchedule(_)
            | Self::UpdateSchedule(_)
            | Self::PatchSchedule(_)
            | Self::StartActivityExecution(_)
            | Self::CancelActivityExecution(_)
            | Self::TerminateActivityExecution(_)
            | Self::DescribeActivityExecution
            | Self::CompleteOperation(..)
            | Self::StartOperation(_)
            | Self::CancelOperation(_)
            | Self::TerminateOperation(_)
            | Self::DescribeOperation
            | Self::StartBatch(..)
            | Self::ReportBatchProgress { .. }
            | Self::UpdateOptions(_)
            | Self::Pause(_)
            | Self::Unpause(_)
            | Self::PauseActivity(_)
            | Self::UnpauseActivity(_)
            | Self::ResetActivity(_)
            | Self::UpdateActivityOptions(_)
            | Self::Delete
            | Self::Reset(_)
            | Self::PlanRewind(_)
            | Self::Rewind(_)
            | Self::Query { .. }
            | Self::View
            | Self::UnconfirmedView
            | Self::Describe
            | Self::Divergence
            | Self::InputOutcomes(_) => false,
        }
    }
}

/// The estimated size of a small message plus the state that waits for its reply.
const FIXED_OVERHEAD: usize = 2 << 10;
