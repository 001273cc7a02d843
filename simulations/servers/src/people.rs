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
pub(crate) struct People {
    pub(crate) ledger: Ledger,
    /// From each region, to each cluster.
    channels: Vec<Vec<Channel>>,
}

/// The errors that a call tolerates besides those that every SDK retries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Patience {
    /// None.
    Sdk,
    /// `NotFound`: what was acknowledged in another cluster may not be replicated yet.
    UntilHeard,
    /// `NotFound`, or that the workflow has not started.
    UntilBegun,
    /// `AlreadyExists`: an earlier attempt succeeded without a response, and its run has continued as new.
    ToStart,
    /// `NotFound`: the workflow does not exist yet, or has completed because an earlier attempt, which got no response,
    /// delivered the last signal that it waited for.
    ToSignal,
}

impl Patience {
    /// Whether the error is expected, and the call is retried.
    fn is_unshaken(self, status: &Status) -> bool {
        let awaits = match self {
            Self::Sdk | Self::ToStart => false,
            Self::UntilHeard | Self::ToSignal => status.code() == Code::NotFound,
            Self::UntilBegun => matches!(status.code(), Code::NotFound | Code::FailedPrecondition),
        };
        awaits || is_retried(status.code())
    }

    /// Whether the error shows that an earlier attempt succeeded.
    fn is_content(self, status: &Status) -> bool {
        match self {
            Self::ToStart => status.code() == Code::AlreadyExists,
            Self::ToSignal => status.code() == Code::NotFound && status.message().contains("already completed"),
            _ => false,
        }
    }
}

/// The result of one attempt.
enum Told<T> {
    Answer(T),
    /// The call may be retried.
    Again,
    /// An earlier attempt succeeded.
    Enough,
}

impl People {
    pub(crate) fn new(network: &Network, ledger: &Ledger, addresses: &[String]) -> Self {
        let background = Background::new(ledger);
        let channels = |region| {
            let channel = |address: &String| network.channel(Site::People(region), address, background.clone());
            addresses.iter().map(channel).collect()
        };
        Self { ledger: ledger.clone(), channels: (0..CLUSTERS).map(channels).collect() }
    }

    /// The channel from a region to a cluster.
    pub(crate) fn channel(&self, region: usize, cluster: usize) -> Channel {
        self.channels[region][cluster].clone()
    }

    /// The public API of a cluster, as it is reached from a region.
    pub(crate) fn client(&self, region: usize, cluster: usize) -> WorkflowServiceClient<Channel> {
        WorkflowServiceClient::new(self.channel(region, cluster)).max_decoding_message_size(LARGEST)
    }

    /// Calls the clusters in turn from a region, beginning with its own, until one responds. `None`: an earlier attempt
    /// succeeded.
    pub(crate) async fn ask<T, F, A>(
        &self,
        region: usize,
        what: &'static str,
        patience: Patience,
        mut call: F,
    ) -> Option<T>
    where
        F: FnMut(WorkflowServiceClient<Channel>) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        let mut pause = FIRST_PAUSE;
        let mut cluster = region;
        loop {
            match self.call(what, patience, call(self.client(region, cluster))).await {
                Told::Answer(answer) => return Some(answer),
                Told::Enough => return None,
                Told::Again => cluster = (cluster + 1) % CLUSTERS,
            }
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Makes one attempt. `None`: the call may be retried.
    pub(crate) async fn once<T>(
        &self,
        what: &'static str,
        patience: Patience,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Option<T> {
        match self.call(what, patience, call).await {
            Told::Answer(answer) => Some(answer),
            Told::Again | Told::Enough => None,
        }
    }

    async fn call<T>(
        &self,
        what: &'static str,
        patience: Patience,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Told<T> {
        match timeout(CALL, call).await {
            Err(_) => self.ledger.count("callers: timed out"),
            Ok(Ok(answer)) => return Told::Answer(answer.into_inner()),
            Ok(Err(status)) if patience.is_content(&status) => return Told::Enough,
            Ok(Err(status)) => {
                if !patience.is_unshaken(&status) {
                    self.refused(what, &status);
                }
                self.ledger.count("callers: retried after an error");
            }
        }
        Told::Again
    }

    /// Reports a violation: a caller got an error that no SDK retries.
    pub(crate) fn refused(&self, what: &'static str, told: &dyn Debug) {
        self.ledger.broken("no caller gets an error that an SDK does not retry", format!("{what}: {told:?}"));
    }
}

/// Whether an SDK retries a call that failed with this code.
pub(crate) fn is_retried(code: Code) -> bool {
    use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, Internal, OutOfRange, ResourceExhausted, Unavailable};
    let codes = [Aborted, Cancelled, DataLoss, DeadlineExceeded, Internal, OutOfRange, ResourceExhausted, Unavailable];
    code == Code::Unknown || codes.contains(&code)
}

/// Timeout of a call; polls take longer.
const CALL: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// The largest message that a client accepts.
const LARGEST: usize = 64 << 20;
