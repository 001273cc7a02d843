//! A snapshot of a run before a completion that may be rejected halfway.
//!
//! A run keeps all its signals and updates, so copying them for each completion would be quadratic. They are left out:
//! while a completion can still be rejected, it changes no signal, and only the updates that its messages name.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::mem::{swap, take};

use proto::temporal::api::protocol::v1::Message;

use crate::workflow::{messages::update::Update, transaction::draft::Run};

pub(super) struct Savepoint {
    run: Box<Run>,
    updates: Vec<(String, Option<Update>)>,
}

impl Savepoint {
    pub(super) fn capture(run: &mut Run, messages: &[Message]) -> Self {
        let (signals, all) = (take(&mut run.state.signals.requests), take(&mut run.state.updates.table));
        let named = messages.iter().map(|message| &message.protocol_instance_id);
        let savepoint =
            Self { run: Box::new(run.clone()), updates: named.map(|id| (id.clone(), all.get(id).cloned())).collect() };
        (run.state.signals.requests, run.state.updates.table) = (signals, all);
        savepoint
    }

    pub(super) fn restore(mut self, run: &mut Run) {
        swap(run, &mut self.run);
        run.state.signals.requests = self.run.state.signals.requests;
        run.state.updates.table = self.run.state.updates.table;
        for (id, update) in self.updates {
            match update {
                Some(update) => run.state.updates.table.insert(id, update),
                None => run.state.updates.table.remove(&id),
            };
        }
    }
}
