//! Replication streams: dialled by the target, ordered, and liable to break at any time. The two ends notice a break at
//! different times, and a new stream may replace an old one at an end that has not noticed yet.

use replicator::{
    ids::{ShardId, TaskId},
    io::{Frame, StreamEvent, StreamKey, StreamRole},
    time::Timestamp,
};

use super::{Event, World, cluster_id, number_of, shards::NodeId, temporal::SentStates};
use crate::{checkers::Observation, network::SendOutcome, random::Range, trace::Place};

/// The pair of shards that a stream connects.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ShardPair {
    /// The cluster that dials, and receives the tasks.
    pub(super) target: usize,
    target_shard: u32,
    pub(super) source: usize,
    source_shard: u32,
}

/// Identifies a stream; never reused.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ConnectionId(u64);

/// An end of a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum End {
    Target,
    Source,
}

/// A message on a stream.
pub(super) enum StreamMessage {
    /// The stream is open.
    Opened,
    Frame(Box<Frame>),
}

/// A stream.
pub(super) struct Connection {
    pair: ShardPair,
    target: NodeId,
    source: NodeId,
    /// For each end, when the last message to it arrives.
    arrives: [Timestamp; 2],
    /// For each end, whether a message to it was lost. No later message arrives there.
    lost: [bool; 2],
    /// For each end, whether it has yet to notice that the stream is broken.
    unaware: [bool; 2],
    is_broken: bool,
    pub(super) sent_states: SentStates,
}

impl Connection {
    pub(super) fn node(&self, end: End) -> NodeId {
        match end {
            End::Target => self.target,
            End::Source => self.source,
        }
    }

    fn key(&self, end: End) -> StreamKey {
        let ShardPair { target, target_shard, source, source_shard } = self.pair;
        match end {
            End::Target => {
                StreamKey { cluster: cluster_id(source), shard: ShardId(source_shard), role: StreamRole::Target }
            }
            End::Source => {
                StreamKey { cluster: cluster_id(target), shard: ShardId(target_shard), role: StreamRole::Source }
            }
        }
    }
}

impl World {
    /// A starting shard dials every peer shard with which it shares workflows.
    pub(super) fn dial_from(&mut self, cluster: usize, shard: u32) {
        for peer in (0..self.clusters.len()).filter(|peer| *peer != cluster) {
            for (ours, theirs) in shard_pairs(self.plan.shards[cluster], self.plan.shards[peer]) {
                if ours == shard {
                    let pair = ShardPair { target: cluster, target_shard: ours, source: peer, source_shard: theirs };
                    let delay = self.random.streams.duration(Range::micros(100, 5_000));
                    self.after(delay, Event::Dial(pair));
                }
            }
        }
    }

    pub(super) fn on_dial(&mut self, pair: ShardPair) {
        let Some(node) = self.clusters[pair.target].owners[pair.target_shard as usize - 1] else { return };
        // A process keeps one stream to a shard, and dials again when that stream is closed.
        let is_existing = |connection: &Connection| {
            connection.target == node && connection.pair == pair && connection.unaware[End::Target as usize]
        };
        if self.dialling.contains(&(node, pair)) || self.connections.values().any(is_existing) {
            return;
        }
        if self.are_disconnected(pair.target, pair.source) {
            return self.dial_again(pair);
        }
        match self.network.send(self.now, pair.target, pair.source) {
            SendOutcome::Deliver(time) => {
                self.dialling.insert((node, pair));
                self.after(time, Event::Dialled(pair, node));
            }
            SendOutcome::Lose => self.dial_again(pair),
        }
    }

    fn dial_again(&mut self, pair: ShardPair) {
        self.coverage.hit("path: stream reconnected");
        let pause = self.random.streams.duration(Range::millis(50, 600));
        self.after(pause, Event::Dial(pair));
    }

    pub(super) fn on_dialled(&mut self, pair: ShardPair, target: NodeId) {
        self.dialling.remove(&(target, pair));
        if !self.nodes.contains_key(&target) {
            return;
        }
        let Some(source) = self.clusters[pair.source].owners[pair.source_shard as usize - 1] else {
            return self.dial_again(pair);
        };
        let id = ConnectionId(self.new_id());
        let connection = Connection {
            pair,
            target,
            source,
            arrives: [self.now; 2],
            lost: [false; 2],
            unaware: [true; 2],
            is_broken: false,
            sent_states: SentStates::new(),
        };
        let key = connection.key(End::Source);
        self.connections.insert(id, connection);
        self.send(id, End::Target, StreamMessage::Opened);
        self.open(id, End::Source, key);
    }

    fn open(&mut self, id: ConnectionId, end: End, key: StreamKey) {
        let node_id = self.connections[&id].node(end);
        let Some(node) = self.nodes.get_mut(&node_id) else { return };
        let place = Place::Shard(node.cluster, node.shard.0);
        let replaced = node.streams.insert(key, id).filter(|replaced| *replaced != id);
        self.note(place, "opens", None, format_args!("{}", PeerLabel(key)));
        // The other end of the replaced stream will notice the break.
        if let Some(replaced) = replaced {
            self.break_connection(replaced);
        }
        self.drive(node_id, |core, now| core.handle_stream(now, key, StreamEvent::Opened));
    }

    /// Sends a shard's frame.
    pub(super) fn send_frame(&mut self, id: NodeId, key: StreamKey, frame: Frame) {
        let Some(node) = self.nodes.get(&id) else { return };
        let (cluster, shard) = (node.cluster, node.shard);
        self.on_frame_sent(id, &frame);
        if let Frame::Ack(state) = &frame {
            let low = TaskId(state.inclusive_low_watermark);
            let (source, source_shard) = (number_of(key.cluster), key.shard);
            self.observe(&Observation::WatermarkAcked { by: cluster, by_shard: shard, source, source_shard, low });
        }
        let Some(connection) = self.nodes.get(&id).and_then(|node| node.streams.get(&key).copied()) else { return };
        self.note(
            Place::Shard(cluster, shard.0),
            "sends",
            None,
            format_args!("{} {}", PeerLabel(key), FrameSummary(&frame)),
        );
        let end = if key.role == StreamRole::Source { End::Target } else { End::Source };
        for frame in self.frames_on_wire(cluster, connection, frame) {
            self.send(connection, end, StreamMessage::Frame(Box::new(frame)));
        }
    }

    /// Sends a message to one end.
    fn send(&mut self, id: ConnectionId, end: End, message: StreamMessage) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.lost[end as usize] || connection.is_broken {
            return;
        }
        let ShardPair { target, source, .. } = connection.pair;
        let (from, to) = if end == End::Target { (source, target) } else { (target, source) };
        match self.network.send(self.now, from, to) {
            SendOutcome::Deliver(time) => {
                let at = (self.now + time).max(connection.arrives[end as usize]);
                connection.arrives[end as usize] = at;
                self.events.put(at, Event::Arrives(id, end, message));
            }
            SendOutcome::Lose => self.lose(id, end),
        }
    }

    /// A message is lost: the stream stalls in that direction, and after a while both ends give up on it.
    fn lose(&mut self, id: ConnectionId, end: End) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !std::mem::replace(&mut connection.lost[end as usize], true) {
            self.coverage.hit("path: frame lost");
            for end in [End::Target, End::Source] {
                let time = self.random.streams.duration(Range::millis(300, 2_000));
                self.after(time, Event::StreamClosed(id, end));
            }
        }
    }

    pub(super) fn on_stream_message(&mut self, id: ConnectionId, end: End, message: StreamMessage) {
        let Some(connection) = self.connections.get(&id) else { return };
        if connection.lost[end as usize] || connection.is_broken {
            return;
        }
        let ShardPair { target, source, .. } = connection.pair;
        let (from, to) = if end == End::Target { (source, target) } else { (target, source) };
        if self.network.is_cut(self.now, from, to) {
            return self.lose(id, end);
        }
        let (node_id, key) = (self.connections[&id].node(end), self.connections[&id].key(end));
        match message {
            StreamMessage::Opened => self.open(id, end, key),
            StreamMessage::Frame(frame) => {
                // Frames on a replaced stream are dropped.
                let Some(node) = self.nodes.get(&node_id).filter(|node| node.streams.get(&key) == Some(&id)) else {
                    return;
                };
                let place = Place::Shard(node.cluster, node.shard.0);
                self.note(place, "receives", None, format_args!("{} {}", PeerLabel(key), FrameSummary(&frame)));
                self.drive(node_id, |core, now| core.handle_stream(now, key, StreamEvent::Frame(frame)));
            }
        }
    }

    pub(super) fn on_stream_closed(&mut self, id: ConnectionId, end: End) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !std::mem::replace(&mut connection.unaware[end as usize], false) {
            return;
        }
        let (node_id, key, pair) = (connection.node(end), connection.key(end), connection.pair);
        if connection.unaware == [false; 2] {
            self.connections.remove(&id);
        }
        if let Some(node) = self.nodes.get_mut(&node_id) {
            if node.streams.get(&key) == Some(&id) {
                node.streams.remove(&key);
                let place = Place::Shard(node.cluster, node.shard.0);
                self.note(place, "closes", None, format_args!("{}", PeerLabel(key)));
                self.drive(node_id, |core, now| core.handle_stream(now, key, StreamEvent::Closed));
            }
            if end == End::Target {
                self.dial_again(pair);
            }
        }
    }

    /// Breaks a stream immediately. Its ends notice soon, at different times.
    fn break_connection(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.is_broken = true;
        for end in [End::Target, End::Source] {
            let time = self.random.streams.duration(Range::micros(100, 80_000));
            self.after(time, Event::StreamClosed(id, end));
        }
    }

    /// Breaks the streams of a shard whose process has ended.
    pub(super) fn hang_up(&mut self, node: NodeId) {
        let its = |connection: &Connection| connection.target == node || connection.source == node;
        let ids: Vec<ConnectionId> =
            self.connections.iter().filter(|(_, connection)| its(connection)).map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.break_connection(id));
    }

    /// Breaks all streams between two clusters.
    pub(super) fn break_streams(&mut self, one: usize, other: usize) {
        let between = |pair: &ShardPair| [(one, other), (other, one)].contains(&(pair.target, pair.source));
        let ids: Vec<ConnectionId> = self
            .connections
            .iter()
            .filter(|(_, connection)| between(&connection.pair) && !connection.is_broken)
            .map(|(id, _)| *id)
            .collect();
        ids.into_iter().for_each(|id| self.break_connection(id));
    }
}

/// Shards that share a stream: those that are congruent modulo the smaller count.
pub fn shard_pairs(ours: u32, theirs: u32) -> Vec<(u32, u32)> {
    let fewer = ours.min(theirs);
    let all = (1..=ours).flat_map(|one| (1..=theirs).map(move |other| (one, other)));
    all.filter(|(one, other)| (one - 1) % fewer == (other - 1) % fewer).collect()
}

/// Displays the other end of a stream.
struct PeerLabel(StreamKey);

impl std::fmt::Display for PeerLabel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let arrow = if self.0.role == StreamRole::Source { "to" } else { "from" };
        write!(f, "{arrow} {}", Place::Shard(number_of(self.0.cluster), self.0.shard.0))
    }
}

/// Displays the contents of a frame.
struct FrameSummary<'a>(&'a Frame);

impl std::fmt::Display for FrameSummary<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Frame::Ack(state) => write!(f, "all below {} is durable", state.inclusive_low_watermark),
            Frame::Tasks(messages) => {
                for task in &messages.replication_tasks {
                    write!(f, "{} ", task.source_task_id)?;
                }
                if messages.meridian.is_some() {
                    f.write_str("quiesced ")?;
                }
                write!(f, "below {}", messages.exclusive_high_watermark)
            }
        }
    }
}
