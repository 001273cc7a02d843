//! If the new active cluster was connected to the old one, a failover causes no conflict: no write ends up on a losing
//! branch.

use std::collections::BTreeSet;

use replicator::{
    ids::{EventId, NamespaceId, RunKey},
    io::Report,
    version::{FailoverVersion, VersionHistory},
};

use super::{Checker, Finding, Observation};
use crate::exemption::{Exemption, Exemptions, first_applicable};

/// Tracks where both sides of a failover may write.
#[derive(Default)]
pub(super) struct NoConflictWhenConnected {
    /// The failovers that were forced, each with the version of its new side.
    forced: BTreeSet<(NamespaceId, FailoverVersion)>,
    /// The namespaces in which conflicts have become possible although no failover is forced.
    interrupted: BTreeSet<NamespaceId>,
    /// The runs that a cluster has reported as damaged.
    damaged: BTreeSet<RunKey>,
}

impl NoConflictWhenConnected {
    /// Whether a failover was forced after the version of the losing branch, and not after that of the winning one.
    fn is_forced_between(&self, namespace: NamespaceId, lost: &VersionHistory, won: &VersionHistory) -> bool {
        // The losing branch may have gone on under later versions. It began to lose with its first event of its own.
        let fork = lost.lowest_common_ancestor(won).map_or(EventId::FIRST, |shared| shared.event_id.next());
        let first = [lost, won].into_iter().filter_map(|branch| branch.version_of(fork)).min();
        let is_between = |version| first.is_none_or(|first| first < version) && version <= won.last().version;
        self.forced.iter().any(|(of, version)| *of == namespace && is_between(*version))
    }
}

impl Checker for NoConflictWhenConnected {
    fn invariant(&self) -> &'static str {
        "a failover that waits for the active cluster causes no conflict"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Forced { namespace, version } => {
                self.forced.insert((*namespace, *version));
                Ok(())
            }
            Observation::ConflictsPossible { namespace } => {
                self.interrupted.insert(*namespace);
                Ok(())
            }
            Observation::Reported { report: Report::Damaged { run }, .. } => {
                self.damaged.insert(run.clone());
                Ok(())
            }
            Observation::Reported { report: Report::Conflict { run, won, lost }, .. } => {
                let exemption = first_applicable([
                    (self.is_forced_between(run.workflow.namespace, lost, won), Exemption::ConflictAfterForcedFailover),
                    (self.interrupted.contains(&run.workflow.namespace), Exemption::ConflictAfterInterruptedFailover),
                    (self.damaged.contains(run), Exemption::ConflictOfDamagedRun),
                ]);
                exemptions.hit(exemption.ok_or_else(|| Finding::of(run, format!("{lost} lost to {won}")))?);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
