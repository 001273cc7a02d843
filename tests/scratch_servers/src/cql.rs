//! The faults of a proxy to Cassandra: it counts requests, and drops or delays the batches of shards.

use std::{
    collections::BTreeSet,
    io::{self, Read, Write as _},
    net::TcpStream,
    sync::{Arc, Mutex, MutexGuard},
};

use scratch_ports::proxy::{Action, Protocol, Proxy};

/// The fault that the proxy injects.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Fault {
    /// No fault.
    #[default]
    None,
    /// A batch that changes a shard is written, but its client gets a timeout.
    ResponseIsLost,
    /// The client of such a batch gets a timeout, and the batch is held until [`Link::release`].
    BatchIsLate,
    /// Such a batch is written. Its response is lost, and the fault becomes [`Self::NoQuorum`].
    QuorumGoes,
    /// Every statement fails because too few replicas are alive.
    NoQuorum,
}

/// What clients have sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Requests of all kinds.
    pub requests: u32,
    /// Batches. Meridian sends only conditional ones.
    pub batches: u32,
}

/// A proxy to a node, on its own port.
#[derive(Clone, Debug)]
pub struct Link {
    /// As `host:port`.
    pub address: String,
    node: String,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    fault: Fault,
    counts: Counts,
    /// The connection's startup request.
    startup: Vec<u8>,
    late: Vec<Vec<u8>>,
}

/// The streams of one connection whose responses are to be dropped.
type LostStreams = Mutex<BTreeSet<[u8; 2]>>;

const STARTUP: u8 = 0x01;
const RESULT: u8 = 0x08;
const EXECUTE: u8 = 0x0a;
const BATCH: u8 = 0x0d;

/// Errors: a code, an empty message, a consistency level, two numbers of replicas, and for a timeout the kind of write.
const TIMEOUT: &[u8] = b"\0\0\x11\0\0\0\0\x06\0\0\0\x01\0\0\0\x02\0\x03CAS";
const UNAVAILABLE: &[u8] = b"\0\0\x10\0\0\0\0\x06\0\0\0\x02\0\0\0\x01";

impl Link {
    /// Starts a proxy to the node at `host:port`.
    #[must_use]
    pub fn to(node: String) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let proxy = Proxy::speaking(std::slice::from_ref(&node), move |_| {
            let (state, lost) = (shared.clone(), Arc::<LostStreams>::default());
            let to_drop = lost.clone();
            Protocol {
                requests: Box::new(move |client| {
                    let request = frame(client)?;
                    Ok(state.lock().expect("no panic here").on_request(request, &lost))
                }),
                responses: Box::new(move |node| Ok(on_response(frame(node)?, &to_drop))),
            }
        });
        Self { address: proxy.address().to_owned(), node, state }
    }

    /// Sets the fault for all later requests.
    pub fn set(&self, fault: Fault) {
        self.state().fault = fault;
    }

    /// The counts so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Sends the delayed batches and waits until the node has decided them. Returns their number.
    pub fn release(&self) -> usize {
        let (mut state, mut node) = (self.state(), TcpStream::connect(&self.node).expect("the node listens"));
        let mut ask = |request: &[u8]| node.write_all(request).and_then(|()| frame(&mut node)).expect("an answer")[4];
        ask(&state.startup);
        state.late.drain(..).filter(|batch| ask(batch) == RESULT).count()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic here")
    }
}

impl State {
    fn on_request(&mut self, request: Vec<u8>, lost: &LostStreams) -> Action {
        let (stream, kind) = ([request[2], request[3]], request[4]);
        self.counts.requests += 1;
        // Batches of history nodes name no shard's partition.
        let is_of_shard = kind == BATCH && request.windows(6).any(|text| text == b"shard ");
        self.counts.batches += u32::from(is_of_shard);
        let changes_shard = is_of_shard && request[10..12] != [0, 1];
        let lose_response = || _ = lost.lock().expect("no panic here").insert(stream);
        match self.fault {
            _ if kind == STARTUP => self.startup.clone_from(&request),
            Fault::NoQuorum if [EXECUTE, BATCH].contains(&kind) => return Action::Answer(error(stream, UNAVAILABLE)),
            Fault::BatchIsLate if changes_shard => {
                self.late.push(request);
                return Action::Answer(error(stream, TIMEOUT));
            }
            Fault::ResponseIsLost if changes_shard => lose_response(),
            Fault::QuorumGoes if changes_shard => {
                lose_response();
                self.fault = Fault::NoQuorum;
            }
            _ => {}
        }
        Action::Forward(request)
    }
}

fn on_response(response: Vec<u8>, lost: &LostStreams) -> Action {
    let stream = [response[2], response[3]];
    let is_lost = lost.lock().expect("no panic here").remove(&stream) && response[4] == RESULT;
    Action::Forward(if is_lost { error(stream, TIMEOUT) } else { response })
}

/// A frame of version 4: version, flags, stream (2), kind, length (4), body.
fn frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; 9];
    from.read_exact(&mut frame)?;
    frame.resize(9 + u32::from_be_bytes([frame[5], frame[6], frame[7], frame[8]]) as usize, 0);
    from.read_exact(&mut frame[9..]).map(|()| frame)
}

fn error(stream: [u8; 2], body: &[u8]) -> Vec<u8> {
    [&[0x84, 0, stream[0], stream[1], 0, 0, 0, 0, body.len() as u8], body].concat()
}
