//! What happens to the responses of a call on their way to the peer: they are compressed, paced and counted.

use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use metadata::MessageStream;
use prost::Message;
use proto::temporal::server::api::adminservice::v1::StreamWorkflowReplicationMessagesResponse as Response;
use replicator::ids::ClusterId;

use super::{bandwidth::Bandwidth, compression};
use crate::ports::ByteCounter;

/// The sending end of a call.
pub(super) struct Link {
    pub(super) peer: ClusterId,
    pub(super) is_compressed: bool,
    pub(super) bandwidth: Arc<Bandwidth>,
    pub(super) count: ByteCounter,
}

impl Link {
    /// Nothing waits for company: a group is what has piled up while the last one was being sent.
    pub(super) fn carry(self, responses: impl Stream<Item = Response> + Send + 'static) -> MessageStream<Response> {
        let Self { peer, is_compressed, bandwidth, count } = self;
        let groups = responses
            .ready_chunks(compression::MAX_RESPONSES)
            .flat_map(|ready| stream::iter(compression::groups(ready)));
        let packed = groups.flat_map(move |(group, plain)| {
            let group = if is_compressed { compression::pack(group, plain) } else { group };
            count(plain, group.iter().map(Message::encoded_len).sum());
            stream::iter(group)
        });
        Box::pin(packed.then(move |response| {
            let bandwidth = Arc::clone(&bandwidth);
            async move {
                bandwidth.pace(peer, response.encoded_len()).await;
                Ok(response)
            }
        }))
    }
}
