//! Tokens: opaque bytes that callers send back to the server.
//!
//! ```text
//!   ┌────────┬──────┬──────────────────────────┬──────────┐
//!   │ format │ kind │ meridian.token.v1 message │ checksum │
//!   └────────┴──────┴──────────────────────────┴──────────┘
//!     1 byte   1 byte                            4 bytes
//! ```
//!
//! A token is valid wherever the run is: in another process, under another owner of the shard, in another cluster. A
//! modified token is [`Malformed`]. Forging a token lets a caller do nothing that it could not do without one.
//!
//! Task tokens have a second form, Temporal's. It is always accepted, and given out while Temporal has the namespace.

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::token::v1 as wire,
    temporal::server::api::{history::v1::VersionHistoryItem as WireItem, token::v1::Task as TemporalToken},
};
use replicator::{
    ids::{EventId, NamespaceId, RunId, WorkflowId, WorkflowKey},
    io::{ActivityClaim, TaskClaim},
    time::Timestamp,
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
};

/// Identifies the task that a worker is processing.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskToken {
    /// The workflow.
    pub workflow: WorkflowKey,
    /// Its run.
    pub run: RunId,
    /// The task.
    pub task: TaskRef,
}

/// Which task of the run.
#[derive(Clone, Debug, PartialEq)]
pub enum TaskRef {
    /// A workflow task.
    Workflow(TaskClaim),
    /// An attempt of an activity.
    Activity {
        /// Scheduled event.
        scheduled: EventId,
        /// Attempt.
        attempt: i32,
        /// Version under which the attempt was started.
        version: FailoverVersion,
        /// When the attempt was started. Absent in tokens that Temporal has issued.
        started_time: Option<Timestamp>,
        /// The activity id that the caller chose.
        activity_id: String,
    },
}

/// Identifies the query that a worker is answering.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct QueryToken {
    /// Namespace of the queried workflow.
    pub namespace: NamespaceId,
    /// Queue through which the query came.
    pub task_queue: String,
    /// The id of the query in the process that sent it.
    pub query: String,
}

/// Where the next page of a history begins.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryToken {
    /// The run. Later pages are of the same run, whatever happens to the workflow.
    pub run: RunId,
    /// First event of the next page; in reverse, the exclusive upper bound of the next page.
    pub first: EventId,
    /// The exclusive end for this reader: the id after the last event that existed when it started.
    pub end: EventId,
    /// Whether the run was open at that time.
    pub is_open: bool,
    /// The branch, as the bytes of its token.
    pub branch: Bytes,
    /// The version history of the branch at that time. The branch may have grown since, but is otherwise the same.
    pub versions: VersionHistory,
}

/// Bytes that are not a Meridian token, or are a token of another kind.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Malformed;

impl TaskToken {
    /// Encodes the token for a worker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        seal(Kind::Task, &self.to_wire())
    }

    /// Like [`Self::encode`], with the type of the activity or workflow, for [`work_of`].
    #[must_use]
    pub fn encode_with_type(&self, name: &str) -> Bytes {
        let mut token = self.to_wire();
        match self.task {
            TaskRef::Workflow(_) => token.workflow_type = name.into(),
            TaskRef::Activity { .. } => token.activity_type = name.into(),
        }
        seal(Kind::Task, &token)
    }

    /// Encodes the token so that Temporal accepts it, too.
    #[must_use]
    pub fn encode_for_temporal(&self) -> Bytes {
        let token = self.to_wire();
        let token = TemporalToken {
            namespace_id: token.namespace_id,
            workflow_id: token.workflow_id,
            run_id: token.run_id,
            scheduled_event_id: token.scheduled_event_id,
            attempt: token.attempt,
            activity_id: token.activity_id,
            started_event_id: token.started_event_id,
            version: token.version,
            started_time: token.started_time,
            start_version: token.start_version,
            component_ref: Bytes::new(),
        };
        token.encode_to_vec().into()
    }

    fn to_wire(&self) -> wire::TaskToken {
        let mut token = wire::TaskToken {
            namespace_id: self.workflow.namespace.to_string(),
            workflow_id: self.workflow.workflow.to_string(),
            run_id: self.run.to_string(),
            ..Default::default()
        };
        match &self.task {
            TaskRef::Workflow(claim) => {
                token.scheduled_event_id = claim.scheduled.0;
                token.started_event_id = claim.started.0;
                token.started_time = Some(claim.started_time.into());
                token.attempt = claim.attempt;
                token.version = claim.version.0;
            }
            TaskRef::Activity { scheduled, attempt, version, started_time, activity_id } => {
                token.scheduled_event_id = scheduled.0;
                token.attempt = *attempt;
                token.start_version = version.0;
                token.started_time = started_time.map(Into::into);
                token.activity_id.clone_from(activity_id);
            }
        }
        token
    }

    /// Decodes a worker's token.
    ///
    /// # Errors
    ///
    /// [`Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let token = if bytes.first() == Some(&FORMAT) { open(Kind::Task, bytes)? } else { from_temporal(bytes)? };
        let namespace = NamespaceId::parse(&token.namespace_id).map_err(|_| Malformed)?;
        let workflow = WorkflowKey { namespace, workflow: WorkflowId::from(token.workflow_id) };
        let run = RunId::parse(&token.run_id).map_err(|_| Malformed)?;
        let scheduled = EventId(token.scheduled_event_id);
        let task = if token.activity_id.is_empty() {
            TaskRef::Workflow(TaskClaim {
                scheduled,
                started: EventId(token.started_event_id),
                started_time: token.started_time.ok_or(Malformed)?.into(),
                attempt: token.attempt,
                version: FailoverVersion(token.version),
            })
        } else {
            TaskRef::Activity {
                scheduled,
                attempt: token.attempt,
                version: FailoverVersion(token.start_version),
                started_time: token.started_time.map(Into::into),
                activity_id: token.activity_id,
            }
        };
        Ok(Self { workflow, run, task })
    }

    /// The activity attempt that the token identifies, if it is an activity token.
    #[must_use]
    pub fn activity(&self) -> Option<ActivityClaim> {
        match self.task {
            TaskRef::Activity { scheduled, attempt, version, started_time, .. } => {
                Some(ActivityClaim::Task { scheduled, attempt, version, started_time })
            }
            TaskRef::Workflow(_) => None,
        }
    }
}

/// The kind of work that a task token stands for, such as `activity charge`; `None` if the token does not say.
pub(crate) fn work_of(bytes: &[u8]) -> Option<String> {
    let token: wire::TaskToken = open(Kind::Task, bytes).ok()?;
    let kinds = [("activity", token.activity_type), ("workflow", token.workflow_type)];
    kinds.into_iter().find(|(_, name)| !name.is_empty()).map(|(kind, name)| format!("{kind} {name}"))
}

/// Reads a task token in Temporal's form.
fn from_temporal(bytes: &[u8]) -> Result<wire::TaskToken, Malformed> {
    let token = TemporalToken::decode(bytes).ok().filter(|token| 0 < token.scheduled_event_id).ok_or(Malformed)?;
    Ok(wire::TaskToken {
        namespace_id: token.namespace_id,
        workflow_id: token.workflow_id,
        run_id: token.run_id,
        scheduled_event_id: token.scheduled_event_id,
        started_event_id: token.started_event_id,
        started_time: token.started_time,
        attempt: token.attempt,
        version: token.version,
        activity_id: token.activity_id,
        start_version: token.start_version,
        ..Default::default()
    })
}

impl QueryToken {
    /// Encodes the token for a worker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let token = wire::QueryToken {
            namespace_id: self.namespace.to_string(),
            task_queue: self.task_queue.clone(),
            query_id: self.query.clone(),
            ..Default::default()
        };
        seal(Kind::Query, &token)
    }

    /// Decodes a worker's token.
    ///
    /// # Errors
    ///
    /// [`Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let token: wire::QueryToken = open(Kind::Query, bytes)?;
        let namespace = NamespaceId::parse(&token.namespace_id).map_err(|_| Malformed)?;
        Ok(Self { namespace, task_queue: token.task_queue, query: token.query_id })
    }
}

impl HistoryToken {
    /// Encodes the token for a reader that continues in this direction.
    #[must_use]
    pub fn encode(&self, direction: Direction) -> Bytes {
        let items = self.versions.items().iter();
        let token = wire::HistoryToken {
            run_id: self.run.to_string(),
            first_event_id: self.first.0,
            next_event_id: self.end.0,
            running: self.is_open,
            branch_token: self.branch.clone(),
            node_id: 0,
            version_history: items
                .map(|item| WireItem { event_id: item.event_id.0, version: item.version.0 })
                .collect(),
        };
        seal(direction.kind(), &token)
    }

    /// Decodes a reader's token.
    ///
    /// # Errors
    ///
    /// [`Malformed`], also when the token was for the other direction.
    pub fn decode(direction: Direction, bytes: &[u8]) -> Result<Self, Malformed> {
        let token: wire::HistoryToken = open(direction.kind(), bytes)?;
        let item = |item: &WireItem| VersionHistoryItem {
            event_id: EventId(item.event_id),
            version: FailoverVersion(item.version),
        };
        let token = Self {
            run: RunId::parse(&token.run_id).map_err(|_| Malformed)?,
            first: EventId(token.first_event_id),
            end: EventId(token.next_event_id),
            is_open: token.running,
            branch: token.branch_token,
            versions: VersionHistory::from_items(token.version_history.iter().map(item).collect())
                .map_err(|_| Malformed)?,
        };
        let in_order = EventId::FIRST <= token.first && token.first <= token.end;
        if in_order { Ok(token) } else { Err(Malformed) }
    }
}

/// In which direction history is read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// Oldest event first.
    Forward,
    /// Newest event first.
    Reverse,
}

impl Direction {
    fn kind(self) -> Kind {
        match self {
            Self::Forward => Kind::History,
            Self::Reverse => Kind::HistoryReverse,
        }
    }
}

/// The namespace of the task or query that a token identifies.
///
/// # Errors
///
/// [`Malformed`].
pub fn namespace_of(bytes: &[u8]) -> Result<NamespaceId, Malformed> {
    match bytes {
        [FORMAT, kind, ..] if *kind == Kind::Query as u8 => QueryToken::decode(bytes).map(|token| token.namespace),
        _ => TaskToken::decode(bytes).map(|token| token.workflow.namespace),
    }
}

/// The kind of a token. Callers hold tokens with these values, so they must not change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
enum Kind {
    Task = b'T',
    Query = b'Q',
    History = b'H',
    HistoryReverse = b'R',
}

fn seal(kind: Kind, message: &impl Message) -> Bytes {
    let mut bytes = Vec::with_capacity(message.encoded_len() + FRAME);
    bytes.extend([FORMAT, kind as u8]);
    message.encode(&mut bytes).expect("a vector grows");
    let checksum = checksum(&bytes);
    bytes.extend(checksum);
    bytes.into()
}

fn open<M: Message + Default>(kind: Kind, bytes: &[u8]) -> Result<M, Malformed> {
    let (sealed, claimed) = bytes.split_last_chunk().ok_or(Malformed)?;
    match sealed {
        [FORMAT, found, message @ ..] if *found == kind as u8 && *claimed == checksum(sealed) => {
            M::decode(message).map_err(|_| Malformed)
        }
        _ => Err(Malformed),
    }
}

/// FNV-1a, to detect corrupted or truncated tokens. It is not a signature.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    bytes.iter().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)).to_be_bytes()
}

/// First byte of every token: the version of the layout.
const FORMAT: u8 = 1;

/// Size of the framing around the message, in bytes.
const FRAME: usize = 6;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use replicator::time::Timestamp;

    use super::*;

    #[test]
    fn tokens_round_trip() {
        for task in [workflow_task(), activity_task()] {
            let token = TaskToken { task, ..task_token() };
            assert_eq!(TaskToken::decode(&token.encode()), Ok(token.clone()));
            assert_eq!(namespace_of(&token.encode()), Ok(token.workflow.namespace));
        }
        let query = query_token();
        assert_eq!(QueryToken::decode(&query.encode()), Ok(query.clone()));
        assert_eq!(namespace_of(&query.encode()), Ok(query.namespace));
        let history = history_token();
        for direction in [Direction::Forward, Direction::Reverse] {
            assert_eq!(HistoryToken::decode(direction, &history.encode(direction)), Ok(history.clone()));
        }
    }

    #[test]
    fn a_token_is_for_one_purpose() {
        let (task, query) = (task_token().encode(), query_token().encode());
        let (forward, reverse) =
            (history_token().encode(Direction::Forward), history_token().encode(Direction::Reverse));
        assert_eq!(QueryToken::decode(&task), Err(Malformed));
        assert_eq!(TaskToken::decode(&query), Err(Malformed));
        assert_eq!(HistoryToken::decode(Direction::Forward, &reverse), Err(Malformed));
        assert_eq!(HistoryToken::decode(Direction::Reverse, &forward), Err(Malformed));
        assert_eq!(namespace_of(&forward), Err(Malformed));
    }

    #[test]
    fn a_damaged_token_is_malformed() {
        let token = task_token().encode();
        for at in 0..token.len() {
            let mut damaged = token.to_vec();
            damaged[at] ^= 1;
            assert_eq!(TaskToken::decode(&damaged), Err(Malformed), "byte {at}");
            assert_eq!(TaskToken::decode(&token[..at]), Err(Malformed), "first {at} bytes");
        }
    }

    #[test]
    fn a_range_that_ends_before_it_begins_is_malformed() {
        let check = |first, end| {
            let token = HistoryToken { first: EventId(first), end: EventId(end), ..history_token() };
            assert_eq!(HistoryToken::decode(Direction::Forward, &token.encode(Direction::Forward)), Err(Malformed));
        };
        check(0, 5);
        check(-1, 5);
        check(6, 5);
        check(i64::MIN, i64::MAX);
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(message in prop::collection::vec(any::<u8>(), 0..200), kind in 0usize..4) {
            let mut bytes = vec![FORMAT, b"TQHR"[kind]];
            bytes.extend(&message);
            bytes.extend(checksum(&bytes));
            for bytes in [&message, &bytes] {
                let _ = TaskToken::decode(bytes);
                let _ = QueryToken::decode(bytes);
                let _ = HistoryToken::decode(Direction::Forward, bytes);
                let _ = HistoryToken::decode(Direction::Reverse, bytes);
                let _ = namespace_of(bytes);
            }
        }

        #[test]
        fn no_message_makes_it_panic(
            ids in prop::array::uniform3("[0-9a-f-]{0,36}"),
            numbers in prop::array::uniform6(any::<i64>()),
            items in prop::collection::vec(any::<(i64, i64)>(), 0..4),
        ) {
            let run = "00000000-0000-4000-8000-000000000001".to_owned();
            let task = wire::TaskToken {
                namespace_id: run.clone(),
                workflow_id: ids[0].clone(),
                run_id: run.clone(),
                scheduled_event_id: numbers[0],
                started_event_id: numbers[1],
                started_time: Some(prost_types::Timestamp { seconds: numbers[2], nanos: numbers[3] as i32 }),
                attempt: numbers[4] as i32,
                version: numbers[5],
                ..Default::default()
            };
            prop_assert!(TaskToken::decode(&seal(Kind::Task, &task)).is_ok());
            let history = wire::HistoryToken {
                run_id: run,
                first_event_id: numbers[0],
                next_event_id: numbers[1],
                version_history: items.iter().map(|(event_id, version)| WireItem { event_id: *event_id, version: *version }).collect(),
                ..Default::default()
            };
            let _ = HistoryToken::decode(Direction::Forward, &seal(Kind::History, &history));
        }
    }

    fn task_token() -> TaskToken {
        let workflow = WorkflowKey { namespace: id(NamespaceId::parse), workflow: "order-1".into() };
        TaskToken { workflow, run: id(RunId::parse), task: workflow_task() }
    }

    fn workflow_task() -> TaskRef {
        TaskRef::Workflow(TaskClaim {
            scheduled: EventId(2),
            started: EventId(3),
            started_time: Timestamp(1_700_000_000_123_456_789),
            attempt: 1,
            version: FailoverVersion(11),
        })
    }

    fn activity_task() -> TaskRef {
        TaskRef::Activity {
            scheduled: EventId(5),
            attempt: 2,
            version: FailoverVersion(11),
            started_time: Some(Timestamp(1_700_000_000_123_456_789)),
            activity_id: "a".into(),
        }
    }

    fn query_token() -> QueryToken {
        QueryToken { namespace: id(NamespaceId::parse), task_queue: "q".into(), query: "7".into() }
    }

    fn history_token() -> HistoryToken {
        HistoryToken {
            run: id(RunId::parse),
            first: EventId(4),
            end: EventId(9),
            is_open: true,
            branch: Bytes::from_static(b"branch"),
            versions: VersionHistory::new(VersionHistoryItem { event_id: EventId(8), version: FailoverVersion(1) }),
        }
    }

    fn id<I>(parse: fn(&str) -> Result<I, replicator::ids::MalformedId>) -> I {
        parse("00000000-0000-4000-8000-000000000001").unwrap_or_else(|_| panic!("an id"))
    }
}
