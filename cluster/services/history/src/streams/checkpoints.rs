//! Sends checkpoints with the messages of a call, so that a peer never has a task or an acknowledgement without the
//! evidence that would reveal its loss here.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{
    FutureExt as _, Stream, StreamExt,
    stream::{self, BoxStream},
};
use proto::meridian::replication::v1::Multiplexing;

use super::compression::MAX_RESPONSES;
use crate::ports::{Checkpoints, Ports};

/// The messages of a call. The compiler cannot prove that a call with a bare `BoxStream` is `Send`.
pub(super) struct Outgoing<M>(BoxStream<'static, M>);

impl<M> Stream for Outgoing<M> {
    type Item = M;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<M>> {
        self.0.poll_next_unpin(context)
    }
}

/// Takes one checkpoint for all messages that are waiting, and puts it into the extension of the first.
pub(super) fn attach<M: Send + 'static>(
    messages: impl Stream<Item = M> + Send + 'static,
    checkpoints: Option<Arc<dyn Checkpoints>>,
    extension: fn(&mut M) -> &mut Option<Multiplexing>,
) -> Outgoing<M> {
    let Some(checkpoints) = checkpoints else { return Outgoing(messages.boxed()) };
    let groups = bursts(messages.boxed()).then(move |mut group| {
        let checkpoints = Arc::clone(&checkpoints);
        async move {
            if let Some((checkpoint, first)) = checkpoints.take().await.zip(group.first_mut()) {
                extension(first).get_or_insert_default().checkpoint = Some(checkpoint);
            }
            stream::iter(group)
        }
    });
    Outgoing(groups.flatten().boxed())
}

/// Passes on the checkpoint of a received message, if it has one.
pub(super) fn observe(ports: &Ports, extension: Option<&Multiplexing>) {
    if let Some((checkpoints, checkpoint)) = ports.checkpoints.as_ref().zip(extension.and_then(|it| it.checkpoint)) {
        checkpoints.observe(checkpoint);
    }
}

/// Whether a received message is from a store that was superseded after it had opened the call.
pub(super) fn is_superseded(ports: &Ports, extension: Option<&Multiplexing>) -> bool {
    let received = ports.checkpoints.as_ref().zip(extension.and_then(|it| it.checkpoint));
    received.is_some_and(|(checkpoints, checkpoint)| checkpoints.is_superseded(checkpoint))
}

/// Groups messages. The shards of one group commit wake one after the other, so the first message waits for the tasks
/// that are ready.
fn bursts<M: Send>(messages: BoxStream<'static, M>) -> impl Stream<Item = Vec<M>> + Send {
    stream::unfold(messages.fuse(), async |mut messages| {
        let mut burst = vec![messages.next().await?];
        tokio::task::yield_now().await;
        while burst.len() < MAX_RESPONSES
            && let Some(Some(message)) = messages.next().now_or_never()
        {
            burst.push(message);
        }
        Some((burst, messages))
    })
    .fuse()
}
