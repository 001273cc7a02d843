//! Ids. Each kind has its own type, so that they cannot be mixed up.

use alloc::{string::String, sync::Arc};
use core::fmt;

use uuid::Uuid;

/// Declares a UUID id: sixteen bytes internally, displayed as lower-case hyphenated text.
macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Eq, Hash, Ord, PartialEq, PartialOrd)]
        pub struct $name(pub Uuid);

        impl $name {
            /// Parse the text form.
            ///
            /// # Errors
            ///
            /// [`MalformedId`] when `text` is not a UUID.
            pub fn parse(text: &str) -> Result<Self, MalformedId> {
                Uuid::try_parse(text).map(Self).map_err(|_| MalformedId)
            }

            /// The stored form. The bytes sort in the same order as the ids.
            #[must_use]
            pub fn as_bytes(&self) -> &[u8; 16] {
                self.0.as_bytes()
            }

            /// The id with these bytes.
            #[must_use]
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(Uuid::from_bytes(bytes))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0.as_hyphenated(), f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

uuid_id! {
    /// Identifies a namespace in every cluster that has it; names may change, ids do not.
    NamespaceId
}

uuid_id! {
    /// One execution of a workflow. Runs of one workflow id follow one another.
    RunId
}

uuid_id! {
    /// One branch in the history tree of a run.
    BranchId
}

uuid_id! {
    /// One incarnation of a store. Each restore from a backup starts a new one.
    StoreIncarnation
}

/// An id that should be a UUID and is not.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MalformedId;

/// The caller's name for a workflow, unique among open runs of its namespace.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct WorkflowId(pub Arc<str>);

impl WorkflowId {
    /// The text of the id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for WorkflowId {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<String> for WorkflowId {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for WorkflowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What a shard keeps in one slot: all runs of one workflow id.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct WorkflowKey {
    /// Namespace of the workflow.
    pub namespace: NamespaceId,
    /// Its id there.
    pub workflow: WorkflowId,
}

/// The fully qualified id of a run.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RunKey {
    /// The workflow.
    pub workflow: WorkflowKey,
    /// Which of its runs.
    pub run: RunId,
}

/// Declares an integer id that counts upwards.
macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number_id! {
    /// Position of an event in its branch. The first event is 1; 0 stands for "none".
    EventId(i64)
}

number_id! {
    /// Fixed partition of workflows. The first shard is 1.
    ShardId(u32)
}

number_id! {
    /// Generation of a shard's ownership; every write is conditional on it.
    RangeId(i64)
}

number_id! {
    /// A number from a shard's own sequence; orders the tasks that the shard writes.
    TaskId(i64)
}

number_id! {
    /// Counts the writes of a stored run. Each write is conditional on the previous version.
    RecordVersion(i64)
}

number_id! {
    /// A cluster on the wire: its initial failover version.
    ClusterId(i32)
}

impl RangeId {
    /// The next range id. With `skip_ahead`, it is above any range id ever issued, even if the store has lost some.
    #[must_use]
    pub fn next(self, skip_ahead: bool) -> Self {
        Self(self.0 + if skip_ahead { RESTORE_SKIP } else { 1 })
    }

    /// The first id of the range in the queue of visibility changes, which has a sequence of its own.
    #[must_use]
    pub fn first_visibility_task(self) -> TaskId {
        TaskId(self.0 << 32)
    }
}

impl StoreIncarnation {
    /// The incarnation with which releases before 0.5 began every store. It does not tell two stores apart.
    pub const LEGACY_FIRST: Self = Self(Uuid::from_u128(1));

    /// The first incarnation of a new store. A store that replaces a lost one counts its task ids from the start again,
    /// so only `random` tells its peers that they have not seen those tasks.
    #[must_use]
    pub fn of_new_store(random: u32) -> Self {
        Self::from_number(1 << 32 | i64::from(random))
    }

    /// Whether a restore began the incarnation, and not the creation of the store.
    #[must_use]
    pub fn is_restored(self) -> bool {
        self.sequence() != 1
    }

    /// The incarnation that a store records as this number.
    #[must_use]
    pub fn from_number(number: i64) -> Self {
        Self(Uuid::from_u128(u128::from(number.unsigned_abs())))
    }

    /// The incarnation that a restore begins. Its number has the sequence number in the upper half, and `random` in the
    /// lower, so two restores of one backup differ. Earlier releases recorded only the sequence number.
    #[must_use]
    pub fn after_restore(self, random: u32) -> Self {
        Self::from_number((self.sequence() + 1) << 32 | i64::from(random))
    }

    /// What tells it from other new stores, or from other restores of its backup; zero if an earlier release began it.
    #[must_use]
    pub fn random_part(self) -> u32 {
        if self.number() >> 32 == 0 { 0 } else { self.number() as u32 }
    }

    /// One more than the number of restores that led to the incarnation.
    #[must_use]
    pub fn sequence(self) -> i64 {
        let number = self.number().cast_signed();
        if number >> 32 == 0 { number } else { number >> 32 }
    }

    /// The number that the store records.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0.as_u64_pair().1
    }
}

/// More ranges than a shard can have acquired since the backup: one per second for twelve days.
const RESTORE_SKIP: i64 = 1 << 20;

impl TaskId {
    /// Reads a field of a message or a record, in which zero means that there is no such task.
    #[must_use]
    pub fn from_wire(id: i64) -> Option<Self> {
        (id != 0).then_some(Self(id))
    }

    /// The inverse of [`Self::from_wire`].
    #[must_use]
    pub fn to_wire(id: Option<Self>) -> i64 {
        id.map_or(0, |id| id.0)
    }

    /// The next id. Saturates, because ids may come from peers.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl EventId {
    /// The id before the first event.
    pub const NONE: Self = Self(0);
    /// The first event of every run.
    pub const FIRST: Self = Self(1);

    /// The next id.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The previous id.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0 - 1)
    }
}

/// The version under which an event was written. Identifies the cluster that was active at that time.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct FailoverVersion(pub i64);

impl FailoverVersion {
    /// Version of local namespaces and of all their events.
    pub const EMPTY: Self = Self(0);
}

impl fmt::Display for FailoverVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Shard of a workflow among `count`: FarmHash Fingerprint32 of `namespace_workflow`, modulo `count`, plus 1.
#[must_use]
pub fn shard_of(namespace: NamespaceId, workflow: &WorkflowId, count: u32) -> ShardId {
    let mut buffer = Uuid::encode_buffer();
    let key = [namespace.0.hyphenated().encode_lower(&mut buffer), "_", workflow.as_str()].concat();
    ShardId(crate::fingerprint::fingerprint32(key.as_bytes()) % count + 1)
}
