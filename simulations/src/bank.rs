//! A bank outside all clusters, for activities that move money. Like the services that real activities call, it is
//! idempotent: it deduplicates requests by run and step.

use std::collections::BTreeMap;

use replicator::ids::RunKey;

use crate::program::ActivityKind;

/// The booked transactions.
#[derive(Debug, Default)]
pub(crate) struct Bank {
    receipts: BTreeMap<(RunKey, String), u64>,
}

impl Bank {
    /// Books an activity's transaction, once per step of a run. Returns the receipt and whether it is new.
    pub(crate) fn book(&mut self, run: &RunKey, activity_id: &str) -> (u64, bool) {
        // An activity that is scheduled again for the same step differs only in the last part of its id.
        let step = activity_id.rsplit_once('.').map_or(activity_id, |(step, _)| step);
        let (next, key) = (self.receipts.len() as u64 + 1, (run.clone(), step.to_owned()));
        let receipt = *self.receipts.entry(key).or_insert(next);
        (receipt, receipt == next)
    }
}

/// Whether this kind of activity calls the bank.
pub(crate) fn is_booked(kind: ActivityKind) -> bool {
    matches!(kind, ActivityKind::Withdraw(_) | ActivityKind::Deposit(_))
}
