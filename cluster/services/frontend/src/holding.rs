//! A standby holds calls while the quorum takes their namespace over, so that callers see a pause and no error.
//!
//! A call that was in flight to the lost cluster may have been applied there. It is repeated only if that is harmless.
//! Any other gets UNAVAILABLE, and its caller decides.

use std::{sync::Arc, time::Duration};

use authorization::Role;
use bytes::Bytes;
use prost::Message;
use proto::temporal::api::workflowservice::v1::{
    SignalWithStartWorkflowExecutionRequest, SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest,
    UpdateWorkflowExecutionRequest,
};
use replicator::namespace::Namespace;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{
    caller::Caller,
    errors::Error,
    frontend::Frontend,
    outlook::Outlook,
    redirection::{Undelivered, failover_in_progress},
};

impl Frontend {
    /// Routes a call to a namespace that is active elsewhere, and fails over automatically.
    pub(crate) async fn route_across_takeover(
        &self,
        caller: &Caller,
        namespace: &Arc<Namespace>,
    ) -> Result<Bytes, Error> {
        // SDKs retry UNAVAILABLE, but not a call that has used up its deadline.
        let left = caller.deadline.map_or(MAX_HOLD, |it| it.since(self.now()).saturating_sub(DEADLINE_MARGIN));
        let (last_moment, mut until) = (Instant::now() + left.min(MAX_CALL_TIME), None);
        let mut is_outcome_unknown = false;
        loop {
            let namespace = self.namespaces.by_id(namespace.id).unwrap_or_else(|| namespace.clone());
            let outlook = || self.outlooks.of(namespace.id);
            let error = if outlook() == Some(Outlook::FailingOver) && !self.is_active_for(caller, &namespace) {
                failover_in_progress(&namespace.name)
            } else {
                let status = match self.route_once(caller, &namespace).await {
                    Ok(response) => return Ok(response),
                    Err(error) => Status::from(error),
                };
                if status.code() != Code::Unavailable {
                    // A refusal would deny what the first attempt may have done.
                    return Err(if is_outcome_unknown { failover_in_progress(&namespace.name) } else { status.into() });
                }
                let undelivered = Undelivered::of(&status);
                let expects_takeover = outlook() == Some(Outlook::FailingOver)
                    || outlook() == Some(Outlook::Automatic) && undelivered.is_some();
                is_outcome_unknown |=
                    undelivered != Some(Undelivered::NotSent) && caller.rpc.role != Some(Role::READER);
                if !expects_takeover || is_outcome_unknown && !is_deduplicated(caller) {
                    return Err(status.into());
                }
                status.into()
            };
            if *until.get_or_insert(last_moment.min(Instant::now() + MAX_HOLD)) <= Instant::now() || self.is_stopping()
            {
                return Err(error);
            }
            if let Ok(None) = timeout(RETRY_INTERVAL, self.namespaces.changed(&namespace)).await {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Whether a write carries an ID by which a repetition is recognized.
fn is_deduplicated(caller: &Caller) -> bool {
    let request = caller.request.clone();
    let id = match caller.rpc.name {
        "StartWorkflowExecution" => StartWorkflowExecutionRequest::decode(request).ok().map(|it| it.request_id),
        "SignalWorkflowExecution" => SignalWorkflowExecutionRequest::decode(request).ok().map(|it| it.request_id),
        "SignalWithStartWorkflowExecution" => {
            SignalWithStartWorkflowExecutionRequest::decode(request).ok().map(|it| it.request_id)
        }
        "UpdateWorkflowExecution" => {
            UpdateWorkflowExecutionRequest::decode(request).ok().and_then(|it| Some(it.request?.meta?.update_id))
        }
        _ => None,
    };
    id.is_some_and(|id| !id.is_empty())
}

/// Outlasts a takeover with normal detection and an election.
const MAX_HOLD: Duration = Duration::from_secs(15);
const MAX_CALL_TIME: Duration = Duration::from_secs(3_600);
const DEADLINE_MARGIN: Duration = Duration::from_millis(300);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
