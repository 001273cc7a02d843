//! The headers and messages of a call that carries replication streams.

use std::collections::BTreeSet;

use proto::{
    meridian::replication::v1::Multiplexing,
    temporal::server::api::adminservice::v1::{
        StreamWorkflowReplicationMessagesRequest as Request, StreamWorkflowReplicationMessagesResponse as Response,
        stream_workflow_replication_messages_request::Attributes as RequestAttributes,
        stream_workflow_replication_messages_response::Attributes as ResponseAttributes,
    },
};
use replicator::{ids::ShardId, io::Frame};
use tokio::sync::mpsc;
use tonic::{
    Status,
    metadata::{MetadataMap, MetadataValue},
};

/// Identifies a stream within its call.
pub(crate) type StreamId = u64;

/// The stream that the call's headers name. Its frames look as Temporal expects them.
pub(crate) const FIRST: StreamId = 0;

/// What one end of a stream says to the other.
#[derive(Debug, PartialEq)]
pub(crate) enum Message {
    Open { reader: ShardId, source: ShardId },
    Frame(Box<Frame>),
    Close,
}

/// What all streams of a call send. Each stream's window bounds its part.
pub(crate) type Outbox = mpsc::UnboundedSender<(StreamId, Message)>;

/// Where a shard sends the frames of a stream. Dropping it closes the stream.
pub(crate) struct FrameSink(pub(crate) StreamId, pub(crate) Outbox);

impl FrameSink {
    pub(crate) fn send(&self, frame: Box<Frame>) {
        // A call that has just ended is reported to the shard separately.
        let _ = self.1.send((self.0, Message::Frame(frame)));
    }
}

impl Drop for FrameSink {
    fn drop(&mut self) {
        let _ = self.1.send((self.0, Message::Close));
    }
}

pub(crate) fn to_request(stream: StreamId, message: Message) -> Request {
    let (frame, meridian) = split(stream, message);
    let attributes = match frame {
        Some(Frame::Ack(state)) => Some(RequestAttributes::SyncReplicationState(state)),
        Some(Frame::Tasks(_)) | None => None,
    };
    Request { attributes, meridian }
}

pub(crate) fn to_response(stream: StreamId, message: Message) -> Response {
    let (frame, meridian) = split(stream, message);
    let attributes = match frame {
        Some(Frame::Tasks(messages)) => Some(ResponseAttributes::Messages(messages)),
        Some(Frame::Ack(_)) | None => None,
    };
    Response { attributes, meridian }
}

pub(crate) fn from_request(request: Request) -> Option<(StreamId, Message)> {
    join(request.attributes.map(|RequestAttributes::SyncReplicationState(state)| Frame::Ack(state)), request.meridian)
}

pub(crate) fn from_response(response: Response) -> Option<(StreamId, Message)> {
    join(response.attributes.map(|ResponseAttributes::Messages(messages)| Frame::Tasks(messages)), response.meridian)
}

fn split(stream: StreamId, message: Message) -> (Option<Frame>, Option<Multiplexing>) {
    let plain = Multiplexing { stream, ..Multiplexing::default() };
    match message {
        Message::Open { reader, source } => {
            (None, Some(Multiplexing { reader_shard_id: reader.0, source_shard_id: source.0, ..plain }))
        }
        Message::Frame(frame) => (Some(*frame), (stream != FIRST).then_some(plain)),
        Message::Close => (None, Some(Multiplexing { is_closed: true, ..plain })),
    }
}

fn join(frame: Option<Frame>, multiplexing: Option<Multiplexing>) -> Option<(StreamId, Message)> {
    let Multiplexing { stream, reader_shard_id, source_shard_id, is_closed, .. } = multiplexing.unwrap_or_default();
    let message = match frame {
        Some(frame) => Message::Frame(Box::new(frame)),
        None if is_closed => Message::Close,
        None if stream == FIRST => return None,
        None => Message::Open { reader: ShardId(reader_shard_id), source: ShardId(source_shard_id) },
    };
    Some((stream, message))
}

/// Names the ends of the first stream (client cluster and shard, server cluster and shard), and offers to multiplex and to
/// decompress.
pub(crate) fn write_ends(metadata: &mut MetadataMap, ends: [i64; 4]) {
    for (name, number) in ENDS.into_iter().zip(ends) {
        metadata.insert(name, number.into());
    }
    metadata.insert(MULTIPLEX, 1.into());
    metadata.insert(COMPRESSION, MetadataValue::from_static(ZSTD));
}

pub(crate) fn read_ends(metadata: &MetadataMap) -> Result<[i32; 4], Status> {
    let mut numbers = [0; 4];
    for (name, number) in ENDS.into_iter().zip(&mut numbers) {
        let text = metadata.get(name).and_then(|value| value.to_str().ok());
        let value = text.and_then(|text| text.parse().ok());
        *number = value.ok_or_else(|| Status::invalid_argument(format!("{name} is missing or not a number")))?;
    }
    Ok(numbers)
}

pub(crate) fn offers_multiplexing(metadata: &MetadataMap) -> bool {
    metadata.contains_key(MULTIPLEX)
}

pub(crate) fn offers_compression(metadata: &MetadataMap) -> bool {
    metadata.get_all(COMPRESSION).iter().any(|offer| offer == ZSTD)
}

/// The shards whose streams a call can carry: those of the host that serves it. One bit for each.
#[derive(Debug, Default)]
pub(crate) struct ShardSet(Vec<u8>);

impl ShardSet {
    pub(crate) fn new(shards: &BTreeSet<ShardId>) -> Self {
        let mut bits = vec![0; shards.last().map_or(0, |last| Self::place(*last).0 + 1)];
        shards.iter().map(|shard| Self::place(*shard)).for_each(|(index, bit)| bits[index] |= bit);
        Self(bits)
    }

    /// `None`: the server does not multiplex.
    pub(crate) fn read(metadata: &MetadataMap) -> Option<Self> {
        Some(Self(metadata.get_bin(SHARDS)?.to_bytes().ok()?.into()))
    }

    pub(crate) fn write(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(SHARDS, MetadataValue::from_bytes(&self.0));
    }

    pub(crate) fn contains(&self, shard: ShardId) -> bool {
        let (index, bit) = Self::place(shard);
        self.0.get(index).is_some_and(|bits| bits & bit != 0)
    }

    pub(crate) fn remove(&mut self, shard: ShardId) {
        let (index, bit) = Self::place(shard);
        self.0.get_mut(index).into_iter().for_each(|bits| *bits &= !bit);
    }

    fn place(shard: ShardId) -> (usize, u8) {
        (shard.0 as usize / 8, 1 << (shard.0 % 8))
    }
}

const ENDS: [&str; 4] = [
    "temporal-client-cluster-id",
    "temporal-client-shard-id",
    "temporal-server-cluster-id",
    "temporal-server-shard-id",
];
const MULTIPLEX: &str = "meridian-multiplex";
const COMPRESSION: &str = "meridian-compression";
const ZSTD: &str = "zstd";
const SHARDS: &str = "meridian-shards-bin";

#[cfg(test)]
mod tests {
    use super::*;

    fn ack() -> Message {
        Message::Frame(Box::new(Frame::Ack(Default::default())))
    }

    #[test]
    fn messages_keep_their_stream() {
        let open = || Message::Open { reader: ShardId(3), source: ShardId(7) };
        assert_eq!(from_request(to_request(5, open())), Some((5, open())));
        assert_eq!(from_request(to_request(5, ack())), Some((5, ack())));
        assert_eq!(from_response(to_response(FIRST, Message::Close)), Some((FIRST, Message::Close)));
        assert_eq!(from_request(Request::default()), None);
    }

    #[test]
    fn a_frame_of_the_first_stream_has_no_extension() {
        assert_eq!(to_request(FIRST, ack()).meridian, None);
    }

    #[test]
    fn a_header_lists_shards() {
        let mut metadata = MetadataMap::new();
        assert!(ShardSet::read(&metadata).is_none());
        ShardSet::new(&[1, 8, 9, 4096].map(ShardId).into()).write(&mut metadata);
        let mut shards = ShardSet::read(&metadata).expect("a header");
        shards.remove(ShardId(9));
        shards.remove(ShardId(9000));
        assert_eq!(Vec::from_iter((0..10_000).filter(|shard| shards.contains(ShardId(*shard)))), [1, 8, 4096]);
    }
}
