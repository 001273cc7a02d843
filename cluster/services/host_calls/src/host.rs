//! A remote host, and calls to it.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use http::uri::PathAndQuery;
use membership::{Member, View};
use proto::{grpc::BytesCodec, meridian::internal::v1::host_service_client::HostServiceClient};
use tonic::{Request, Status, client::Grpc, metadata::MetadataMap, transport::Channel};
use tracing::Instrument;

use crate::{calls, error::HostCallError};

/// Creates a channel to a host. The channel connects on first use.
pub type Dial = Arc<dyn Fn(&str) -> Channel + Send + Sync>;

/// The service under which hosts forward public methods to each other. The receiver must serve these calls itself and
/// never forwards them again.
pub const WORKFLOW_SERVICE: &str = "meridian.internal.v1.WorkflowService";

/// One process incarnation of a remote host.
#[derive(Clone)]
pub struct Host {
    pub(crate) member: Member,
    pub(crate) channel: Channel,
    pub(crate) views: watch::Receiver<Arc<View>>,
}

impl Host {
    /// The host's membership record.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// The channel for calls that are forwarded unchanged.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Forwards a call unchanged: the same bytes to the same method.
    ///
    /// # Errors
    ///
    /// [`HostCallError`].
    pub async fn forward(
        &self,
        method: &str,
        request: Bytes,
        headers: MetadataMap,
        timeout: Option<Duration>,
    ) -> Result<Bytes, HostCallError> {
        let mut message = Request::new(request);
        *message.metadata_mut() = headers;
        if let Some(timeout) = timeout {
            message.set_timeout(timeout.min(MAX_TIMEOUT));
        }
        let path = PathAndQuery::try_from(format!("/{WORKFLOW_SERVICE}/{method}"));
        let path = path
            .map_err(|_| HostCallError::Refused(Status::internal(format!("{method:?} is not a valid method name"))))?;
        let mut client = Grpc::new(self.channel()).max_decoding_message_size(usize::MAX);
        let span = calls::hop(method, &self.member.address, message.metadata_mut());
        let response = async move {
            client.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
            client.unary(message, path, BytesCodec).await.map(tonic::Response::into_inner)
        };
        self.await_response(response).instrument(span).await
    }

    /// Make one of the internal calls between hosts.
    ///
    /// # Errors
    ///
    /// [`HostCallError`].
    pub async fn call<T, A>(
        &self,
        timeout: Duration,
        message: T,
        call: impl AsyncFnOnce(HostServiceClient<Channel>, Request<T>) -> Result<tonic::Response<A>, Status>,
    ) -> Result<A, HostCallError> {
        let mut request = Request::new(message);
        request.set_timeout(timeout.min(MAX_TIMEOUT));
        let span = calls::hop(short_name::<T>(), &self.member.address, request.metadata_mut());
        let client = HostServiceClient::new(self.channel()).max_decoding_message_size(usize::MAX);
        let response = async {
            match tokio::time::timeout(timeout, call(client, request)).await {
                Ok(response) => Ok(response?.into_inner()),
                Err(elapsed) => Err(Status::from_error(Box::new(elapsed))),
            }
        };
        self.await_response(response).instrument(span).await
    }

    /// Waits for the host's response, for as long as the host remains a member.
    ///
    /// # Errors
    ///
    /// [`HostCallError`].
    pub async fn await_response<A>(
        &self,
        response: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, HostCallError> {
        tokio::select! {
            biased;
            response = response => response.map_err(HostCallError::from_status),
            () = self.wait_until_gone() => Err(HostCallError::Lost),
        }
    }

    /// Waits until the host is no longer a member. A restarted host counts as a different host.
    pub async fn wait_until_gone(&self) {
        let is_gone = |view: &Arc<View>| view.at(&self.member.address).is_none_or(|now| now.id != self.member.id);
        let mut views = self.views.clone();
        if views.wait_for(is_gone).await.is_err() {
            std::future::pending().await
        }
    }
}

/// The name of a message's type, without its module.
fn short_name<T>() -> &'static str {
    std::any::type_name::<T>().rsplit(':').next().unwrap_or_default()
}

/// The largest timeout that the header can carry.
const MAX_TIMEOUT: Duration = Duration::from_secs(99_999_999);
