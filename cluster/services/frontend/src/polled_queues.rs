//! The task queues that workers poll at this frontend itself. Matching also sees the polls that other clusters forward, so it
//! cannot tell where a worker is connected, which decides whether the worker survives the loss of a region.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use proto::meridian::doctor::v1::Poller;
use replicator::{ids::NamespaceId, time::Timestamp};

use crate::{caller::Caller, claim::each_field, rpc::HostRouting};

/// When each queue was last polled. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolledQueues(Arc<Mutex<BTreeMap<(NamespaceId, Bytes), Polls>>>);

#[derive(Debug)]
struct Polls {
    last: Timestamp,
    /// When each worker last polled, by whether it asked for activities, and by its identity. The latest few are kept.
    workers: BTreeMap<(bool, Bytes), Timestamp>,
}

impl Polls {
    fn record(&mut self, is_activity: bool, identity: &Bytes, now: Timestamp) {
        self.last = now;
        if let Some(last) = self.workers.get_mut(&(is_activity, identity.clone())) {
            *last = now;
            return;
        }
        let of_kind = self.workers.iter().filter(|((kind, _), _)| *kind == is_activity);
        if MAX_WORKERS <= of_kind.clone().count()
            && let Some((oldest, _)) = of_kind.min_by_key(|(_, last)| **last)
        {
            self.workers.remove(&oldest.clone());
        }
        self.workers.insert((is_activity, Bytes::copy_from_slice(identity)), now);
    }
}

impl PolledQueues {
    /// Notes a call, if it is a worker's poll.
    pub(crate) fn record(&self, caller: &Caller, namespace: NamespaceId, now: Timestamp) {
        let HostRouting::Queue(field) = caller.rpc.host_routing else { return };
        if !caller.rpc.is_poll || caller.was_forwarded() {
            return;
        }
        let Some(name) = normal_name(&caller.request, field) else { return };
        let mut identity = Bytes::new();
        _ = each_field(&caller.request, |tag, value| {
            identity = if tag == IDENTITY { value } else { std::mem::take(&mut identity) }
        });
        identity.truncate(MAX_IDENTITY_BYTES);
        let (mut polled, key) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), (namespace, name));
        if !polled.contains_key(&key) {
            if MAX_QUEUES <= polled.len() {
                polled.retain(|_, polls| now.since(polls.last) < RECENT);
            }
            if polled.len() < MAX_QUEUES {
                // A slice would keep the whole request in memory.
                polled
                    .insert((namespace, Bytes::copy_from_slice(&key.1)), Polls { last: now, workers: BTreeMap::new() });
            }
        }
        if let Some(polls) = polled.get_mut(&key) {
            polls.record(caller.rpc.name == "PollActivityTaskQueue", &identity, now);
        }
    }

    /// The queues that were polled lately.
    pub(crate) fn recent(&self, now: Timestamp) -> Vec<(NamespaceId, String)> {
        let polled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = polled.iter().filter(|(_, polls)| now.since(polls.last) < RECENT);
        recent.map(|((namespace, name), _)| (*namespace, text(name))).collect()
    }

    /// The workers that have polled lately.
    pub(crate) fn pollers(&self, now: Timestamp) -> Vec<(NamespaceId, Poller)> {
        let polled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let pollers = polled.iter().flat_map(|((namespace, queue), polls)| {
            let recent = polls.workers.iter().filter(move |(_, last)| now.since(**last) < RECENT);
            recent.map(|((is_activity, identity), _)| {
                (*namespace, Poller { task_queue: text(queue), is_activity: *is_activity, identity: text(identity) })
            })
        });
        pollers.collect()
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The name of the task queue in a field of a request, unless it is a sticky queue.
fn normal_name(request: &Bytes, field: u32) -> Option<Bytes> {
    let (mut queue, mut name, mut is_sticky) = (Bytes::new(), Bytes::new(), false);
    each_field(request, |tag, value| queue = if tag == field { value } else { std::mem::take(&mut queue) }).ok()?;
    each_field(&queue, |tag, value| match tag {
        NAME => name = value,
        NORMAL_NAME => is_sticky = !value.is_empty(),
        _ => {}
    })
    .ok()?;
    (!is_sticky && (1..=MAX_NAME_BYTES).contains(&name.len())).then_some(name)
}

/// The field of a poll.
const IDENTITY: u32 = 3;

/// Fields of a task queue.
const NAME: u32 = 1;
const NORMAL_NAME: u32 = 3;

/// A poll lasts up to a minute.
const RECENT: Duration = Duration::from_secs(150);
const MAX_QUEUES: usize = 10_000;
const MAX_NAME_BYTES: usize = 1_000;
/// For each queue and kind of task.
const MAX_WORKERS: usize = 8;
const MAX_IDENTITY_BYTES: usize = 256;
