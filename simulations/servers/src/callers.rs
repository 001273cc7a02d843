//! The external callers of the clusters. Like an SDK, they retry transient errors.

use std::{fmt::Debug, future::Future, time::Duration};

use proto::temporal::api::workflowservice::v1::workflow_service_client::WorkflowServiceClient;
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status, transport::Channel};

use crate::{
    host::Background,
    ledger::Ledger,
    network::{Network, Site},
    plan::CLUSTERS,
};

/// The callers of all regions. Clones share their connections.
#[derive(Clone)]
pub(crate) struct Callers {
    pub(crate) ledger: Ledger,
    /// From each region, to each cluster.
    channels: Vec<Vec<Channel>>,
    /// Whether the operator of this world soft-deletes the namespace.
    expects_soft_deletions: bool,
}

/// The errors that a call tolerates besides those that every SDK retries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Tolerance {
    /// None.
    Sdk,
    /// `NotFound`: what was acknowledged in another cluster may not be replicated yet.
    UntilReplicated,
    /// `NotFound`, or that the workflow has not started.
    UntilStarted,
    /// `AlreadyExists`: an earlier attempt succeeded without a response, and its run has continued as new.
    ToStart,
    /// `NotFound`: the workflow does not exist yet, or has completed because an earlier attempt, which got no response,
    /// delivered the last signal that it waited for.
    ToSignal,
}

impl Tolerance {
    /// Whether the error is expected, and the call is retried.
    fn is_retryable(self, status: &Status) -> bool {
        let awaits = match self {
            Self::Sdk | Self::ToStart => false,
            Self::UntilReplicated | Self::ToSignal => status.code() == Code::NotFound,
            Self::UntilStarted => matches!(status.code(), Code::NotFound | Code::FailedPrecondition),
        };
        awaits || is_retried(status.code())
    }

    /// Whether the error shows that an earlier attempt succeeded.
    fn is_already_applied(self, status: &Status) -> bool {
        match self {
            Self::ToStart => status.code() == Code::AlreadyExists,
            Self::ToSignal => status.code() == Code::NotFound && status.message().contains("already completed"),
            _ => false,
        }
    }
}

/// The result of one attempt.
enum Attempt<T> {
    Succeeded(T),
    /// The call may be retried.
    Retry,
    /// An earlier attempt succeeded.
    AlreadyApplied,
}

impl Callers {
    pub(crate) fn new(network: &Network, ledger: &Ledger, addresses: &[String], expects_soft_deletions: bool) -> Self {
        let background = Background::new(ledger);
        let channels = |region| {
            let channel = |address: &String| network.channel(Site::Callers(region), address, background.clone());
            addresses.iter().map(channel).collect()
        };
        Self { ledger: ledger.clone(), channels: (0..CLUSTERS).map(channels).collect(), expects_soft_deletions }
    }

    /// The channel from a region to a cluster.
    pub(crate) fn channel(&self, region: usize, cluster: usize) -> Channel {
        self.channels[region][cluster].clone()
    }

    /// The public API of a cluster, as it is reached from a region.
    pub(crate) fn client(&self, region: usize, cluster: usize) -> WorkflowServiceClient<Channel> {
        WorkflowServiceClient::new(self.channel(region, cluster)).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Calls the clusters in turn from a region, beginning with its own, until one responds. `None`: an earlier attempt
    /// succeeded.
    pub(crate) async fn call_with_retry<T, F, A>(
        &self,
        region: usize,
        method: &'static str,
        tolerance: Tolerance,
        mut call: F,
    ) -> Option<T>
    where
        F: FnMut(WorkflowServiceClient<Channel>) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        let mut backoff = INITIAL_BACKOFF;
        let mut cluster = region;
        loop {
            match self.call(method, tolerance, call(self.client(region, cluster))).await {
                Attempt::Succeeded(response) => return Some(response),
                Attempt::AlreadyApplied => return None,
                Attempt::Retry => cluster = (cluster + 1) % CLUSTERS,
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Makes one attempt. `None`: the call may be retried.
    pub(crate) async fn once<T>(
        &self,
        method: &'static str,
        tolerance: Tolerance,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Option<T> {
        match self.call(method, tolerance, call).await {
            Attempt::Succeeded(response) => Some(response),
            Attempt::Retry | Attempt::AlreadyApplied => None,
        }
    }

    async fn call<T>(
        &self,
        method: &'static str,
        tolerance: Tolerance,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Attempt<T> {
        match timeout(CALL_TIMEOUT, call).await {
            Err(_) => self.ledger.count("caller: timed out"),
            Ok(Ok(response)) => return Attempt::Succeeded(response.into_inner()),
            Ok(Err(status)) if tolerance.is_already_applied(&status) => return Attempt::AlreadyApplied,
            Ok(Err(status)) if self.is_soft_deletion(&status) => self.ledger.count("caller: soft-deleted"),
            Ok(Err(status)) => {
                if !tolerance.is_retryable(&status) {
                    self.report_unexpected(method, &status);
                }
                self.ledger.count("caller: retryable error");
            }
        }
        Attempt::Retry
    }

    /// Whether a call was refused because the operator has soft-deleted the namespace. An application makes it again later.
    pub(crate) fn is_soft_deletion(&self, status: &Status) -> bool {
        self.expects_soft_deletions
            && status.code() == Code::FailedPrecondition
            && status.message().starts_with("Namespace has invalid state: SoftDeleted.")
    }

    /// Reports a violation: a caller got an error that no SDK retries.
    pub(crate) fn report_unexpected(&self, method: &'static str, error: &dyn Debug) {
        self.ledger
            .report_violation("no caller gets an error that an SDK does not retry", format!("{method}: {error:?}"));
    }
}

/// Whether an SDK retries a call that failed with this code.
pub(crate) fn is_retried(code: Code) -> bool {
    use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, Internal, OutOfRange, ResourceExhausted, Unavailable};
    let codes = [Aborted, Cancelled, DataLoss, DeadlineExceeded, Internal, OutOfRange, ResourceExhausted, Unavailable];
    code == Code::Unknown || codes.contains(&code)
}

/// Timeout of a call; polls take longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// The largest message that a client accepts.
const MAX_MESSAGE_SIZE: usize = 64 << 20;
