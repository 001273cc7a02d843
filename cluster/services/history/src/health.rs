//! What the quorum's health check asks of a shard, and the answers that the shards share.
//!
//! The check runs twice a second. A shard whose answer is *steady*, so that time alone cannot change it, is not asked again before its
//! next input (`inbox.rs`). Idle shards mostly have equal answers, which are kept and added up once.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use replicator::{
    ids::NamespaceId,
    placement::VersionMap,
    shard::{ReplicaStatus, Shard},
    time::Timestamp,
};

/// A namespace to check, and the failover versions of the workflow IDs of which this cluster is the synchronous replica.
pub type CheckedNamespace = (NamespaceId, Option<VersionMap>);

/// The state of a namespace in one shard.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShardHealth {
    /// At least so many tasks are quarantined.
    pub quarantined: usize,
    /// Whether the shard has completed a resync.
    pub is_synced: bool,
    /// How writes are confirmed, if that is known yet.
    pub replica: Option<ReplicaStatus>,
}

/// A shard's answer to a check.
pub(crate) struct Answer {
    pub(crate) namespaces: Vec<ShardHealth>,
    pub(crate) is_steady: bool,
}

/// The namespaces of a check.
pub(crate) type Question = Arc<[CheckedNamespace]>;

/// A steady answer, which all shards that gave it share.
pub(crate) type SharedAnswer = Arc<[ShardHealth]>;

/// What a shard keeps of a check.
pub(crate) type KeptHealth = (Question, SharedAnswer);

pub(crate) fn check(shard: &mut Shard, now: Timestamp, question: &[CheckedNamespace]) -> Answer {
    let mut answer = Answer { namespaces: Vec::with_capacity(question.len()), is_steady: true };
    for (id, in_sync_at) in question {
        let id = *id;
        let in_memory = shard.quarantined().filter(|task| task.run.workflow.namespace == id).count();
        let health = ShardHealth {
            quarantined: in_memory.max(shard.may_have_quarantined(id).into()),
            is_synced: shard.is_synced(id),
            replica: shard.poll_confirmation(now, id).map(|confirmation| ReplicaStatus {
                confirmation,
                lags: shard.poll_lags(now, id),
                complete_versions: shard.poll_earlier_writes(now, id, in_sync_at.as_ref()),
            }),
        };
        answer.is_steady = answer.is_steady && health.replica.as_ref().is_some_and(|it| shard.is_steady(id, it));
        answer.namespaces.push(health);
    }
    answer
}

/// What the checks of a host have in common.
#[derive(Default)]
pub(crate) struct Checks(Mutex<State>);

#[derive(Default)]
struct State {
    /// That of the last check.
    question: Question,
    /// The distinct steady answers that shards keep.
    answers: Vec<Weak<[ShardHealth]>>,
    rounds: usize,
}

impl Checks {
    /// Returns the number of the check, and its question. An unchanged question keeps its address.
    pub(crate) fn begin(&self, namespaces: &[CheckedNamespace]) -> (usize, Question) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *state.question != *namespaces {
            state.question = namespaces.into();
        }
        state.rounds = state.rounds.wrapping_add(1);
        (state.rounds, state.question.clone())
    }

    /// Returns the shared copy of an answer, unless there are too many different ones.
    pub(crate) fn share(&self, answer: &[ShardHealth]) -> Option<SharedAnswer> {
        let answers = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner).answers;
        answers.retain(|shared| 0 < shared.strong_count());
        let equal = answers.iter().filter_map(Weak::upgrade).find(|shared| **shared == *answer);
        equal.or_else(|| {
            let shared = (answers.len() < MAX_SHARED_ANSWERS).then(|| SharedAnswer::from(answer))?;
            answers.push(Arc::downgrade(&shared));
            Some(shared)
        })
    }
}

/// Bounds the memory of the kept answers. Shards with yet another answer are asked every time.
const MAX_SHARED_ANSWERS: usize = 32;
