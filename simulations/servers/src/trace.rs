//! What `--trace` adds to the event log: the servers' own log, and each commit of the traced workflows. It changes no world.

use std::fmt::{self, Write as _};

use replicator::{
    ids::RunKey,
    io::{RunChange, Transaction},
    workflow::MutableState,
};
use simulations::store::Store;
use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

use crate::ledger::Ledger;

tokio::task_local! {
    /// The name of the process that runs the current task.
    pub(crate) static PROCESS: String;
}

/// Writes the log of all servers to a ledger. It ignores spans, and needs no hash table, which would shift the keys of later ones.
pub(crate) struct ServerLog(pub(crate) Ledger);

impl Subscriber for ServerLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = format!("{} logs", PROCESS.try_with(String::clone).unwrap_or_default());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| _ = write!(line, " {field}={value:?}"));
        self.0.note(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// A line for each run that a committed transaction has written, if its workflow ID contains the text.
pub(crate) fn commits(traced: &str, cluster: usize, transaction: &Transaction, store: &Store) -> Vec<String> {
    let writes = transaction.runs.iter().filter(|write| write.run.workflow.workflow.as_str().contains(traced));
    let line = |run: &RunKey, change: &RunChange| {
        let subject = format!("cluster {cluster} commits {} {}", run.workflow.workflow, run.run);
        let state = store.run(run).and_then(|stored| MutableState::decode(stored).ok());
        let (RunChange::Put { .. }, Some(state)) = (change, state) else { return format!("{subject}: deleted") };
        let is_of_run = |branch| state.histories.all().iter().any(|history| history.branch.id == branch);
        let batches = transaction.history.iter().filter(|batch| is_of_run(batch.branch));
        let events = batches.flat_map(|batch| store.written(batch).to_vec());
        let events = Vec::from_iter(events.map(|it| format!("{} {:?}@{}", it.event_id, it.event_type(), it.version)));
        let tasks = transaction.tasks.iter().filter(|task| task.run == *run);
        let tasks = Vec::from_iter(tasks.map(|task| &task.kind));
        format!("{subject}: [{}], tasks {tasks:?}, {state:?}", events.join(", "))
    };
    writes.map(|write| line(&write.run, &write.change)).collect()
}
