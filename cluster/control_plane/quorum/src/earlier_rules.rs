//! What applying a stored log needs to know of the rules before [`Rules::NEWEST`].
//!
//! A quorum is founded with the newest rules, and a member proposes nothing under any others except the upgrade. But a stored
//! log may have entries from before its upgrade that some member has not applied yet, and all members must apply those alike.
//! So the state machine asks the questions below, and no other code does.
//!
//! | Rules | First release | What they add |
//! | --- | --- | --- |
//! | 0 | 0.2 | |
//! | 1 | 0.4 | In-sync sets, and the options of a policy that depend on them |
//! | 2 | 0.4 | Commands that concern only some workflow IDs. No earlier entry has such a command. |
//! | 3 | 0.5 | Each namespace's clusters, the old sides of moves, and which moves are temporary |
//!
//! Release 0.5 founded a quorum under rules 0, and upgraded it only when it had three voters.

use crate::{decisions::Decisions, peer::Rules, policy::Policy};

const IN_SYNC_SETS: Rules = Rules(1);
const PLANNED_CHANGES: Rules = Rules(3);

impl Decisions {
    /// Whether the log has in-sync sets. Without them, a failover may go anywhere unless the share has a synchronous replica.
    pub(crate) fn has_in_sync_sets(&self) -> bool {
        IN_SYNC_SETS <= self.rules
    }

    /// Whether the log records the old side and the purpose of a move.
    pub(crate) fn has_planned_changes(&self) -> bool {
        PLANNED_CHANGES <= self.rules
    }

    /// Whether the log knows all options of a policy.
    pub(crate) fn knows_options_of(&self, policy: &Policy) -> bool {
        let needs_in_sync_sets =
            policy.allows_data_loss || policy.replica_timeout.is_some() || policy.max_lag.is_some();
        self.has_in_sync_sets() || !needs_in_sync_sets
    }

    /// Switches to newer rules. A replica that was named under rules 0 may lack the writes of a third cluster, so it must
    /// enter again.
    pub(crate) fn upgrade(&mut self, rules: Rules) {
        if !self.has_in_sync_sets() {
            let mut namespaces = std::mem::take(&mut self.namespaces);
            for share in namespaces.values_mut().flat_map(|governed| governed.shares.values_mut()) {
                share.in_sync.extend(self.cluster(&share.cluster).map(|peer| peer.id));
                share.drop_replica();
                share.revision = self.index;
            }
            self.namespaces = namespaces;
        }
        self.rules = self.rules.max(rules);
    }
}
