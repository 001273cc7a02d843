//! Peers' tasks of namespaces that are not known here.
//!
//! Usually the namespace's record is on its way, and the tasks wait for it in memory. When there are too many, or it
//! takes too long, they are dropped: they must neither fill the memory nor hold up the stream. That loses nothing,
//! because a shard asks for a full resend of a namespace that it never had (`seeding`). If it had the namespace before,
//! the shard has just started, and will soon hear of its namespaces. Then the tasks wait, and the window of the stream
//! limits them.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::{Shard, work::Arrival};
use crate::{
    ids::NamespaceId,
    io::{Output, Report},
    time::Timestamp,
};

/// Tasks that wait for the record of their namespace.
#[derive(Debug, Default)]
pub(super) struct UnknownNamespaces(BTreeMap<NamespaceId, Waiting>);

/// The tasks of one namespace.
#[derive(Debug)]
struct Waiting {
    /// Tasks that wait, oldest first.
    arrivals: Vec<Arrival>,
    /// When the first came.
    since: Timestamp,
    /// When to ask for the record again.
    again: Timestamp,
    /// Whether some were dropped.
    lacks_some: bool,
}

/// Tasks that are dropped.
struct Dropped {
    arrivals: Vec<Arrival>,
    /// Whether they are the first of their namespace.
    are_first: bool,
}

impl UnknownNamespaces {
    /// A peer sent a task. Answers whether to ask it for the record of the namespace.
    fn add(&mut self, now: Timestamp, namespace: NamespaceId, arrival: Arrival) -> bool {
        let fresh = || Waiting { arrivals: Vec::new(), since: now, again: now, lacks_some: false };
        let waiting = self.0.entry(namespace).or_insert_with(fresh);
        waiting.arrivals.push(arrival);
        let asks = waiting.again <= now;
        if asks {
            waiting.again = now + ASK_AGAIN;
        }
        asks
    }

    /// The namespace has become known: the tasks that waited for it.
    fn on_known(&mut self, namespace: NamespaceId) -> Vec<Arrival> {
        self.0.remove(&namespace).map(|waiting| waiting.arrivals).unwrap_or_default()
    }

    /// Stop waiting with tasks that are too many or have waited for too long.
    fn drop_overdue(&mut self, now: Timestamp, namespace: NamespaceId) -> Option<Dropped> {
        let waiting = self.0.get_mut(&namespace)?;
        let is_enough = waiting.arrivals.len() > MOST || now >= waiting.since + LONGEST;
        (is_enough && !waiting.arrivals.is_empty()).then(|| Dropped {
            arrivals: core::mem::take(&mut waiting.arrivals),
            are_first: !core::mem::replace(&mut waiting.lacks_some, true),
        })
    }
}

impl Shard {
    /// A peer sent a task of a namespace that is not known.
    pub(super) fn park_until_known(&mut self, now: Timestamp, namespace: NamespaceId, arrival: Arrival) {
        let from = arrival.stream.cluster;
        if self.unknown.add(now, namespace, arrival) {
            self.storage.say(Output::RefreshNamespace { namespace, from });
        }
        self.drop_unknown(now, namespace);
        self.chores.unknown.get_or_insert(now + LONGEST);
    }

    /// The namespace of some tasks has become known.
    pub(super) fn go_on_with_known(&mut self, now: Timestamp, namespace: NamespaceId) {
        let arrivals = self.unknown.on_known(namespace);
        let heard: Vec<_> = arrivals.into_iter().filter_map(|arrival| self.park_arrival(now, arrival)).collect();
        heard.into_iter().for_each(|workflow| self.advance(now, &workflow));
    }

    /// Drop tasks that have waited for too long.
    pub(super) fn drop_all_unknown(&mut self, now: Timestamp) {
        for namespace in self.unknown.0.keys().copied().collect::<Vec<_>>() {
            self.drop_unknown(now, namespace);
        }
        if self.unknown.0.values().any(|waiting| !waiting.arrivals.is_empty()) {
            self.chores.unknown = Some(now + LONGEST);
        }
    }

    /// Drop a namespace's tasks, if they are too many or have waited for too long.
    fn drop_unknown(&mut self, now: Timestamp, namespace: NamespaceId) {
        if self.seeds.is_known(namespace) || self.seeds.is_wanted(namespace) {
            return;
        }
        let Some(Dropped { arrivals, are_first }) = self.unknown.drop_overdue(now, namespace) else { return };
        if let Some(last) = arrivals.last().filter(|_| are_first) {
            self.report(Report::Forsaken { namespace, from: last.stream.cluster });
        }
        let done: Vec<_> = arrivals.iter().filter_map(Arrival::acknowledges).collect();
        // What is in quarantine for this namespace stays there, and is tried again when the namespace is known.
        self.on_applied(now, &done);
    }
}

/// Tasks of one namespace that may wait in memory.
const MOST: usize = 256;
/// How long they wait: a record needs a round trip or two.
const LONGEST: Duration = Duration::from_secs(5);
/// How often the record is asked for while tasks come.
const ASK_AGAIN: Duration = Duration::from_millis(200);
