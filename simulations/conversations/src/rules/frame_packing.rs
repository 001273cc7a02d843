//! Frames are filled to their limits, and namespaces take turns in them. The tasks of one namespace stay in id order.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::replication::v1::{ReplicationTask, replication_task::Attributes};
use replicator::io::{Frame, Load, Output};
use simulations::checkers::verdict::{Verdict, require};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::number_of;

#[derive(Default)]
pub(super) struct FramePacking {
    /// The streams (from, to) whose last frame was not full, with no new tasks since.
    underfilled: BTreeSet<(usize, usize)>,
    /// Whether anything was written or acknowledged since the testbed was last idle.
    has_changes: bool,
}

impl Rule for FramePacking {
    fn invariant(&self) -> &'static str {
        "tasks are sent in full frames, in an order that the peer accepts"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Commit(_)) => self.has_changes = true,
            ClusterEvent::Emitted(Output::Load(_, Load::Backlog { .. })) => self.underfilled.clear(),
            ClusterEvent::Emitted(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(_) => self.has_changes = true,
                Frame::Tasks(it) if !it.replication_tasks.is_empty() => {
                    self.check(context, (context.at, number_of(key.cluster)), &it.replication_tasks)?;
                }
                Frame::Tasks(_) => {}
            },
            ClusterEvent::Idle => (self.underfilled, self.has_changes) = Default::default(),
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
        let is_plain = !self.has_changes
            && !context.past.had(&[Disturbance::NamespaceChange])
            && !context.past.intercepted(&["acks", "writes"]);
        require(!self.underfilled.remove(&stream) || !is_plain, "a frame is not closed before it is full")?;
        self.underfilled.extend((tasks.len() < MAX_FRAME_TASKS && bytes < MAX_FRAME_BYTES).then_some(stream));
        // A reacquired shard resends tasks on the same stream.
        let is_repeated = context.past.had(&[Disturbance::Restart]) || context.past.intercepted(&["writes"]);
        require(
            is_repeated || BTreeSet::from_iter(tasks.iter().map(|it| it.source_task_id)).len() == tasks.len(),
            "a frame has each task once",
        )?;
        let is_undisturbed = !context.past.had(&[Disturbance::Restart, Disturbance::Partition, Disturbance::Forgery]);
        if is_undisturbed {
            check_turns(tasks)?;
        }
        let mut last = BTreeMap::new();
        let is_in_order = |task: &ReplicationTask| {
            last.insert(namespace(task).to_owned(), task.source_task_id)
                .is_none_or(|before| before < task.source_task_id)
        };
        require(is_repeated || tasks.iter().all(is_in_order), "task ids increase")
    }
}

/// Namespaces take turns, measured in bytes. The first turn may have started in the previous frame.
fn check_turns(tasks: &[ReplicationTask]) -> Verdict {
    let turns = Vec::from_iter(tasks.chunk_by(|one, other| namespace(one) == namespace(other)));
    for (number, turn) in turns.iter().enumerate().take(turns.len().saturating_sub(1)) {
        require(
            turn.iter().rev().skip(1).map(event_bytes).sum::<usize>() < TURN_BYTES,
            "a turn ends when others wait",
        )?;
        let has_more = turns[number + 1..].iter().any(|later| namespace(&later[0]) == namespace(&turn[0]));
        let bytes: usize =
            turn.iter().map(|task| prost::Message::encoded_len(task).max(event_bytes(task)) + MAX_TASK_OVERHEAD).sum();
        require(number == 0 || !has_more || TURN_BYTES <= bytes, "a turn is not cut short")?;
    }
    Ok(())
}

fn namespace(task: &ReplicationTask) -> &str {
    match &task.attributes {
        Some(Attributes::HistoryTaskAttributes(it)) => &it.namespace_id,
        Some(Attributes::SyncActivityTaskAttributes(it)) => &it.namespace_id,
        _ => task.raw_task_info.as_ref().map_or("", |it| &it.namespace_id),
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
const TURN_BYTES: usize = 64 << 10;
/// The maximum number of bytes that a task counts for beyond its size in a frame.
const MAX_TASK_OVERHEAD: usize = 1_000;
