//! How a shard is attached to a stream, whichever cluster has dialled it.

use std::sync::atomic::{AtomicU64, Ordering};

use replicator::io::{Frame, StreamKey};

use crate::{event::Event, inbox::Inbox, stream_wire::FrameSink};

/// The channel on which a shard receives the events of its streams.
pub(crate) type Events = Inbox;

/// A stream that its shard considers open until this is dropped.
pub(super) struct OpenStream {
    key: StreamKey,
    number: u64,
    events: Events,
}

impl OpenStream {
    /// Notifies the shard that a stream is open, and where to send frames for its other end.
    pub(super) fn new(key: StreamKey, events: Events, sink: FrameSink) -> Self {
        /// Numbers the streams of this process, so that late events of a replaced one are recognised.
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        // The shard may have stopped, which drops the sink.
        let _ = events.send(Event::StreamOpened(key, number, sink));
        Self { key, number, events }
    }

    pub(super) fn deliver(&self, frame: Box<Frame>) {
        let _ = self.events.send(Event::StreamFrame(self.key, self.number, frame));
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let _ = self.events.send(Event::StreamClosed(self.key, self.number));
    }
}
