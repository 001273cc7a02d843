//! The Nexus endpoint that the server itself serves. A workflow uses it to signal-with-start another workflow.

use std::time::Duration;

use frontend::Frontend;
use prost::{Message, Name};
use proto::{
    meridian::nexus::v1::Outcome,
    temporal::api::{
        common::v1::{Link, Payload},
        failure::v1::{Failure, ServerFailureInfo, failure::FailureInfo},
        history::v1::NexusOperationScheduledEventAttributes as Scheduled,
        workflowservice::v1::SignalWithStartWorkflowExecutionResponse as Response,
    },
};
use replicator::{io::Delivery, nexus::system_request};
use tonic::Code;

use crate::error_of;

/// Executes an operation of a run in `namespace`. `caller` links to that run.
pub(crate) async fn start(
    frontend: &Frontend,
    namespace: &str,
    operation: &Scheduled,
    caller: &Link,
    time_limit: Duration,
) -> Delivery {
    let mut request = match system_request(operation, namespace) {
        Ok(request) => request,
        Err(why) => return refused(why),
    };
    request.links = vec![caller.clone()];
    match frontend.signal_with_start(time_limit, &request).await {
        Ok(response) => {
            let metadata = [("encoding", "binary/protobuf".to_owned()), ("messageType", Response::full_name())];
            let metadata = metadata.map(|(name, value)| (name.to_owned(), value.into())).into();
            let result = Payload { metadata, data: response.encode_to_vec().into(), ..Payload::default() };
            Delivery::Ended(
                Outcome { result: Some(result), ..Outcome::default() },
                Vec::from_iter(response.signal_link),
            )
        }
        Err(status) => match status.code() {
            Code::InvalidArgument | Code::AlreadyExists | Code::Unimplemented => refused(status.message().to_owned()),
            _ => Delivery::Failed(error_of(&status)),
        },
    }
}

fn refused(message: String) -> Delivery {
    let info = FailureInfo::ServerFailureInfo(ServerFailureInfo { non_retryable: true });
    Delivery::Refused(Failure { message, failure_info: Some(info), ..Failure::default() })
}
