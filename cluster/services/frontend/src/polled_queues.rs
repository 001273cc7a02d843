//! The task queues that workers poll at this frontend itself. Matching also sees the polls that other clusters forward, so it
//! cannot tell where a worker is connected, which decides whether the worker survives the loss of a region.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use replicator::{ids::NamespaceId, time::Timestamp};

use crate::{caller::Caller, claim::each_field, rpc::HostRouting};

/// When each queue was last polled. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolledQueues(Arc<Mutex<BTreeMap<(NamespaceId, Bytes), Timestamp>>>);

impl PolledQueues {
    /// Notes a call, if it is a worker's poll.
    pub(crate) fn record(&self, caller: &Caller, namespace: NamespaceId, now: Timestamp) {
        let HostRouting::Queue(field) = caller.rpc.host_routing else { return };
        if !caller.rpc.is_poll || caller.was_forwarded() {
            return;
        }
        let Some(name) = normal_name(&caller.request, field) else { return };
        let (mut polled, key) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), (namespace, name));
        if let Some(last) = polled.get_mut(&key) {
            *last = now;
            return;
        }
        if MAX_QUEUES <= polled.len() {
            polled.retain(|_, last| now.since(*last) < RECENT);
        }
        if polled.len() < MAX_QUEUES {
            // A slice would keep the whole request in memory.
            polled.insert((namespace, Bytes::copy_from_slice(&key.1)), now);
        }
    }

    /// The queues that were polled lately.
    pub(crate) fn recent(&self, now: Timestamp) -> Vec<(NamespaceId, String)> {
        let polled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = polled.iter().filter(|(_, last)| now.since(**last) < RECENT);
        recent.map(|((namespace, name), _)| (*namespace, String::from_utf8_lossy(name).into_owned())).collect()
    }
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

/// Fields of a task queue.
const NAME: u32 = 1;
const NORMAL_NAME: u32 = 3;

/// A poll lasts up to a minute.
const RECENT: Duration = Duration::from_secs(150);
const MAX_QUEUES: usize = 10_000;
const MAX_NAME_BYTES: usize = 1_000;
