//! The end of the report: what may have been lost or repeated without being listed.

use proto::meridian::divergence::v1::{Caveat, CaveatKind};
use replicator::{namespace::Namespace, time::Timestamp};

use crate::report::ConflictReport;

impl ConflictReport {
    pub(super) async fn caveats(&self, namespace: &Namespace) -> Vec<Caveat> {
        let lacking = self.shards.lacking(namespace.id).await;
        let of_shards = lacking.status.map(|status| status.caveats).unwrap_or_default();
        let mut caveats = current(&of_shards, (self.now)() - namespace.retention);
        let general = [
            (CaveatKind::ShardsUnavailable, !lacking.unresponsive.is_empty()),
            (CaveatKind::UnrecordedWork, !namespace.failover_history.is_empty()),
        ];
        let general = general.into_iter().filter(|(_, holds)| *holds);
        caveats.extend(general.map(|(kind, _)| Caveat { kind: kind.into(), ..Caveat::default() }));
        caveats
    }
}

/// The caveats that still matter. Like a losing branch, one that has a time is reported for the retention period.
fn current(caveats: &[Caveat], since: Timestamp) -> Vec<Caveat> {
    let recent = || caveats.iter().filter(|it| it.time.is_none_or(|time| since <= Timestamp::from(time)));
    // A restored cluster always drops its backlog.
    let is_implied = |caveat: &Caveat| {
        caveat.kind() == CaveatKind::BacklogDropped
            && recent().any(|other| other.kind() == CaveatKind::Restored && other.cluster == caveat.cluster)
    };
    recent().filter(|caveat| !is_implied(caveat)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caveat(kind: CaveatKind, cluster: &str, time: Option<i64>) -> Caveat {
        Caveat { kind: kind.into(), cluster: cluster.into(), time: time.map(|time| Timestamp(time).into()) }
    }

    #[test]
    fn a_loss_is_reported_for_the_retention_period_and_once() {
        let all = [
            caveat(CaveatKind::NotCaughtUp, "a", None),
            caveat(CaveatKind::BacklogDropped, "a", Some(7)),
            caveat(CaveatKind::Restored, "b", Some(5)),
            caveat(CaveatKind::Restored, "a", Some(4)),
            caveat(CaveatKind::BacklogDropped, "b", Some(6)),
        ];
        assert_eq!(current(&all, Timestamp(5)), all[..3]);
    }
}
