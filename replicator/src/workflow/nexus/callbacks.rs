//! Completion callbacks of workflows and updates. A workflow's callbacks are carried from run to run, and become due
//! when the last run closes. An update's callbacks stay with its run (`update_callbacks.rs`).
//!
//! A delivery has no event, so peers learn which callbacks were delivered from a SyncActivity task.

use alloc::{boxed::Box, string::ToString, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::nexus::v1::{Callback, CallbackProgress, Outcome, UpdateTrigger},
    temporal::api::{common::v1 as common, enums::v1::CallbackState},
};

use crate::{
    io::ItemKind,
    time::Timestamp,
    workflow::state::{
        encoding::MalformedRun,
        event_context::EventContext,
        items::{DigestPolicy, ItemCollection},
        size,
        table::{Item, Table},
    },
};

/// The run's callbacks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Callbacks {
    /// Numbered from 0, in order of registration.
    pub table: Table<u32, Box<Callback>>,
}

pub(super) fn state(callback: &Callback) -> CallbackState {
    callback.progress.as_ref().map_or(CallbackState::Standby, CallbackProgress::state)
}

/// The update that the callback waits for; `None` for a callback of the workflow.
pub(super) fn update_of(callback: &Callback) -> Option<&str> {
    callback.update.as_ref().map(|update| update.update_id.as_str())
}

pub(super) fn is_finished(state: CallbackState) -> bool {
    matches!(state, CallbackState::Succeeded | CallbackState::Failed)
}

fn is_finished_internal(callback: &Callback) -> bool {
    let variant = callback.callback.as_ref().and_then(|callback| callback.variant.as_ref());
    matches!(variant, Some(common::callback::Variant::Nexus(to)) if to.url == crate::nexus::SYSTEM_URL)
        && callback.update.is_none()
        && is_finished(state(callback))
}

impl Callbacks {
    /// The callbacks that wait for the workflow to close.
    #[must_use]
    pub fn waiting(&self) -> Vec<common::Callback> {
        let waiting = self.table.iter().filter(|(_, callback)| state(callback) == CallbackState::Standby);
        let waiting = waiting.filter(|(_, callback)| callback.update.is_none());
        waiting.filter_map(|(_, callback)| callback.callback.clone()).collect()
    }

    /// The callbacks that are due for delivery.
    pub fn due(&self) -> impl Iterator<Item = (u32, &Callback)> {
        let due = self.table.iter().filter(|(_, callback)| state(callback) == CallbackState::Scheduled);
        due.map(|(number, callback)| (*number, &**callback))
    }

    /// Whether a due callback has failed only a few times. If so, the run is not removed.
    #[must_use]
    pub fn blocks_removal(&self) -> bool {
        let attempts = |callback: &Callback| Some(callback.progress.as_ref()?.attempts.as_ref()?.count);
        self.due().any(|(_, callback)| attempts(callback).unwrap_or(0) < MIN_ATTEMPTS_BEFORE_REMOVAL)
    }

    /// The numbers of the callbacks of an update, or of the workflow.
    pub(super) fn numbers(&self, update: Option<&str>) -> Vec<u32> {
        self.table.iter().filter(|(_, callback)| update_of(callback) == update).map(|(number, _)| *number).collect()
    }

    /// The outcome that a due callback delivers.
    pub(super) fn outcome(&self, due: &Callback) -> Option<&Outcome> {
        self.table.get(self.numbers(update_of(due)).first()?)?.outcome.as_ref()
    }

    /// Register an event's callbacks for an update or for the workflow. Duplicates are ignored.
    pub(in crate::workflow) fn register(
        &mut self,
        at: EventContext,
        request_id: &str,
        callbacks: &[common::Callback],
        update: Option<&UpdateTrigger>,
    ) {
        for callback in callbacks {
            if !self.has(update.map(|update| update.update_id.as_str()), callback) {
                let row = Callback {
                    callback: Some(callback.clone()),
                    registered: Some(at.time.into()),
                    request_id: request_id.into(),
                    update: update.cloned(),
                    ..Callback::default()
                };
                self.table.insert(self.table.len() as u32, Box::new(row));
            }
        }
    }

    /// Whether an update, or the workflow, has this callback.
    #[must_use]
    pub fn has(&self, update: Option<&str>, callback: &common::Callback) -> bool {
        self.table.iter().any(|(_, known)| update_of(known) == update && known.callback.as_ref() == Some(callback))
    }

    /// Schedule the callbacks of an update, or of the workflow, which has ended. Callbacks that were already due are
    /// unchanged.
    pub(in crate::workflow) fn schedule(&mut self, update: Option<&str>, end: Timestamp, outcome: Outcome) {
        let numbers = self.numbers(update);
        let waits = |number: &u32| self.table.get(number).is_some_and(|it| state(it) == CallbackState::Standby);
        let waiting: Vec<u32> = numbers.iter().copied().filter(waits).collect();
        for number in &waiting {
            let callback = self.table.get_mut(number).expect("it was listed");
            callback.progress.get_or_insert_default().set_state(CallbackState::Scheduled);
            callback.update.iter_mut().for_each(|update| update.end = Some(end.into()));
        }
        if !waiting.is_empty() {
            self.table.get_mut(&numbers[0]).expect("it was listed").outcome = Some(outcome);
        }
    }

    /// Whether a callback of the workflow to a caller in this deployment has finished.
    pub(in crate::workflow) fn has_finished_internal(&self) -> bool {
        self.table.iter().any(|(_, callback)| is_finished_internal(callback))
    }

    /// Schedule those callbacks again. A caller that has the outcome ignores it.
    pub(in crate::workflow) fn schedule_internal_again(&mut self, outcome: Outcome) {
        let numbers = self.numbers(None);
        for number in &numbers {
            if let Some(callback) = self.table.get_mut(number).filter(|callback| is_finished_internal(callback)) {
                callback.progress = Some(CallbackProgress { state: CallbackState::Scheduled.into(), attempts: None });
            }
        }
        if let Some(first) = numbers.first().and_then(|number| self.table.get_mut(number)) {
            first.outcome = Some(outcome);
        }
    }

    /// Record a callback's progress.
    pub(super) fn advance(&mut self, number: u32, progress: CallbackProgress) {
        let callback = self.table.get_mut(&number).expect("the caller has just found it in the table");
        callback.progress = Some(progress);
        let update = update_of(callback).map(ToString::to_string);
        if self.due().all(|(_, due)| update_of(due) != update.as_deref()) {
            let first = self.numbers(update.as_deref())[0];
            self.table.get_mut(&first).expect("it was listed").outcome = None;
        }
    }

    /// Apply a peer's callback progress. Returns whether that finished any callback.
    pub fn apply_peer_progress(&mut self, theirs: &[CallbackProgress]) -> bool {
        let ended =
            |number: u32| Some((number, theirs.get(number as usize).filter(|theirs| is_finished(theirs.state()))?));
        // A callback that is still waiting here may belong to an update that a worker rejected there, which no event
        // records.
        let open = self
            .table
            .iter()
            .filter(|(_, it)| state(it) == CallbackState::Scheduled || it.update.is_some() && !is_finished(state(it)));
        let ended: Vec<_> = open.filter_map(|(number, _)| ended(*number)).collect();
        for (number, progress) in &ended {
            self.advance(*number, (*progress).clone());
        }
        !ended.is_empty()
    }
}

impl ItemCollection for Callbacks {
    type Key = u32;
    type Item = Box<Callback>;

    const ITEM_KIND: ItemKind = ItemKind::Callback;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::Never;

    fn table(&self) -> &Table<u32, Box<Callback>> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<u32, Box<Callback>> {
        &mut self.table
    }

    fn encode_key(number: &u32) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn encode(callback: &Box<Callback>) -> Bytes {
        callback.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(u32, Box<Callback>), MalformedRun> {
        let number = u32::from_be_bytes(key.try_into().map_err(|_| MalformedRun("key of a callback"))?);
        Ok((number, Box::new(Callback::decode(value).map_err(|_| MalformedRun("callback"))?)))
    }
}

impl Item<u32> for Box<Callback> {
    fn digest(&self, _: &u32) -> u64 {
        0
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn estimated_size(&self, _: &u32) -> usize {
        size::PAYLOAD_OVERHEAD + size_of::<Callback>() + self.encoded_len()
    }
}

/// Number of delivery attempts that a callback gets before its run may be removed.
const MIN_ATTEMPTS_BEFORE_REMOVAL: i32 = 10;
