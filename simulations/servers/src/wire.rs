//! One direction of a connection: bytes that were written and have not arrived.

use std::{
    collections::VecDeque,
    future::Future as _,
    io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

use crate::gate::Gate;

/// Returns the arrival time of bytes that are written now.
pub(crate) type ArrivalFn = Arc<dyn Fn(&[u8]) -> Instant + Send + Sync>;

/// One direction. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct Wire(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The bytes in flight, with their arrival times. An empty chunk marks the end of the stream.
    in_flight: VecDeque<(Instant, Bytes)>,
    /// The connection was reset, and the bytes in flight are lost.
    is_cut: bool,
    /// The reading end was dropped.
    is_reader_gone: bool,
    reader: Option<Waker>,
}

impl Wire {
    /// Resets the connection. Both ends get an error.
    pub(crate) fn cut(&self) {
        let mut state = self.lock();
        state.is_cut = true;
        state.in_flight.clear();
        state.wake();
    }

    /// Sends bytes; an empty chunk ends the stream.
    fn send(&self, bytes: Bytes, arrives: Instant) -> io::Result<()> {
        let mut state = self.lock();
        if state.is_cut || state.is_reader_gone {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        // Nothing overtakes what was sent before.
        let arrives = state.in_flight.back().map_or(arrives, |(before, _)| arrives.max(*before));
        state.in_flight.push_back((arrives, bytes));
        state.wake();
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// One end of a connection.
pub(crate) struct Stream {
    incoming: Wire,
    outgoing: Wire,
    /// Holds up all that comes in, even a reset.
    gate: Gate,
    arrival_fn: ArrivalFn,
    /// The timer for the next bytes in flight.
    arrival: Option<Pin<Box<Sleep>>>,
}

impl Stream {
    pub(crate) fn new(incoming: Wire, outgoing: Wire, gate: Gate, arrival_fn: ArrivalFn) -> Self {
        Self { incoming, outgoing, gate, arrival_fn, arrival: None }
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        std::task::ready!(this.gate.poll_open(context));
        loop {
            let arrives = {
                let mut state = this.incoming.lock();
                if state.is_cut {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                match state.in_flight.front_mut() {
                    Some((arrives, bytes)) if *arrives <= Instant::now() => {
                        // The end marker stays in the queue, however often it is read.
                        if !bytes.is_empty() {
                            let part = bytes.split_to(bytes.len().min(into.remaining()));
                            into.put_slice(&part);
                            if bytes.is_empty() {
                                state.in_flight.pop_front();
                            }
                        }
                        return Poll::Ready(Ok(()));
                    }
                    Some((arrives, _)) => *arrives,
                    None => {
                        state.reader = Some(context.waker().clone());
                        return Poll::Pending;
                    }
                }
            };
            this.incoming.lock().reader = Some(context.waker().clone());
            let arrival = this.arrival.get_or_insert_with(|| Box::pin(sleep_until(arrives)));
            if arrival.deadline() != arrives {
                arrival.as_mut().reset(arrives);
            }
            if arrival.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            this.arrival = None;
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let arrives = (self.arrival_fn)(bytes);
        Poll::Ready(self.outgoing.send(Bytes::copy_from_slice(bytes), arrives).map(|()| bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let arrives = (self.arrival_fn)(&[]);
        // A reader that is already gone needs no end marker.
        let _ = self.outgoing.send(Bytes::new(), arrives);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let arrives = (self.arrival_fn)(&[]);
        let _ = self.outgoing.send(Bytes::new(), arrives);
        self.incoming.lock().is_reader_gone = true;
    }
}
