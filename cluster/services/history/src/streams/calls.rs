//! The calls that this host has made to a peer, and the streams that they carry.
//!
//! A call is routed to the host that owns the shard in its headers, which responds with the shards that it has. The
//! streams of those shards join the call, so this host need not know the peer's hosts.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use metadata::peer::Peer;
use proto::temporal::server::api::adminservice::v1::{
    StreamWorkflowReplicationMessagesResponse as Response, stream_workflow_replication_messages_response::Attributes,
};
use replicator::{
    ids::{ClusterId, ShardId},
    io::{Frame, StreamKey, StreamRole},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::{StreamExt, wrappers::UnboundedReceiverStream};
use tonic::{Code, Request, Status, Streaming};

use super::{
    checkpoints, compression,
    ends::{Events, OpenStream},
    from_temporal::Reader,
};
use crate::{
    ports::Ports,
    stream_wire::{self as wire, FIRST, FrameSink, Message, Outbox, ShardSet, StreamId},
    temporal::Edge,
};

/// The calls of a host. A peer's shards are divided into a few groups that share calls, so that the flow-control window
/// of one call does not limit them. With more calls, each message would carry fewer frames.
#[derive(Default)]
pub(crate) struct Calls(Mutex<BTreeMap<GroupKey, Weak<Group>>>);

/// A peer, its address, and the number of a group.
type GroupKey = (ClusterId, String, u32);

impl Calls {
    pub(super) fn group(&self, peer: &Peer, shard: ShardId, is_multi_host: bool) -> Arc<Group> {
        // Each pair of hosts has calls of its own.
        let count = if is_multi_host { 1 } else { peer.shard_count.isqrt().clamp(1, MAX_GROUPS) };
        let key = (peer.id, peer.address.clone(), shard.0 % count);
        let mut groups = lock(&self.0);
        groups.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            groups.retain(|_, group| 0 < group.strong_count());
            let group = Arc::default();
            groups.insert(key, Arc::downgrade(&group));
            group
        })
    }
}

/// The ends of a stream that this host dials.
pub(super) struct Pair {
    pub(super) ports: Arc<Ports>,
    pub(super) peer: Arc<Peer>,
    pub(super) ours: ShardId,
    pub(super) theirs: ShardId,
    pub(super) events: Events,
}

/// Shards of a peer that share a call if they share a host.
#[derive(Default)]
pub(super) struct Group {
    /// Oldest first. A call lasts as long as it has a stream.
    calls: Mutex<Vec<Weak<Call>>>,
    /// Held while a call is made. Those who wait for it can usually join that call.
    dialling: tokio::sync::Mutex<()>,
}

impl Group {
    /// Opens a stream, on an existing call if possible.
    pub(super) async fn open(&self, pair: &Pair) -> Result<Attachment, Status> {
        if let Some(joined) = self.join(pair) {
            return Ok(joined);
        }
        // Temporal needs a call for each stream.
        let wait = if pair.peer.temporal.is_some() { Duration::ZERO } else { DIAL_WAIT };
        let _turn = timeout(wait, self.dialling.lock()).await;
        if let Some(joined) = self.join(pair) {
            return Ok(joined);
        }
        let (call, responses) = Call::dial(pair).await?;
        // Many give up waiting while a peer does not respond, and are then all answered at once.
        if let Some(joined) = self.join(pair) {
            return Ok(joined);
        }
        let attachment = call.attach(&mut lock(&call.state), pair);
        lock(&self.calls).push(Arc::downgrade(&call));
        (pair.ports.spawn)(Box::pin(responses));
        Ok(attachment)
    }

    fn join(&self, pair: &Pair) -> Option<Attachment> {
        let mut calls = lock(&self.calls);
        calls.retain(|call| 0 < call.strong_count());
        calls.iter().rev().filter_map(Weak::upgrade).find_map(|call| {
            let mut state = lock(&call.state);
            state.shards.contains(pair.theirs).then(|| call.attach(&mut state, pair))
        })
    }
}

struct Call {
    ports: Arc<Ports>,
    outbox: Outbox,
    state: Mutex<State>,
    /// Dropping it ends the task that reads the responses.
    _alive: oneshot::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The peer's shards whose streams may join.
    shards: ShardSet,
    streams: BTreeMap<StreamId, Stream>,
    next_id: StreamId,
}

impl State {
    fn receive(&mut self, response: Response) {
        match wire::from_response(response) {
            Some((id, Message::Frame(frame))) => {
                if let Some(open) = self.streams.get_mut(&id).and_then(Stream::open) {
                    open.deliver(frame);
                }
            }
            // The shard may have moved to another host.
            Some((id, Message::Close)) => {
                if let Some(stream) = self.streams.remove(&id) {
                    self.shards.remove(stream.key.shard);
                }
            }
            Some((_, Message::Open { .. })) | None => {}
        }
    }
}

struct Stream {
    key: StreamKey,
    /// Until the source has responded.
    opening: Option<(Events, FrameSink)>,
    open: Option<OpenStream>,
    /// Dropping it tells the dialler that the stream has ended.
    _alive: oneshot::Sender<()>,
}

impl Stream {
    fn open(&mut self) -> Option<&OpenStream> {
        if let Some((events, sink)) = self.opening.take() {
            self.open = Some(OpenStream::new(self.key, events, sink));
        }
        self.open.as_ref()
    }
}

impl Call {
    /// Returns the call, and the task that reads its responses.
    async fn dial(pair: &Pair) -> Result<(Arc<Self>, impl Future<Output = ()> + use<>), Status> {
        let (outbox, outgoing) = mpsc::unbounded_channel();
        let is_multiplexed = Arc::new(AtomicBool::new(false));
        let may_close = Arc::clone(&is_multiplexed);
        let (done_tasks, done) = watch::channel(0);
        let edge = Edge::to(&pair.ports.metadata, pair.peer.id);
        let is_temporal = edge.is_some();
        let requests = UnboundedReceiverStream::new(outgoing).map_while(move |(stream, mut message)| {
            if let (Message::Frame(frame), true) = (&mut message, is_temporal)
                && let Frame::Ack(ack) = &mut **frame
            {
                ack.meridian.take().into_iter().for_each(|ours| done_tasks.send_modify(|done| *done = ours.done_tasks));
            }
            (message != Message::Close || may_close.load(Relaxed)).then(|| wire::to_request(stream, message))
        });
        let own = pair.ports.checkpoints.clone().filter(|_| !is_temporal);
        let mut request = Request::new(checkpoints::attach(requests, own, |it| &mut it.meridian));
        let me = pair.ports.clusters.borrow().federation.topology.current_id();
        let ends = [me.0.into(), pair.ours.0.into(), pair.peer.id.0.into(), pair.theirs.0.into()];
        wire::write_ends(request.metadata_mut(), ends);
        let response = match &edge {
            Some(edge) => edge.peer.client.admin().stream_workflow_replication_messages(request).await?,
            None => pair.peer.admin().stream_workflow_replication_messages(request).await?,
        };
        let shards = ShardSet::read(response.metadata());
        is_multiplexed.store(shards.is_some(), Relaxed);
        let (_alive, dropped) = oneshot::channel();
        let state = Mutex::new(State { shards: shards.unwrap_or_default(), ..State::default() });
        let call = Arc::new(Self { ports: Arc::clone(&pair.ports), outbox, state, _alive });
        let responses =
            Self::read(Arc::downgrade(&call), response.into_inner(), edge.map(|edge| Reader::new(edge, done)), dropped);
        Ok((call, responses))
    }

    fn attach(self: &Arc<Self>, state: &mut State, pair: &Pair) -> Attachment {
        let id = state.next_id;
        state.next_id += 1;
        let key = StreamKey { cluster: pair.peer.id, shard: pair.theirs, role: StreamRole::Target };
        let (_alive, ended) = oneshot::channel();
        let opening = Some((pair.events.clone(), FrameSink(id, self.outbox.clone())));
        let stream = state.streams.entry(id).or_insert(Stream { key, opening, open: None, _alive });
        if id == FIRST {
            stream.open();
        } else {
            let _ = self.outbox.send((id, Message::Open { reader: pair.ours, source: pair.theirs }));
        }
        Attachment { call: Arc::clone(self), id, ended }
    }

    async fn read(
        call: Weak<Self>,
        mut responses: Streaming<Response>,
        mut temporal: Option<Reader>,
        mut dropped: oneshot::Receiver<()>,
    ) {
        loop {
            let next = async {
                let mut response = responses.message().await?;
                if let (Some(reader), Some(Response { attributes: Some(Attributes::Messages(messages)), .. })) =
                    (&mut temporal, &mut response)
                {
                    Box::pin(reader.prepare(&mut messages.replication_tasks)).await?;
                }
                response.map(compression::unpack).transpose()
            };
            let response = tokio::select! {
                biased;
                _ = &mut dropped => return,
                response = next => response,
            };
            let Some(call) = call.upgrade() else { return };
            let mut state = lock(&call.state);
            let response = response.inspect_err(log_break);
            let Ok(Some(unpacked)) = response else {
                *state = State::default();
                return;
            };
            for response in unpacked {
                checkpoints::observe(&call.ports, response.meridian.as_ref());
                state.receive(response);
            }
        }
    }
}

/// A stream's place in a call. Dropping it closes the stream.
pub(super) struct Attachment {
    call: Arc<Call>,
    id: StreamId,
    ended: oneshot::Receiver<()>,
}

impl Attachment {
    /// Waits until the peer has closed the stream, or the call has ended.
    pub(super) async fn ended(mut self) {
        let _ = (&mut self.ended).await;
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        lock(&self.call.state).streams.remove(&self.id);
    }
}

/// A broken connection is routine, and `status` shows it. A frame that cannot be read would look like one.
fn log_break(status: &Status) {
    let is_transport_error = std::error::Error::source(status).is_some();
    if !is_transport_error && matches!(status.code(), Code::Internal | Code::InvalidArgument | Code::OutOfRange) {
        tracing::warn!(reason = status.message(), "a replication stream cannot be read");
    } else {
        tracing::debug!(reason = status.message(), "a stream broke");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic cannot leave the state half updated.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How long a stream waits for the call of another. That one's shard may be on a host that does not respond, and a peer
/// that does not multiplex needs a call for each.
const DIAL_WAIT: Duration = Duration::from_millis(500);

/// This many calls fill the window of their connection.
const MAX_GROUPS: u32 = 4;
