//! One round of the quorum's health check: which shards are asked, and whose kept answers count.

use std::sync::Arc;

use replicator::ids::ShardId;

use crate::{
    event::Event,
    health::{Answer, CheckedNamespace, Question, ShardHealth, SharedAnswer},
    history::History,
    inbox::InputCount,
    shards::Handle,
};

impl History {
    /// Checks these namespaces in every ready shard, and returns those shards. `add` gets each answer, with an entry for each namespace,
    /// and the number of shards that gave it.
    pub async fn health(
        &self,
        namespaces: &[CheckedNamespace],
        mut add: impl FnMut(&[ShardHealth], usize) + Send,
    ) -> Vec<ShardId> {
        namespaces.iter().for_each(|(id, _)| self.shards.publish_if_new(*id));
        let ((round, question), held) = (self.health_checks.begin(namespaces), self.shards.all());
        // One shard is asked in any case. Its task may be starved although nothing was sent to it, and its timers may be due.
        let sample = round % held.len().max(1);
        let (mut ready, mut to_ask, mut idle) = (Vec::new(), Vec::new(), Vec::<(SharedAnswer, usize)>::new());
        for (index, (shard, handle)) in held.iter().enumerate() {
            let Some(answer) = kept_answer(handle, &question).filter(|_| index != sample) else {
                to_ask.push((*shard, handle));
                continue;
            };
            ready.push(*shard);
            match idle.iter_mut().find(|(other, _)| Arc::ptr_eq(other, &answer)) {
                Some((_, shards)) => *shards += 1,
                None => idle.push((answer, 1)),
            }
        }
        idle.iter().for_each(|(answer, shards)| add(answer, *shards));

        for batch in to_ask.chunks((MAX_ENTRIES_IN_FLIGHT / namespaces.len().max(1)).max(1)) {
            let ask = |(_, handle): &(ShardId, &Arc<Handle>)| {
                (
                    handle.events.activity.inputs(),
                    handle.events.ask(|reply_to| Event::Health(question.clone(), reply_to)),
                )
            };
            for ((asked_at, reply), (shard, handle)) in Vec::from_iter(batch.iter().map(ask)).into_iter().zip(batch) {
                let Ok(answer) = reply.await else { continue };
                self.keep(handle, asked_at, &question, &answer);
                ready.push(*shard);
                add(&answer.namespaces, 1);
            }
        }
        ready.sort_unstable();
        ready
    }

    fn keep(&self, handle: &Handle, asked_at: InputCount, question: &Question, answer: &Answer) {
        debug_assert!(
            kept_answer(handle, question).is_none_or(|kept| *kept == *answer.namespaces),
            "a steady answer has changed without an input"
        );
        let shared = if answer.is_steady { self.health_checks.share(&answer.namespaces) } else { None };
        handle.kept.health.set(asked_at, shared.map(|shared| (question.clone(), shared)));
    }
}

fn kept_answer(handle: &Handle, question: &Question) -> Option<SharedAnswer> {
    let (asked, answer) = handle.kept.health.get(handle.events.activity.inputs())?;
    Arc::ptr_eq(&asked, question).then_some(answer)
}

/// Bounds the memory of the answers that are on their way: shards times namespaces.
const MAX_ENTRIES_IN_FLIGHT: usize = 8_192;
