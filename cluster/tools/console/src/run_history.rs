//! A run's input, its result and a page of its events. They are read with the user's own call of
//! `GetWorkflowExecutionHistory`, so a user sees a payload only if that call is allowed.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use proto::temporal::api::{
    common::v1::WorkflowExecution,
    enums::v1::HistoryEventFilterType,
    history::v1::HistoryEvent,
    workflowservice::v1::{GetWorkflowExecutionHistoryRequest, workflow_service_client::WorkflowServiceClient},
};
use reports::{divergence::MAX_REPORT_BYTES, writers::Writers};
use tonic::{Request, Status, metadata::MetadataValue};

use super::{
    channel::UserChannel,
    event_details::{Detail, details},
};

pub(super) struct RunHistory {
    pub(super) input: Option<String>,
    /// The payload or the failure of the closing event; `None` while the run is open.
    pub(super) result: Option<Vec<Detail>>,
    pub(super) events: Vec<Row>,
    pub(super) is_first_page: bool,
    /// The token for the next page; empty on the last.
    pub(super) after: String,
}

pub(super) struct Row {
    pub(super) id: i64,
    pub(super) cluster: String,
    pub(super) time: String,
    pub(super) kind: String,
    pub(super) details: Vec<Detail>,
}

/// Reads from this cluster's own copy of one run.
pub(super) struct Reader<'a> {
    pub(super) channel: &'a UserChannel,
    pub(super) namespace: &'a str,
    pub(super) execution: &'a WorkflowExecution,
}

impl Reader<'_> {
    pub(super) async fn read(&self, token: Bytes, is_closed: bool, writers: &Writers) -> Result<RunHistory, Status> {
        let is_first_page = token.is_empty();
        let (events, after) = self.page(HistoryEventFilterType::AllEvent, EVENTS_PER_PAGE, token).await?;
        let first = match is_first_page {
            true => events.first().cloned(),
            false => self.page(HistoryEventFilterType::AllEvent, 1, Bytes::new()).await?.0.into_iter().next(),
        };
        let last = match is_closed {
            true => self.page(HistoryEventFilterType::CloseEvent, 1, Bytes::new()).await?.0.pop(),
            false => None,
        };
        let mut of_start = first.iter().flat_map(|event| details(event, MAX_RESULT_CHARS));
        Ok(RunHistory {
            input: of_start.find(|detail| detail.name == "input").map(|detail| detail.text),
            result: last.map(|event| details(&event, MAX_RESULT_CHARS)),
            events: events.iter().map(|event| Row::of(event, writers)).collect(),
            is_first_page,
            after: BASE64_URL_SAFE_NO_PAD.encode(after),
        })
    }

    async fn page(
        &self,
        filter: HistoryEventFilterType,
        size: i32,
        token: Bytes,
    ) -> Result<(Vec<HistoryEvent>, Bytes), Status> {
        let mut request = Request::new(GetWorkflowExecutionHistoryRequest {
            namespace: self.namespace.into(),
            execution: Some(self.execution.clone()),
            maximum_page_size: size,
            next_page_token: token,
            history_event_filter_type: filter.into(),
            ..Default::default()
        });
        request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
        let mut client = WorkflowServiceClient::new(self.channel.clone()).max_decoding_message_size(MAX_REPORT_BYTES);
        let page = client.get_workflow_execution_history(request).await?.into_inner();
        Ok((page.history.unwrap_or_default().events, page.next_page_token))
    }
}

impl Row {
    fn of(event: &HistoryEvent, writers: &Writers) -> Self {
        let mut time = event.event_time.unwrap_or_default();
        time.nanos -= time.nanos % 1_000_000;
        Self {
            id: event.event_id,
            cluster: writers.name(event.version).to_string(),
            time: time.to_string(),
            kind: format!("{:?}", event.event_type()),
            details: details(event, MAX_DETAIL_CHARS),
        }
    }
}

const EVENTS_PER_PAGE: i32 = 100;
/// The characters that are shown of the run's input and result, and of a payload in the list of events.
const MAX_RESULT_CHARS: usize = 16_000;
const MAX_DETAIL_CHARS: usize = 1_000;
