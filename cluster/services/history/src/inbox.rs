//! The sending end of a shard's events, and the answers that stay true while the shard is idle.
//!
//! Health checks, metrics and charts ask every shard the same questions again and again, and most shards have done nothing since the
//! last time. A shard is a state machine, so its answer can change only with an input. Inputs are therefore counted, and an answer is
//! kept with the count at which it was asked for.
//!
//! An input counts twice: when it is sent, and when the shard takes it. The first count makes sure that a stuck shard with work to do
//! is asked, and is then found silent. The second covers an input that was counted before a question, and was queued after it.

use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicI64, AtomicU64, Ordering::SeqCst},
};

use replicator::ids::RangeId;
use tokio::sync::{mpsc, oneshot};

use crate::event::Event;

/// What the rest of the process knows of a shard without waking it.
#[derive(Default)]
pub(crate) struct Activity {
    inputs: AtomicU64,
    /// Zero while the shard has no range.
    range: AtomicI64,
}

impl Activity {
    /// Outdates all kept answers.
    pub(crate) fn count_input(&self) {
        self.inputs.fetch_add(1, SeqCst);
    }

    pub(crate) fn inputs(&self) -> InputCount {
        InputCount(self.inputs.load(SeqCst))
    }

    pub(crate) fn set_range(&self, range: Option<RangeId>) {
        self.range.store(range.map_or(0, |range| range.0), SeqCst);
    }

    /// The range under which the shard believes that it is owned.
    pub(crate) fn range(&self) -> Option<RangeId> {
        Some(RangeId(self.range.load(SeqCst))).filter(|range| range.0 != 0)
    }
}

/// A shard whose count is unchanged has had no input, and has none waiting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct InputCount(u64);

/// Sends events to a shard.
#[derive(Clone)]
pub(crate) struct Inbox {
    events: mpsc::UnboundedSender<Event>,
    pub(crate) activity: Arc<Activity>,
}

/// The shard's task has ended.
#[derive(Debug)]
pub(crate) struct Stopped;

impl Inbox {
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<Event>) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, activity: Arc::default() }, receiver)
    }

    pub(crate) fn send(&self, event: Event) -> Result<(), Stopped> {
        if !event.is_question() {
            self.activity.count_input();
        }
        self.events.send(event).map_err(|_| Stopped)
    }

    /// Sends a question. The receiver fails if the shard stops, or does not answer in its present state.
    pub(crate) fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Event) -> oneshot::Receiver<T> {
        let (reply_to, reply) = oneshot::channel();
        _ = self.send(question(reply_to));
        reply
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.events.is_closed()
    }
}

/// A shard's last answer to one question.
pub(crate) struct Kept<T>(Mutex<Option<(InputCount, T)>>);

impl<T> Default for Kept<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Kept<T> {
    /// The answer, unless the shard has had an input since it was asked for.
    pub(crate) fn get(&self, now: InputCount) -> Option<T> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.as_ref().filter(|(asked_at, _)| *asked_at == now).map(|(_, answer)| answer.clone())
    }

    /// Keeps an answer, or drops the earlier one. `asked_at` must have been read before the question was sent.
    pub(crate) fn set(&self, asked_at: InputCount, answer: Option<T>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = answer.map(|answer| (asked_at, answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_outdates_an_answer_before_the_shard_has_taken_the_input() {
        let ((inbox, _stuck), kept) = (Inbox::new(), Kept::default());
        kept.set(inbox.activity.inputs(), Some("healthy"));
        drop(inbox.ask(Event::ReplicationLag));
        assert_eq!(kept.get(inbox.activity.inputs()), Some("healthy"), "a question changes nothing");
        inbox.send(Event::Reacquire).unwrap();
        assert_eq!(kept.get(inbox.activity.inputs()), None);
    }
}
