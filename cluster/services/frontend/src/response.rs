//! Encoding of responses.
//!
//! Histories are stored as they were first written, and sent as the same bytes. A page is the concatenation of its
//! batches, because that is how protobuf encodes a repeated field. So building a page decodes no event.

use bytes::{BufMut, Bytes, BytesMut};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};
use proto::temporal::api::{
    history::v1::{History, HistoryEvent},
    workflowservice::v1::{
        GetWorkflowExecutionHistoryResponse, PollActivityTaskQueueResponse, PollWorkflowTaskQueueResponse,
        RespondWorkflowTaskCompletedResponse, StartWorkflowExecutionResponse,
    },
};
use replicator::ids::EventId;

/// A handler's response.
pub(crate) trait EncodeResponse {
    /// Encodes the response.
    fn into_bytes(self) -> Bytes;
}

impl<M: Message> EncodeResponse for M {
    fn into_bytes(self) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// A range of history events: consecutive encoded `temporal.api.history.v1.History` messages.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RawHistory(pub Vec<Bytes>);

impl RawHistory {
    /// Appends events that are not part of a stored batch.
    pub(crate) fn extend(&mut self, events: &[HistoryEvent]) {
        if !events.is_empty() {
            self.0.push(History { events: events.to_vec() }.encode_to_vec().into());
        }
    }

    fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    fn encode(&self, field: u32, buffer: &mut BytesMut) {
        encode_key(field, WireType::LengthDelimited, buffer);
        encode_varint(self.len() as u64, buffer);
        for batch in &self.0 {
            buffer.put_slice(batch);
        }
    }

    fn encoded_len(&self, field: u32) -> usize {
        let len = self.len();
        key_len(field) + encoded_len_varint(len as u64) + len
    }
}

/// A workflow task for a worker, with its history kept in encoded form.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WorkflowTask {
    /// All fields except the history.
    pub response: PollWorkflowTaskQueueResponse,
    /// The history. `None` omits the field, as for a worker that answers a query from its cache.
    pub history: Option<RawHistory>,
}

impl EncodeResponse for WorkflowTask {
    fn into_bytes(self) -> Bytes {
        let history = self.history.as_ref();
        let len = self.response.encoded_len() + history.map_or(0, |history| history.encoded_len(WORKFLOW_TASK_HISTORY));
        let mut buffer = BytesMut::with_capacity(len);
        self.response.encode(&mut buffer).expect("a buffer grows");
        if let Some(history) = history {
            history.encode(WORKFLOW_TASK_HISTORY, &mut buffer);
        }
        buffer.freeze()
    }
}

/// A page of history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HistoryPage {
    /// The events.
    pub history: RawHistory,
    /// Token of the next page; empty on the last page.
    pub next_page_token: Bytes,
    /// Whether the events come from the archive.
    pub archived: bool,
    /// The context in which the run's payloads are encoded.
    pub serialization_context: replicator::io::SerializationContext,
}

impl EncodeResponse for HistoryPage {
    fn into_bytes(self) -> Bytes {
        let rest = GetWorkflowExecutionHistoryResponse {
            next_page_token: self.next_page_token,
            archived: self.archived,
            propagated_nexus_serialization_context: self.serialization_context.map(|context| *context),
            ..Default::default()
        };
        let len = self.history.encoded_len(PAGE_HISTORY) + rest.encoded_len();
        let mut buffer = BytesMut::with_capacity(len);
        self.history.encode(PAGE_HISTORY, &mut buffer);
        rest.encode(&mut buffer).expect("a buffer grows");
        buffer.freeze()
    }
}

/// The response to a workflow task completion, with the next task if the worker takes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WorkflowTaskCompleted {
    /// The next task.
    pub next: Option<WorkflowTask>,
    /// The event to which the worker rewinds because its task was discarded; unset otherwise.
    pub reset_to: EventId,
    /// The activities that the worker executes eagerly.
    pub activities: Vec<PollActivityTaskQueueResponse>,
}

impl EncodeResponse for WorkflowTaskCompleted {
    fn into_bytes(self) -> Bytes {
        let mut buffer = BytesMut::new();
        put_task(COMPLETED_WORKFLOW_TASK, self.next, &mut buffer);
        let rest = RespondWorkflowTaskCompletedResponse {
            reset_history_event_id: self.reset_to.0,
            activity_tasks: self.activities,
            ..Default::default()
        };
        rest.encode(&mut buffer).expect("a buffer grows");
        buffer.freeze()
    }
}

/// The response to a workflow start, with the first workflow task in case of an eager start.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct StartResponse {
    /// All fields except the task.
    pub response: StartWorkflowExecutionResponse,
    /// The task.
    pub task: Option<WorkflowTask>,
}

impl EncodeResponse for StartResponse {
    fn into_bytes(self) -> Bytes {
        let mut buffer = BytesMut::new();
        self.response.encode(&mut buffer).expect("a buffer grows");
        put_task(EAGER_WORKFLOW_TASK, self.task, &mut buffer);
        buffer.freeze()
    }
}

fn put_task(field: u32, task: Option<WorkflowTask>, buffer: &mut BytesMut) {
    if let Some(task) = task {
        let task = task.into_bytes();
        encode_key(field, WireType::LengthDelimited, buffer);
        encode_varint(task.len() as u64, buffer);
        buffer.put(task);
    }
}

/// `StartWorkflowExecutionResponse.eager_workflow_task`.
const EAGER_WORKFLOW_TASK: u32 = 2;

/// `PollWorkflowTaskQueueResponse.history`.
const WORKFLOW_TASK_HISTORY: u32 = 8;

/// `GetWorkflowExecutionHistoryResponse.history`.
const PAGE_HISTORY: u32 = 1;

/// `RespondWorkflowTaskCompletedResponse.workflow_task`.
const COMPLETED_WORKFLOW_TASK: u32 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spliced_responses_decode_as_the_equivalent_messages() {
        let response = PollWorkflowTaskQueueResponse {
            task_token: Bytes::from_static(b"token"),
            started_event_id: 3,
            poller_group_id: "g".into(),
            ..Default::default()
        };
        let mut expected = PollWorkflowTaskQueueResponse { history: Some(history(1..=4)), ..response.clone() };
        let task = WorkflowTask { response: response.clone(), history: Some(raw()) };
        assert_eq!(PollWorkflowTaskQueueResponse::decode(task.clone().into_bytes()), Ok(expected.clone()));

        let plain = StartWorkflowExecutionResponse { run_id: "r".into(), started: true, ..Default::default() };
        let started = StartResponse { response: plain.clone(), task: Some(task.clone()) }.into_bytes();
        let whole = StartWorkflowExecutionResponse { eager_workflow_task: Some(expected.clone()), ..plain };
        assert_eq!(StartWorkflowExecutionResponse::decode(started), Ok(whole));

        let completed =
            WorkflowTaskCompleted { next: Some(task), reset_to: EventId(7), activities: Vec::new() }.into_bytes();
        let completed = RespondWorkflowTaskCompletedResponse::decode(completed).unwrap();
        assert_eq!((completed.workflow_task, completed.reset_history_event_id), (Some(expected.clone()), 7));

        expected.history = None;
        let query = WorkflowTask { response, history: None };
        assert_eq!(PollWorkflowTaskQueueResponse::decode(query.into_bytes()), Ok(expected));

        let nothing = WorkflowTaskCompleted::default().into_bytes();
        assert_eq!(RespondWorkflowTaskCompletedResponse::decode(nothing).unwrap().workflow_task, None);
    }

    #[test]
    fn an_empty_page_has_an_empty_history() {
        let page =
            HistoryPage { history: raw(), next_page_token: Bytes::from_static(b"next"), ..HistoryPage::default() };
        let page = GetWorkflowExecutionHistoryResponse::decode(page.into_bytes()).unwrap();
        assert_eq!((page.history, page.next_page_token), (Some(history(1..=4)), Bytes::from_static(b"next")));
        let empty = GetWorkflowExecutionHistoryResponse::decode(HistoryPage::default().into_bytes()).unwrap();
        assert_eq!((empty.history, empty.next_page_token), (Some(History::default()), Bytes::new()));
    }

    fn raw() -> RawHistory {
        let mut raw = RawHistory(vec![history(1..=2).encode_to_vec().into(), history(3..=3).encode_to_vec().into()]);
        raw.extend(&history(4..=4).events);
        raw.extend(&[]);
        raw
    }

    fn history(ids: std::ops::RangeInclusive<i64>) -> History {
        History { events: ids.map(|event_id| HistoryEvent { event_id, ..Default::default() }).collect() }
    }
}
