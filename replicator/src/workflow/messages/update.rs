//! Updates that are recorded in the run's history.
//!
//! An update from a caller has no event until the worker accepts it. Until then it is only in memory
//! (`updates_in_memory.rs`). An update reapplied from a losing branch or from the base run of a reset does have one: it
//! was accepted there, so it must not be lost.

use alloc::{boxed::Box, collections::BTreeMap, string::String};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::persistence::v1 as wire,
    temporal::api::{
        history::v1::{
            WorkflowExecutionUpdateAcceptedEventAttributes, WorkflowExecutionUpdateAdmittedEventAttributes,
            WorkflowExecutionUpdateCompletedEventAttributes,
        },
        update::v1::Request,
    },
};

use crate::{
    ids::EventId,
    io::{ItemKind, SerializationContext},
    time::Timestamp,
    workflow::{
        comparison::digest::Digest,
        state::{
            encoding::MalformedRun,
            event_context::{EventContext, Reason},
            items::{DigestPolicy, ItemCollection},
            table::{Item, NAME_INDEX_OVERHEAD, Table},
        },
    },
};

/// The run's updates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Updates {
    /// Updates by update id.
    pub table: Table<String, Update>,
    /// Ids of the updates that have not completed, by the event that admitted or accepted them.
    pub open: BTreeMap<EventId, String>,
}

/// An update.
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// The update's latest event.
    pub event: EventId,
    /// The update's stage.
    pub progress: Progress,
    /// That of the update's request.
    pub serialization_context: SerializationContext,
}

/// The stage of an update.
#[derive(Clone, Debug, PartialEq)]
pub enum Progress {
    /// The workflow has yet to accept or reject the update.
    Admitted {
        /// The update request.
        request: Box<Request>,
        /// Whether a worker has rejected it. A rejection has no event and is not replicated.
        is_rejected: bool,
    },
    /// The workflow is executing the update.
    Accepted,
    /// The update has an outcome, which is in its last event.
    Completed {
        /// First event of the batch that holds that event.
        batch: EventId,
    },
}

impl Update {
    /// Whether the update has an outcome.
    #[must_use]
    pub fn is_completed(&self) -> bool {
        matches!(self.progress, Progress::Completed { .. })
    }
}

impl Updates {
    pub(in crate::workflow) fn apply_admitted(
        &mut self,
        at: EventContext,
        attributes: &WorkflowExecutionUpdateAdmittedEventAttributes,
    ) -> Result<(), Reason> {
        let request = attributes.request.clone().ok_or("it has no request")?;
        let id = request.meta.clone().unwrap_or_default().update_id;
        if self.table.get(&id).is_some() {
            return Err("an update of this id is known");
        }
        let context = serialization_context(&request);
        self.put(id, at.event, Progress::Admitted { request: Box::new(request), is_rejected: false }, context);
        Ok(())
    }

    pub(in crate::workflow) fn apply_accepted(
        &mut self,
        at: EventContext,
        attributes: &WorkflowExecutionUpdateAcceptedEventAttributes,
    ) -> Result<(), Reason> {
        let id = &attributes.protocol_instance_id;
        if self.table.get(id).is_some_and(|update| !matches!(update.progress, Progress::Admitted { .. })) {
            return Err("the update was accepted before");
        }
        let context = attributes.accepted_request.as_ref().and_then(serialization_context);
        self.put(id.clone(), at.event, Progress::Accepted, context);
        Ok(())
    }

    pub(in crate::workflow) fn apply_completed(
        &mut self,
        at: EventContext,
        attributes: &WorkflowExecutionUpdateCompletedEventAttributes,
    ) -> Result<(), Reason> {
        let id = attributes.meta.as_ref().map_or("", |meta| &meta.update_id);
        if self.get(id).is_none_or(|update| update.progress != Progress::Accepted) {
            return Err("no such update is accepted");
        }
        self.put(id.into(), at.event, Progress::Completed { batch: at.batch }, None);
        Ok(())
    }

    /// Without a `serialization_context`, the update keeps that of its earlier event.
    fn put(&mut self, id: String, event: EventId, progress: Progress, mut serialization_context: SerializationContext) {
        if let Some(before) = self.table.get(&id) {
            serialization_context = serialization_context.or_else(|| before.serialization_context.clone());
            self.open.remove(&before.event);
        }
        if !matches!(progress, Progress::Completed { .. }) {
            self.open.insert(event, id.clone());
        }
        self.table.insert(id, Update { event, progress, serialization_context });
    }

    /// The update with this id, unless a worker rejected it: a rejected update frees its id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Update> {
        let is_rejected = |update: &Update| matches!(update.progress, Progress::Admitted { is_rejected: true, .. });
        self.table.get(&String::from(id)).filter(|update| !is_rejected(update))
    }

    /// Updates that the workflow has yet to accept or reject, in order of admission.
    pub fn admitted(&self) -> impl Iterator<Item = &Request> {
        self.open.values().filter_map(|id| match &self.get(id)?.progress {
            Progress::Admitted { request, .. } => Some(&**request),
            Progress::Accepted | Progress::Completed { .. } => None,
        })
    }

    /// Mark an admitted update as rejected by a worker.
    pub(in crate::workflow) fn reject(&mut self, id: &str) {
        if let Some(Update { progress: Progress::Admitted { is_rejected, .. }, .. }) = self.table.get_mut(&id.into()) {
            *is_rejected = true;
        }
    }
}

/// The serialization context of an update's request.
pub(in crate::workflow) fn serialization_context(request: &Request) -> SerializationContext {
    request.propagated_nexus_serialization_context.clone().map(Box::new)
}

impl ItemCollection for Updates {
    type Key = String;
    type Item = Update;

    const ITEM_KIND: ItemKind = ItemKind::Update;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::IfAny;

    fn table(&self) -> &Table<String, Update> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<String, Update> {
        &mut self.table
    }

    fn encode_key(id: &String) -> Bytes {
        id.clone().into_bytes().into()
    }

    fn encode(update: &Update) -> Bytes {
        let value = match &update.progress {
            Progress::Admitted { request, is_rejected } => wire::Update {
                stage: ADMITTED,
                request: Some(request.as_ref().clone()),
                is_rejected: *is_rejected,
                ..wire::Update::default()
            },
            Progress::Accepted => wire::Update { stage: ACCEPTED, ..wire::Update::default() },
            Progress::Completed { batch } => {
                wire::Update { stage: COMPLETED, batch: batch.0, ..wire::Update::default() }
            }
        };
        let serialization_context = update.serialization_context.as_deref().cloned();
        wire::Update { event: update.event.0, serialization_context, ..value }.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(String, Update), MalformedRun> {
        let malformed = MalformedRun("update");
        let id = String::from_utf8(key.to_vec()).map_err(|_| malformed)?;
        let value = wire::Update::decode(value).map_err(|_| malformed)?;
        let progress = match (value.stage, value.request) {
            (ADMITTED, Some(request)) => {
                Progress::Admitted { request: Box::new(request), is_rejected: value.is_rejected }
            }
            (ACCEPTED, None) => Progress::Accepted,
            (COMPLETED, None) => Progress::Completed { batch: EventId(value.batch) },
            _ => return Err(malformed),
        };
        Ok((
            id,
            Update {
                event: EventId(value.event),
                progress,
                serialization_context: value.serialization_context.map(Box::new),
            },
        ))
    }

    fn restore(&mut self, id: String, update: Update) {
        if !update.is_completed() {
            self.open.insert(update.event, id.clone());
        }
        self.table.restore(id, update);
    }
}

impl Item<String> for Update {
    fn digest(&self, id: &String) -> u64 {
        let stage = match self.progress {
            Progress::Admitted { .. } => ADMITTED,
            Progress::Accepted => ACCEPTED,
            Progress::Completed { .. } => COMPLETED,
        };
        Digest::new("update").text(id).number(stage.into()).event(self.event).finish()
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn estimated_size(&self, id: &String) -> usize {
        let request = match &self.progress {
            Progress::Admitted { request, .. } => 2 * request.encoded_len(),
            Progress::Accepted | Progress::Completed { .. } => 0,
        };
        2 * id.len() + NAME_INDEX_OVERHEAD + request
    }
}

// Stored: see `Update.stage`.
const ADMITTED: i32 = 1;
const ACCEPTED: i32 = 2;
const COMPLETED: i32 = 3;
