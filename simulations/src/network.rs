//! Links between clusters, and their delays and losses.

use std::{collections::BTreeMap, time::Duration};

use replicator::time::Timestamp;

use crate::{plan::NetworkShape, random::Random};

/// The outcome of sending a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SendOutcome {
    /// The message arrives after this delay.
    Deliver(Duration),
    /// The message is lost, along with everything that follows it on its stream.
    Lose,
}

/// All links. Each is unidirectional.
#[derive(Debug)]
pub struct Network {
    shape: NetworkShape,
    links: BTreeMap<(usize, usize), Link>,
    seed: u64,
}

#[derive(Debug)]
struct Link {
    random: Random,
    cut: Timestamp,
    clogged: Timestamp,
    slow: (Timestamp, u32),
}

impl Network {
    /// A network without faults.
    #[must_use]
    pub fn new(seed: u64, shape: NetworkShape) -> Self {
        Self { shape, links: BTreeMap::new(), seed }
    }

    /// Decides the outcome of a message that is sent now. Within a cluster, delivery is reliable and fast.
    pub fn send(&mut self, now: Timestamp, from: usize, to: usize) -> SendOutcome {
        if from == to {
            return SendOutcome::Deliver(LOCAL_LATENCY);
        }
        let shape = self.shape;
        let link = self.link(from, to);
        let latency = link.random.duration(shape.latency);
        if now < link.cut || link.random.chance(shape.loss) {
            return SendOutcome::Lose;
        }
        let times = if now < link.slow.0 { link.slow.1 } else { 1 };
        SendOutcome::Deliver(link.clogged.since(now) + latency * times)
    }

    /// Whether a link currently drops its in-flight messages.
    pub fn is_cut(&mut self, now: Timestamp, from: usize, to: usize) -> bool {
        from != to && now < self.link(from, to).cut
    }

    /// Drops all messages until `until`.
    pub fn cut(&mut self, from: usize, to: usize, until: Timestamp) {
        let link = self.link(from, to);
        link.cut = link.cut.max(until);
    }

    /// Holds back all messages until `until`.
    pub fn clog(&mut self, from: usize, to: usize, until: Timestamp) {
        let link = self.link(from, to);
        link.clogged = link.clogged.max(until);
    }

    /// Multiplies the latency by `times` until `until`.
    pub fn slow(&mut self, from: usize, to: usize, times: u32, until: Timestamp) {
        self.link(from, to).slow = (until, times);
    }

    /// Ends all faults and all further message loss.
    pub fn heal(&mut self) {
        self.shape.loss = 0;
        for link in self.links.values_mut() {
            link.cut = Timestamp::ZERO;
            link.clogged = Timestamp::ZERO;
            link.slow = (Timestamp::ZERO, 1);
        }
    }

    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        let seed = self.seed;
        self.links.entry((from, to)).or_insert_with(|| Link {
            random: Random::of(seed, "link", (from as u64) << 8 | to as u64),
            cut: Timestamp::ZERO,
            clogged: Timestamp::ZERO,
            slow: (Timestamp::ZERO, 1),
        })
    }
}

/// The latency within a cluster.
const LOCAL_LATENCY: Duration = Duration::from_micros(150);
