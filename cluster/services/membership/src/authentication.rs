//! Authenticated gossip: each datagram carries an HMAC (SHA-256) over its contents and its receiver's address. Only
//! hosts with the key can compute it.
//!
//! A host ignores datagrams that were not signed with the key or are addressed to another host. It also ignores
//! replays: each process has a random id and numbers its datagrams, and each sequence number is accepted once. A
//! process that has just started does not know earlier sequence numbers. But captured datagrams are addressed to its
//! previous incarnation, and the only message for another incarnation that gossip accepts is an announcement. At worst,
//! a dead host appears alive until it fails to respond. Nothing is encrypted: anyone can read what hosts announce about
//! themselves.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
};

use aws_lc_rs::hmac;

/// The gossip keys. The first one signs datagrams; all are accepted.
#[derive(Clone, Debug)]
pub struct GossipKeys(Vec<hmac::Key>);

/// Why a text contains no usable keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum KeyError {
    /// The text is empty.
    #[error("holds no key")]
    Empty,
    /// A key is short enough to be brute-forced from a captured datagram.
    #[error("holds a key that is shorter than {MIN_KEY_LENGTH} characters")]
    Short,
}

impl GossipKeys {
    /// Parses keys from a text, one per line.
    ///
    /// # Errors
    ///
    /// [`KeyError`].
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        if lines.is_empty() {
            return Err(KeyError::Empty);
        }
        if lines.iter().any(|line| line.len() < MIN_KEY_LENGTH) {
            return Err(KeyError::Short);
        }
        Ok(Self(lines.iter().map(|line| hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes())).collect()))
    }
}

/// Signs and verifies the datagrams of one process.
#[derive(Debug)]
pub struct GossipAuthenticator {
    keys: GossipKeys,
    me: SocketAddr,
    incarnation: u64,
    sent: u64,
    windows: BTreeMap<u64, ReplayWindow>,
    /// The process incarnations in `windows`, in the order in which they were first seen.
    order: VecDeque<u64>,
}

/// Which datagrams of a process incarnation have been received.
#[derive(Debug, Default)]
struct ReplayWindow {
    highest: u64,
    /// Bit `n` is set if sequence number `highest - n` has been received.
    seen: u64,
}

impl GossipAuthenticator {
    /// Creates an instance for the host at `me`. Each process needs a distinct `incarnation`.
    #[must_use]
    pub fn new(keys: GossipKeys, me: SocketAddr, incarnation: u64) -> Self {
        Self { keys, me, incarnation, sent: 0, windows: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Builds a signed datagram for the host at `to`.
    pub fn sign(&mut self, to: SocketAddr, body: &[u8]) -> Vec<u8> {
        self.sent += 1;
        let mut datagram = Vec::with_capacity(body.len() + OVERHEAD);
        datagram.push(VERSION);
        datagram.extend(self.incarnation.to_be_bytes());
        datagram.extend(self.sent.to_be_bytes());
        datagram.extend(body);
        let tag = hmac::sign(&self.keys.0[0], &signing_input(&datagram, to));
        datagram.extend(tag.as_ref());
        datagram
    }

    /// Returns the contents of a datagram if it is signed with a known key, addressed to this host, and not a replay.
    pub fn verify<'a>(&mut self, datagram: &'a [u8]) -> Option<&'a [u8]> {
        let (signed, tag) = datagram.split_last_chunk::<TAG>()?;
        let (head, body) = signed.split_first_chunk::<HEAD>()?;
        let input = signing_input(signed, self.me);
        if head[0] != VERSION || !self.keys.0.iter().any(|key| hmac::verify(key, &input, tag).is_ok()) {
            return None;
        }
        let number = |at: usize| head[at..at + 8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        self.is_first(number(1), number(9)).then_some(body)
    }

    fn is_first(&mut self, incarnation: u64, count: u64) -> bool {
        if !self.windows.contains_key(&incarnation) {
            self.order.push_back(incarnation);
            if self.order.len() > MAX_INCARNATIONS
                && let Some(oldest) = self.order.pop_front()
            {
                self.windows.remove(&oldest);
            }
        }
        self.windows.entry(incarnation).or_default().take(count)
    }
}

impl ReplayWindow {
    /// Records a sequence number and returns whether it is new. A number that is older than the window is rejected.
    fn take(&mut self, count: u64) -> bool {
        if count > self.highest {
            self.seen = self.seen.checked_shl(u32::try_from(count - self.highest).unwrap_or(u32::MAX)).unwrap_or(0) | 1;
            self.highest = count;
            return true;
        }
        let back = self.highest - count;
        let is_first = back < u64::from(u64::BITS) && self.seen & 1 << back == 0;
        if is_first {
            self.seen |= 1 << back;
        }
        is_first
    }
}

/// The bytes that are signed: the datagram and its receiver.
fn signing_input(datagram: &[u8], to: SocketAddr) -> Vec<u8> {
    let mut signing_input = to.to_string().into_bytes();
    signing_input.push(0);
    signing_input.extend(datagram);
    signing_input
}

/// The version of this layout.
const VERSION: u8 = 1;

/// The size of the header: version, process incarnation and sequence number.
const HEAD: usize = 17;

const TAG: usize = 32;

/// The number of bytes that authentication adds to a datagram.
pub(crate) const OVERHEAD: usize = HEAD + TAG;

/// Minimum key length, in characters.
const MIN_KEY_LENGTH: usize = 32;

/// Maximum number of processes with a replay window: twice the maximum number of members.
const MAX_INCARNATIONS: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "an old key that is long enough to be one";
    const NEW: &str = "a new key that is long enough to be one";

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn authenticator(keys: &str, port: u16) -> GossipAuthenticator {
        GossipAuthenticator::new(GossipKeys::parse(keys).expect("keys"), at(port), port.into())
    }

    #[test]
    fn only_datagrams_signed_with_a_known_key_are_accepted() {
        let (mut a, mut b) = (authenticator(OLD, 1), authenticator(OLD, 2));
        let datagram = a.sign(at(2), b"hello");
        assert_eq!(datagram.len(), 5 + OVERHEAD);
        for wrong in 0..datagram.len() {
            let mut spoilt = datagram.clone();
            spoilt[wrong] ^= 1;
            assert_eq!(b.verify(&spoilt), None, "byte {wrong}");
            assert_eq!(b.verify(&datagram[..wrong]), None, "{wrong} bytes");
        }
        assert_eq!(b.verify(&datagram), Some(&b"hello"[..]));
        assert_eq!(authenticator(NEW, 2).verify(&datagram), None, "another key");
        assert_eq!(authenticator(OLD, 3).verify(&datagram), None, "for another host");
    }

    #[test]
    fn replays_are_rejected() {
        let (mut a, mut b) = (authenticator(OLD, 1), authenticator(OLD, 2));
        let datagrams: Vec<_> = (0..200).map(|number| a.sign(at(2), &[number])).collect();
        for number in [1, 0, 63, 62, 64, 190] {
            assert!(b.verify(&datagrams[number]).is_some(), "{number}");
            assert!(b.verify(&datagrams[number]).is_none(), "{number} again");
        }
        assert!(b.verify(&datagrams[126]).is_none(), "too far back");
        assert!(b.verify(&datagrams[127]).is_some(), "just late");
        assert!(b.verify(&datagrams[127]).is_none());
    }

    #[test]
    fn a_key_is_replaced_while_hosts_run() {
        let (mut before, mut after) =
            (authenticator(&format!("{OLD}\n{NEW}\n"), 1), authenticator(&format!("{NEW}\n\n{OLD}"), 2));
        assert!(after.verify(&before.sign(at(2), b"1")).is_some());
        assert!(before.verify(&after.sign(at(1), b"2")).is_some());
    }

    #[test]
    fn keys() {
        let check = |text, expected| assert_eq!(GossipKeys::parse(text).map(drop), Err(expected));
        check("", KeyError::Empty);
        check(" \n\n", KeyError::Empty);
        check("short", KeyError::Short);
        check(&format!("{OLD}\nshort"), KeyError::Short);
    }

    #[test]
    fn the_number_of_replay_windows_is_bounded() {
        let mut here = authenticator(OLD, 1);
        for incarnation in 0..2 * MAX_INCARNATIONS as u64 {
            assert!(here.is_first(incarnation, 1));
        }
        assert_eq!((here.windows.len(), here.order.len()), (MAX_INCARNATIONS, MAX_INCARNATIONS));
    }
}
