//! Bounds the bytes of the requests that a frontend is receiving or serving.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use tonic::{Status, body::Body};

use crate::errors::Error;

/// The bytes of all requests. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct RequestBytes(Arc<AtomicUsize>);

/// The bytes of one request, which count until this is dropped.
pub(crate) struct Charge {
    all: RequestBytes,
    own: AtomicUsize,
}

impl RequestBytes {
    /// Counts a body as it arrives. It fails once there is no room for it.
    pub(crate) fn count(&self, body: Body) -> (Body, Arc<Charge>) {
        let charge = Arc::new(Charge { all: self.clone(), own: AtomicUsize::new(0) });
        let counting = charge.clone();
        let frames = BodyStream::new(body).map(move |frame| {
            let frame = frame?;
            counting.add(frame.data_ref().map_or(0, Bytes::len)).map(|()| frame)
        });
        (Body::new(StreamBody::new(frames)), charge)
    }
}

impl Charge {
    /// A request may take a fraction of what is free, so a flood of large ones leaves room for small ones.
    pub(crate) fn add(&self, bytes: usize) -> Result<(), Status> {
        let [own, all] = [&self.own, &self.all.0].map(|count| count.fetch_add(bytes, Relaxed) + bytes);
        if own <= MAX_BYTES.saturating_sub(all) / 8 {
            return Ok(());
        }
        Err(Error::from(history::overloaded()).into())
    }

    /// Counts what decompression has added.
    pub(crate) fn raise_to(&self, bytes: usize) -> Result<(), Status> {
        self.add(bytes.saturating_sub(self.own.load(Relaxed)))
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.all.0.fetch_sub(*self.own.get_mut(), Relaxed);
    }
}

const MAX_BYTES: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full};

    use super::*;

    #[tokio::test]
    async fn large_requests_are_bounded_and_leave_room_for_small_ones() {
        let (all, large) = (RequestBytes::default(), Bytes::from(vec![0; 4 << 20]));
        let receive = async |bytes: Bytes| {
            let (body, charge) = all.count(Body::new(Full::new(bytes)));
            body.collect().await.map(|_| charge)
        };
        let mut held = Vec::new();
        for _ in 0..100 {
            held.extend(receive(large.clone()).await);
        }
        assert_eq!(held.len(), 56);
        let refusal = receive(large.clone()).await.err().expect("no room");
        assert_eq!(refusal.metadata().get("x-resource-exhausted-cause").unwrap(), "SystemOverloaded");
        let small = receive(large.slice(..1_000)).await.expect("room");
        assert!(small.raise_to(large.len()).is_err());
        drop((held, small));
        assert_eq!(all.0.load(Relaxed), 0);
    }
}
