//! A frame stays within its limits, and has each task once. A peer that has not announced that it counts finished tasks
//! gets all tasks in id order.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::replication::v1::{ReplicationTask, replication_task::Attributes};
use replicator::io::{Frame, Output};
use simulations::checkers::verdict::{Verdict, require};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::number_of;

#[derive(Default)]
pub(super) struct FramePacking {
    /// The last task on each stream (from, to) whose peer has not yet announced that it counts finished tasks. Other
    /// streams have `None`.
    last: BTreeMap<(usize, usize), Option<i64>>,
}

impl Rule for FramePacking {
    fn invariant(&self) -> &'static str {
        "tasks are sent in bounded frames, in an order that the peer accepts"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(_) => {
                    let interceptor =
                        context.here().interceptors.get("acks").and_then(|interceptor| interceptor.fault.as_deref());
                    if interceptor != Some("meridian=-") {
                        self.last.insert((number_of(key.cluster), context.at), None);
                    }
                }
                Frame::Tasks(it) if !it.replication_tasks.is_empty() => {
                    self.check(context, (context.at, number_of(key.cluster)), &it.replication_tasks)?;
                }
                Frame::Tasks(_) => {}
            },
            ClusterEvent::Idle => {
                let clusters = 0..context.testbed.clusters.len();
                for peer in clusters.filter(|peer| !context.testbed.are_linked(context.at, *peer)) {
                    self.last.insert((context.at, peer), Some(0));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl FramePacking {
    fn check(&mut self, context: Context<'_>, stream: (usize, usize), tasks: &[ReplicationTask]) -> Verdict {
        let bytes: usize = tasks.iter().map(event_bytes).sum();
        let before_last = bytes - tasks.last().map_or(0, event_bytes);
        require(tasks.len() <= MAX_FRAME_TASKS && before_last < MAX_FRAME_BYTES, "a frame is closed when it is full")?;
        // A reacquired shard resends tasks on the same stream.
        let is_repeated = context.past.had(&[Disturbance::Restart]) || context.past.intercepted(&["writes"]);
        require(
            is_repeated || BTreeSet::from_iter(tasks.iter().map(|it| it.source_task_id)).len() == tasks.len(),
            "a frame has each task once",
        )?;
        let Some(last) = self.last.get_mut(&stream).and_then(Option::as_mut).filter(|_| !is_repeated) else {
            return Ok(());
        };
        let mut ids = tasks.iter().map(|task| task.source_task_id);
        require(ids.all(|id| std::mem::replace(last, id) < id), "task ids increase")
    }
}

/// The bytes of a task's own events. Omitted events count: the sender holds them, and the peer will fetch them.
fn event_bytes(task: &ReplicationTask) -> usize {
    let Some(Attributes::HistoryTaskAttributes(it)) = &task.attributes else { return 0 };
    let omitted = task.meridian.as_ref().and_then(|ours| ours.omitted?.bytes.try_into().ok());
    omitted.unwrap_or_else(|| it.events.iter().chain(&it.events_batches).map(|blob| blob.data.len()).sum())
}

const MAX_FRAME_TASKS: usize = 128;
const MAX_FRAME_BYTES: usize = 1 << 20;
