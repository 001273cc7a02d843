//! Outputs that wait for the write they depend on.
//!
//! A reply, a notification or a replication task may only become visible once the transaction that justifies it is
//! durable. The outbox enforces this in the core, rather than relying on the driver: an output that is pushed behind a
//! transaction is emitted after that transaction commits, and never if it does not.

use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use crate::{
    defects::{Defect, planted},
    io::TransactionId,
};

/// Queue of outputs, some of them held back.
#[derive(Debug)]
pub(super) struct Outbox<O> {
    ready: VecDeque<O>,
    /// The outputs behind each transaction. A key is present exactly while its transaction is in flight.
    held: BTreeMap<TransactionId, Vec<O>>,
}

impl<O> Default for Outbox<O> {
    fn default() -> Self {
        Self { ready: VecDeque::new(), held: BTreeMap::new() }
    }
}

impl<O> Outbox<O> {
    /// Emits `output` at the next poll.
    pub(super) fn push(&mut self, output: O) {
        self.ready.push_back(output);
    }

    /// Emits `commit` and records that `id` is in flight.
    pub(super) fn begin(&mut self, id: TransactionId, commit: O) {
        let before = self.held.insert(id, Vec::new());
        assert!(before.is_none(), "{id:?} began twice");
        self.ready.push_back(commit);
    }

    /// Emits `output` once `id` has committed.
    pub(super) fn push_after(&mut self, id: TransactionId, output: O) {
        if planted(Defect::OutputPrecedesDurableWrite) {
            return self.push(output);
        }
        self.held.get_mut(&id).expect("transaction in flight").push(output);
    }

    /// Takes some of the outputs behind `id`.
    pub(super) fn take_after(&mut self, id: TransactionId, is_taken: impl FnMut(&mut O) -> bool) -> Vec<O> {
        self.held.get_mut(&id).map(|held| held.extract_if(.., is_taken).collect()).unwrap_or_default()
    }

    /// Releases the outputs behind `id`, which is durable.
    pub(super) fn on_committed(&mut self, id: TransactionId) {
        let released = self.held.remove(&id).expect("transaction in flight");
        self.ready.extend(released);
    }

    /// Returns the outputs behind `id`, which did not commit. They must not be emitted as they are.
    pub(super) fn on_write_failed(&mut self, id: TransactionId) -> Vec<O> {
        self.held.remove(&id).expect("transaction in flight")
    }

    /// Next output for the driver, if any.
    pub(super) fn poll(&mut self) -> Option<O> {
        self.ready.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T1: TransactionId = TransactionId(1);
    const T2: TransactionId = TransactionId(2);

    #[test]
    fn a_reply_waits_for_its_own_transaction() {
        let mut outbox = Outbox::default();
        outbox.begin(T1, "commit 1");
        outbox.push_after(T1, "reply 1");
        outbox.begin(T2, "commit 2");
        outbox.push_after(T2, "reply 2");
        assert_eq!(drain(&mut outbox), ["commit 1", "commit 2"]);

        outbox.on_committed(T2);
        assert_eq!(drain(&mut outbox), ["reply 2"]);
        outbox.on_committed(T1);
        assert_eq!(drain(&mut outbox), ["reply 1"]);
    }

    #[test]
    fn a_rejected_transaction_releases_nothing() {
        let mut outbox = Outbox::default();
        outbox.begin(T1, "commit 1");
        outbox.push_after(T1, "reply 1");
        outbox.poll();
        assert_eq!(outbox.on_write_failed(T1), ["reply 1"]);
        assert_eq!(drain(&mut outbox), Vec::<&str>::new());
    }

    fn drain(outbox: &mut Outbox<&'static str>) -> Vec<&'static str> {
        core::iter::from_fn(|| outbox.poll()).collect()
    }
}
