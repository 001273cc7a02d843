//! The pending Nexus operations of a run.

use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::nexus::v1::{self as wire, Attempts, Cancellation, Start},
    temporal::api::{
        common::v1::Link,
        enums::v1::{NexusOperationCancellationState as CancellationState, TimeoutType},
        history::v1::{NexusOperationCancelRequestedEventAttributes, NexusOperationScheduledEventAttributes},
    },
};

use crate::{
    history::event::{self, Attributes, OperationEvent},
    ids::EventId,
    io::ItemKind,
    time::{Timestamp, duration},
    version::FailoverVersion,
    workflow::{
        comparison::digest::Digest,
        state::{
            encoding::{self, MalformedRun},
            event_context::{EventContext, Reason},
            items::{DigestPolicy, ItemCollection},
            size,
            table::{Item, Table},
        },
    },
};

/// The run's operations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Operations {
    /// Operations by scheduled event id.
    pub table: Table<EventId, Operation>,
}

/// A pending operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// Version of the scheduled event.
    pub version: FailoverVersion,
    /// Time of the scheduled event.
    pub scheduled_time: Timestamp,
    /// Attributes of the scheduled event. The input is dropped once the operation has started.
    pub scheduled: Arc<NexusOperationScheduledEventAttributes>,
    /// Attempts of the start request. Not replicated.
    pub attempts: Box<Attempts>,
    /// Set once the handler has started the operation.
    pub start: Option<Start>,
    /// Set once the workflow has requested cancellation.
    pub cancellation: Option<Box<Cancellation>>,
    /// Whether the start request is sent again, because the handler was lost. Not replicated.
    pub is_restarting: bool,
    /// The effect of buffered events. Not replicated.
    buffered: Buffered,
}

/// The effect of buffered events on an operation.
#[derive(Clone, Debug, Default, PartialEq)]
struct Buffered {
    token: Option<String>,
    is_cancel_resolved: bool,
    is_closed: bool,
}

impl Operation {
    /// The handler's token for the operation, if it has started.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.start.as_ref().map(|start| start.token.as_str()).or(self.buffered.token.as_deref())
    }

    /// The cancellation request, if the handler has not responded to it yet.
    pub(super) fn cancelling(&self) -> Option<&Cancellation> {
        let is_open = |cancellation: &&Cancellation| cancellation.state() == CancellationState::Scheduled;
        self.cancellation.as_deref().filter(is_open).filter(|_| !self.buffered.is_cancel_resolved)
    }

    /// The schedule-to-close deadline.
    pub(in crate::workflow) fn expiration(&self) -> Option<Timestamp> {
        after(self.scheduled_time, self.scheduled.schedule_to_close_timeout)
    }

    /// The operation's next timeout.
    pub(super) fn timeout(&self) -> Option<(Timestamp, TimeoutType)> {
        let stage_timeout = match self.start.as_ref().and_then(|start| start.time) {
            Some(started) => (after(started.into(), self.scheduled.start_to_close_timeout), TimeoutType::StartToClose),
            None if self.token().is_some() => (None, TimeoutType::StartToClose),
            None => {
                (after(self.scheduled_time, self.scheduled.schedule_to_start_timeout), TimeoutType::ScheduleToStart)
            }
        };
        let both = [(self.expiration(), TimeoutType::ScheduleToClose), stage_timeout];
        both.into_iter().filter_map(|(time, kind)| Some((time?, kind))).min_by_key(|(time, _)| *time)
    }
}

fn after(time: Timestamp, timeout: Option<prost_types::Duration>) -> Option<Timestamp> {
    Some(duration(timeout.as_ref())).filter(|timeout| !timeout.is_zero()).map(|timeout| time + timeout)
}

impl Operations {
    /// All operations except those whose closing event is buffered.
    pub fn open(&self) -> impl Iterator<Item = (EventId, &Operation)> {
        self.table
            .iter()
            .filter(|(_, operation)| !operation.buffered.is_closed)
            .map(|(event, operation)| (*event, operation))
    }

    /// The operation with this scheduled event, unless its closing event is buffered.
    #[must_use]
    pub fn get(&self, scheduled: EventId) -> Option<&Operation> {
        self.table.get(&scheduled).filter(|operation| !operation.buffered.is_closed)
    }

    /// Like `get`, but only if the request id matches. Another branch or run may have scheduled a different operation
    /// with the same event id.
    #[must_use]
    pub fn by_request_id(&self, scheduled: EventId, request_id: &str) -> Option<&Operation> {
        self.get(scheduled).filter(|operation| operation.scheduled.request_id == request_id)
    }

    pub(in crate::workflow) fn apply_scheduled(
        &mut self,
        at: EventContext,
        scheduled: &NexusOperationScheduledEventAttributes,
    ) {
        let operation = Operation {
            version: at.version,
            scheduled_time: at.time,
            scheduled: scheduled.clone().into(),
            attempts: Box::default(),
            start: None,
            cancellation: None,
            is_restarting: false,
            buffered: Buffered::default(),
        };
        self.table.insert(at.event, operation);
    }

    pub(in crate::workflow) fn apply_cancel_requested(
        &mut self,
        at: EventContext,
        requested: &NexusOperationCancelRequestedEventAttributes,
    ) -> Result<(), Reason> {
        let operation = self.table.get_mut(&EventId(requested.scheduled_event_id)).ok_or(NOT_PENDING)?;
        let (time, state) = (Some(at.time.into()), CancellationState::Scheduled.into());
        operation.cancellation = Some(Box::new(Cancellation { event_id: at.event.0, time, state, attempts: None }));
        Ok(())
    }

    pub(in crate::workflow) fn apply_event(
        &mut self,
        at: EventContext,
        attributes: &Attributes,
        links: &[Link],
    ) -> Result<(), Reason> {
        let (scheduled, _) = event::operation_event(attributes).ok_or("it is about no operation")?;
        let operation = self.table.get_mut(&scheduled).ok_or(NOT_PENDING)?;
        let mut resolve_cancel = |state| {
            operation
                .cancellation
                .as_mut()
                .map(|cancellation| cancellation.set_state(state))
                .ok_or("nobody asked to cancel it")
        };
        match attributes {
            Attributes::NexusOperationCancelRequestCompletedEventAttributes(_) => {
                resolve_cancel(CancellationState::Succeeded)?
            }
            Attributes::NexusOperationCancelRequestFailedEventAttributes(_) => {
                resolve_cancel(CancellationState::Failed)?
            }
            Attributes::NexusOperationStartedEventAttributes(started) => {
                let token = started.operation_token.clone();
                operation.start = Some(Start { time: Some(at.time.into()), token, links: links.into() });
                Arc::make_mut(&mut operation.scheduled).input = None;
            }
            _ => drop(self.table.remove(&scheduled)),
        }
        self.set_end_buffered(attributes, false);
        Ok(())
    }
}

const NOT_PENDING: Reason = "the operation is not pending";

impl ItemCollection for Operations {
    type Key = EventId;
    type Item = Operation;

    const ITEM_KIND: ItemKind = ItemKind::Operation;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::IfAny;

    fn table(&self) -> &Table<EventId, Operation> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<EventId, Operation> {
        &mut self.table
    }

    fn encode_key(scheduled: &EventId) -> Bytes {
        encoding::event_key(*scheduled)
    }

    fn encode(operation: &Operation) -> Bytes {
        let row = wire::Operation {
            version: operation.version.0,
            scheduled_time: Some(operation.scheduled_time.into()),
            scheduled: Some(operation.scheduled.as_ref().clone()),
            attempts: Some(operation.attempts.as_ref().clone()),
            start: operation.start.clone(),
            cancellation: operation.cancellation.as_deref().cloned(),
            is_restarting: operation.is_restarting,
        };
        row.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(EventId, Operation), MalformedRun> {
        let row = wire::Operation::decode(value).map_err(|_| MalformedRun("operation"))?;
        let operation = Operation {
            version: FailoverVersion(row.version),
            scheduled_time: row.scheduled_time.ok_or(MalformedRun("operation.scheduled_time"))?.into(),
            scheduled: row.scheduled.ok_or(MalformedRun("operation.scheduled"))?.into(),
            attempts: row.attempts.unwrap_or_default().into(),
            start: row.start,
            cancellation: row.cancellation.map(Box::new),
            is_restarting: row.is_restarting,
            buffered: Buffered::default(),
        };
        Ok((encoding::event_from_key(key)?, operation))
    }

    fn set_end_buffered(&mut self, event: &Attributes, is_buffered: bool) {
        let Some((scheduled, kind)) = event::operation_event(event) else { return };
        let Some(Operation { buffered, .. }) = self.table.get_mut(&scheduled) else { return };
        match event {
            Attributes::NexusOperationStartedEventAttributes(started) => {
                buffered.token = is_buffered.then(|| started.operation_token.clone())
            }
            _ if kind == OperationEvent::CancelResolved => buffered.is_cancel_resolved = is_buffered,
            _ => buffered.is_closed = is_buffered,
        }
    }

    /// Each operation can add a started event, a cancel response and a closing event.
    fn max_future_events(&self) -> usize {
        3 * self.table.len()
    }

    fn on_run_closed(&mut self) {
        for scheduled in self.table.keys().copied().collect::<Vec<_>>() {
            self.table.remove(&scheduled);
        }
    }
}

impl Item<EventId> for Operation {
    fn digest(&self, key: &EventId) -> u64 {
        let digest = Digest::new("operation").event(*key).number(self.version.0).text(&self.scheduled.request_id);
        let digest = digest.optional(self.start.as_ref(), |digest, start| digest.text(&start.token));
        digest
            .optional(self.cancellation.as_ref(), |digest, cancellation| digest.number(cancellation.state.into()))
            .finish()
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.timeout().filter(|_| !self.buffered.is_closed).map(|(time, _)| time)
    }

    fn estimated_size(&self, _: &EventId) -> usize {
        let start = self.start.as_ref().map_or(0, Message::encoded_len);
        size::PAYLOAD_OVERHEAD
            + size_of::<wire::Operation>()
            + self.scheduled.encoded_len()
            + self.attempts.encoded_len()
            + start
    }
}
