//! A hash of a run's replicated state, by which two clusters check that they agree.
//!
//! It covers everything that must be equal in both clusters once they have received the same events and activity
//! states. It excludes cluster-local state: branch ids, [`Local`](crate::workflow::state::mutable_state::Local), and
//! transient workflow task attempts. It is independent of the platform and of the order of arrival.

use prost::Message;

use crate::{
    ids::EventId,
    time::Timestamp,
    workflow::{
        MutableState,
        state::{
            execution::{Payloads, Phase},
            items::AnyItemCollection,
        },
        workflow_tasks::workflow_task::WorkflowTasks,
    },
};

/// 64-bit FNV-1a, with a final mixing step so that sums of digests do not cancel out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digest(u64);

/// A hash of a message that is the same in every cluster and release.
#[must_use]
pub fn of_message(message: &impl Message) -> u64 {
    Digest::new("message").message(message).finish()
}

/// A UUID derived from two digests of the same value.
pub(crate) fn uuid(high: u64, low: u64) -> uuid::Uuid {
    uuid::Builder::from_custom_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes()).into_uuid()
}

impl Digest {
    /// A new digest, seeded with a tag for the type of value.
    pub(crate) fn new(tag: &str) -> Self {
        Self(OFFSET).text(tag)
    }

    fn byte(self, byte: u8) -> Self {
        Self((self.0 ^ u64::from(byte)).wrapping_mul(PRIME))
    }

    pub(in crate::workflow) fn bytes(self, bytes: &[u8]) -> Self {
        let length = self.number(i64::try_from(bytes.len()).expect("a length in memory fits"));
        bytes.iter().fold(length, |digest, byte| digest.byte(*byte))
    }

    pub(crate) fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    pub(in crate::workflow) fn number(self, number: i64) -> Self {
        number.to_le_bytes().into_iter().fold(self, Self::byte)
    }

    pub(in crate::workflow) fn event(self, event: EventId) -> Self {
        self.number(event.0)
    }

    pub(in crate::workflow) fn time(self, time: Timestamp) -> Self {
        self.number(time.0)
    }

    pub(in crate::workflow) fn flag(self, flag: bool) -> Self {
        self.byte(u8::from(flag))
    }

    /// Add an optional value.
    pub(in crate::workflow) fn optional<T>(self, value: Option<T>, add: impl FnOnce(Self, T) -> Self) -> Self {
        match value {
            Some(value) => add(self.flag(true), value),
            None => self.flag(false),
        }
    }

    /// Add a protobuf message. Its maps are ordered, so the encoding is deterministic.
    pub(in crate::workflow) fn message(self, message: &impl Message) -> Self {
        self.bytes(&message.encode_to_vec())
    }

    /// The final hash value.
    pub(crate) fn finish(self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

impl MutableState {
    /// Whether clusters with the same events must have the same state. That is not guaranteed while activities are
    /// pending in a run that was written on both sides of a failover: attempts have no events, and the losing branch
    /// had different ones.
    #[must_use]
    pub fn is_comparable(&self) -> bool {
        self.activities.table.is_empty() || self.histories.all().len() == 1
    }

    /// The digest of the replicated state. Its cost is proportional to the run's record, because tables maintain their
    /// sums incrementally.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let execution = &self.execution;
        let digest = Digest::new("run")
            .time(execution.start.time)
            .number(execution.start.version.0)
            .flag(execution.backoff_pending)
            .optional(execution.cancel_requested, Digest::event);
        // Running and zombie hash alike: that a run lost is visible in the winning run.
        let digest = match &execution.phase {
            Phase::Running | Phase::Zombie => digest.number(0),
            Phase::Closed(close) => digest
                .number(i64::from(close.status as i32))
                .time(close.time)
                .event(close.event)
                .number(close.version.0)
                .optional(close.next_run, |digest, run| digest.bytes(run.as_bytes())),
        };
        let digest = add_fields(add_fields(digest, &execution.memo), &execution.search_attributes);
        let digest = add_workflow_task(digest, &self.workflow_task);
        let versions = self.histories.current().versions.items().iter();
        let digest = versions.fold(digest, |digest, item| digest.event(item.event_id).number(item.version.0));
        // A run that was not created by a reset keeps the digest computed by releases without resets.
        let digest = match self.lineage.reset_that_created(self.run.run) {
            Some(reset) => digest.event(reset.event).time(reset.time),
            None => digest,
        };
        let sums = self.collections().filter_map(AnyItemCollection::digest);
        sums.fold(digest.number(self.signals.count), |digest, sum| digest.number(sum.cast_signed())).finish()
    }
}

fn add_fields(digest: Digest, fields: &Payloads) -> Digest {
    let digest = digest.number(i64::try_from(fields.len()).expect("a length in memory fits"));
    fields.iter().fold(digest, |digest, (key, payload)| digest.text(key).message(payload))
}

/// For a transient workflow task, clusters agree only on its existence. A speculative task is not replicated.
fn add_workflow_task(digest: Digest, tasks: &WorkflowTasks) -> Digest {
    let digest = digest.event(tasks.last_completed_started).event(tasks.last_completed);
    let pending = tasks.pending.as_ref().filter(|task| !task.is_speculative());
    digest.optional(pending, |digest, task| {
        if task.is_transient() {
            return digest.flag(true);
        }
        let started = task.started.as_ref();
        digest
            .flag(false)
            .number(task.version.0)
            .event(task.scheduled)
            .time(task.scheduled_time)
            .number(i64::from(task.attempt))
            .flag(task.sticky)
            .optional(started, |digest, start| digest.event(start.event).time(start.time))
    })
}
