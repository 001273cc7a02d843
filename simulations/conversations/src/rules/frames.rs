//! A frame is as full as it may be. A peer that has not said that it counts finished tasks gets all in the order of their ids.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::replication::v1::{ReplicationTask, replication_task::Attributes};
use replicator::io::{Frame, Load, Output};
use simulations::checkers::verdict::{Verdict, require};

use super::{Moment, Rule, Scene, Trouble};
use crate::stage::number_of;

#[derive(Default)]
pub(super) struct Frames {
    /// The streams, from one cluster to another, whose last frame had room although nothing new has come since.
    roomy: BTreeSet<(usize, usize)>,
    /// Whether something was written or acknowledged since everything last settled.
    has_news: bool,
    /// The last task on each stream whose peer has not said that yet. Other streams have `None`.
    last: BTreeMap<(usize, usize), Option<i64>>,
}

impl Rule for Frames {
    fn promise(&self) -> &'static str {
        "tasks leave in full frames, and in an order that the peer takes"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Said(Output::Commit(_)) => self.has_news = true,
            Moment::Said(Output::Load(_, Load::Backlog { .. })) => self.roomy.clear(),
            Moment::Said(Output::Frame(key, frame)) => match &**frame {
                Frame::Ack(_) => {
                    self.has_news = true;
                    let valve = scene.here().valves.get("acks").and_then(|valve| valve.fault.as_deref());
                    if valve != Some("meridian=-") {
                        self.last.insert((number_of(key.cluster), scene.at), None);
                    }
                }
                Frame::Tasks(it) if !it.replication_tasks.is_empty() => {
                    self.check(scene, (scene.at, number_of(key.cluster)), &it.replication_tasks)?;
                }
                Frame::Tasks(_) => {}
            },
            Moment::Settled => {
                (self.roomy, self.has_news) = Default::default();
                let clusters = 0..scene.stage.clusters.len();
                for peer in clusters.filter(|peer| !scene.stage.peers(scene.at).contains(peer)) {
                    self.last.insert((scene.at, peer), Some(0));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Frames {
    fn check(&mut self, scene: Scene<'_>, stream: (usize, usize), tasks: &[ReplicationTask]) -> Verdict {
        let bytes: usize = tasks.iter().map(events).sum();
        let before_last = bytes - tasks.last().map_or(0, events);
        require(tasks.len() <= TASKS && before_last < BYTES, "a frame is closed when it is full")?;
        let is_plain =
            !self.has_news && !scene.past.had(&[Trouble::Change]) && !scene.past.touched(&["acks", "writes"]);
        require(!self.roomy.remove(&stream) || !is_plain, "a frame is not closed before it is full")?;
        self.roomy.extend((tasks.len() < TASKS && bytes < BYTES).then_some(stream));
        // A shard that is taken again repeats tasks on the same stream.
        let is_repeated = scene.past.had(&[Trouble::Restart]) || scene.past.touched(&["writes"]);
        let Some(last) = self.last.get_mut(&stream).and_then(Option::as_mut).filter(|_| !is_repeated) else {
            return Ok(());
        };
        let mut ids = tasks.iter().map(|task| task.source_task_id);
        require(ids.all(|id| std::mem::replace(last, id) < id), "their ids rise")
    }
}

/// The bytes of a task's own events.
fn events(task: &ReplicationTask) -> usize {
    let Some(Attributes::HistoryTaskAttributes(it)) = &task.attributes else { return 0 };
    it.events.iter().chain(&it.events_batches).map(|blob| blob.data.len()).sum()
}

const TASKS: usize = 128;
const BYTES: usize = 1 << 20;
