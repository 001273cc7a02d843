//! Serves the calls on which peers read the streams of this host's shards.

use std::{collections::BTreeMap, future::pending, sync::Arc};

use metadata::{Introduction, MessageStream, View, peer::Peer};
use proto::temporal::server::api::adminservice::v1::{
    StreamWorkflowReplicationMessagesRequest as StreamRequest,
    StreamWorkflowReplicationMessagesResponse as StreamResponse,
};
use replicator::{
    ids::{ClusterId, ShardId},
    io::{Frame, StreamKey, StreamRole},
};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::UnboundedReceiverStream};
use tonic::{Request, Response, Status};

use super::{
    bandwidth::Bandwidth,
    checkpoints,
    ends::{Events, OpenStream},
    link::Link,
};
use crate::{
    ports::Ports,
    stream_wire::{self as wire, FIRST, FrameSink, Message, Outbox, ShardSet, StreamId},
    temporal::Edge,
};

/// The shards of the host that serves a call.
pub(crate) trait Sources: Send + Sync + 'static {
    fn ports(&self) -> &Ports;
    /// The number of shards in the cluster.
    fn count(&self) -> u32;
    fn owned(&self) -> ShardSet;
    fn bandwidth(&self) -> Arc<Bandwidth>;
    /// Where a shard receives events, if this host owns it.
    fn events(&self, shard: ShardId) -> Option<Events>;
}

/// Accepts a call. Each mistake gets a distinct error: if the stream just ended, the peer would assume that there is
/// nothing to replicate.
pub(crate) fn serve(
    sources: impl Sources,
    clusters: watch::Receiver<Arc<View>>,
    request: Request<MessageStream<StreamRequest>>,
) -> Result<Response<MessageStream<StreamResponse>>, Status> {
    let [reader, reader_shard, source, source_shard] = wire::read_ends(request.metadata())?;
    let view = clusters.borrow().clone();
    let me = view.federation.topology.current_id();
    if source != me.0 {
        return Err(Status::failed_precondition(format!("this is cluster {}, not {source}", me.0)));
    }
    let Some(peer) = view.peer(ClusterId(reader)).cloned() else {
        return Err(Status::failed_precondition(format!("cluster {reader} is not known here, or not connected")));
    };
    view.check_format(&peer.name)?;
    let (outbox, outgoing) = mpsc::unbounded_channel();
    let mut call = ServedCall { sources, peer, outbox, streams: BTreeMap::new() };
    let (reader_shard, source_shard) = call.validate(reader_shard.into(), source_shard.into())?;
    if let Some(caller) = Introduction::from_metadata(request.metadata())? {
        if caller.id != call.peer.id {
            let message = format!("cluster {} opened a stream as cluster {}", caller.name, call.peer.name);
            return Err(Status::failed_precondition(message));
        }
        // The host that received the call may know a newer count than this one.
        caller.check_shard_counts(&view)?;
    }
    call.open(FIRST, reader_shard, source_shard)?;

    let is_multiplexed = wire::offers_multiplexing(request.metadata());
    let edge = Edge::to(&call.sources.ports().metadata, call.peer.id);
    let own = call.sources.ports().checkpoints.clone().filter(|_| edge.is_none());
    let responses = UnboundedReceiverStream::new(outgoing).map_while(move |(stream, mut message)| {
        if let (Some(edge), Message::Frame(frame)) = (&edge, &mut message)
            && let Frame::Tasks(messages) = &mut **frame
        {
            messages.replication_tasks.iter_mut().for_each(|task| edge.export_task(task));
        }
        (is_multiplexed || message != Message::Close).then(|| wire::to_response(stream, message))
    });
    let responses = checkpoints::attach(responses, own, |it| &mut it.meridian);
    let mut response = Response::new(call.link(wire::offers_compression(request.metadata())).carry(responses));
    if is_multiplexed {
        call.sources.owned().write(response.metadata_mut());
    }
    let spawn = Arc::clone(&call.sources.ports().spawn);
    spawn(Box::pin(async move {
        let (outbox, peer) = (call.outbox.clone(), call.peer.id);
        tokio::select! {
            biased;
            () = disconnected(clusters, peer) => {}
            () = outbox.closed() => {}
            () = call.read(request.into_inner(), is_multiplexed) => {}
        }
    }));
    Ok(response)
}

/// Dropping it closes its streams. The response ends when their shards have dropped their sinks.
struct ServedCall<S> {
    sources: S,
    peer: Peer,
    outbox: Outbox,
    streams: BTreeMap<StreamId, OpenStream>,
}

impl<S: Sources> ServedCall<S> {
    fn link(&self, is_compressed: bool) -> Link {
        let count = (self.sources.ports().count_sent_bytes)(&self.peer.name);
        Link { peer: self.peer.id, is_compressed, bandwidth: self.sources.bandwidth(), count }
    }

    /// Checks that two shards have a stream between them.
    fn validate(&self, reader: i64, source: i64) -> Result<(ShardId, ShardId), Status> {
        let within = |shard: i64, count: u32| u32::try_from(shard).ok().filter(|shard| (1..=count).contains(shard));
        let Some(source) = within(source, self.sources.count()) else {
            return Err(Status::invalid_argument(format!("there is no shard {source}")));
        };
        let fewer = self.sources.count().min(self.peer.shard_count).max(1);
        match within(reader, self.peer.shard_count).filter(|reader| (reader - 1) % fewer == (source - 1) % fewer) {
            Some(reader) => Ok((ShardId(reader), ShardId(source))),
            None => Err(Status::invalid_argument(format!("shard {reader} does not follow shard {source}"))),
        }
    }

    fn open(&mut self, id: StreamId, reader: ShardId, source: ShardId) -> Result<(), Status> {
        let Some(events) = self.sources.events(source) else {
            return Err(Status::unavailable(format!("shard {source} is moving to another host")));
        };
        // A stream may be opened again before its predecessor is closed.
        if 2 * self.sources.count().max(self.peer.shard_count) as usize <= self.streams.len() {
            return Err(Status::resource_exhausted("the call has more streams than there are pairs of shards"));
        }
        let key = StreamKey { cluster: self.peer.id, shard: reader, role: StreamRole::Source };
        self.streams.insert(id, OpenStream::new(key, events, FrameSink(id, self.outbox.clone())));
        Ok(())
    }

    async fn read(&mut self, mut requests: MessageStream<StreamRequest>, is_multiplexed: bool) {
        while let Some(Ok(request)) = requests.next().await {
            if checkpoints::is_superseded(self.sources.ports(), request.meridian.as_ref()) {
                return;
            }
            checkpoints::observe(self.sources.ports(), request.meridian.as_ref());
            match wire::from_request(request) {
                Some((id, Message::Frame(frame))) => {
                    if let Some(stream) = self.streams.get(&id) {
                        stream.deliver(frame);
                    }
                }
                Some((id, Message::Open { reader, source })) if is_multiplexed => {
                    let shards = self.validate(reader.0.into(), source.0.into());
                    // The peer then makes a call for this stream, and gets the error.
                    if shards.and_then(|(reader, source)| self.open(id, reader, source)).is_err() {
                        let _ = self.outbox.send((id, Message::Close));
                    }
                }
                Some((id, Message::Close)) => drop(self.streams.remove(&id)),
                Some((_, Message::Open { .. })) | None => {}
            }
        }
        // A single stream stays open for as long as the response is read.
        if !is_multiplexed {
            pending::<()>().await;
        }
    }
}

/// Waits until the peer is no longer connected.
async fn disconnected(mut clusters: watch::Receiver<Arc<View>>, peer: ClusterId) {
    while clusters.borrow_and_update().replicating_peer(peer).is_some() {
        if clusters.changed().await.is_err() {
            return;
        }
    }
}
