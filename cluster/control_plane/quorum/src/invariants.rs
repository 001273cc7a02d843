//! What holds of the replicated state after every entry.
//!
//! Builds with assertions check it, so every test, model and search does. A release does not: all members apply the same entry, and
//! would stop together.

use replicator_types::{placement::IdSet, version::ClusterName};

use crate::{
    decisions::Decisions,
    governed::{Governed, Ownership, Share},
};

/// A broken invariant of a share.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Violation {
    /// The shares divide the workflow IDs exactly as the placement does.
    SharesDifferFromPlacement,
    /// A revision is the index of an entry that has been applied.
    RevisionIsAhead,
    /// The unconfirmed, the lost and the arriving IDs are among those of the share.
    MarksOtherIds,
    /// Only a share that needs a lease is held or vacant.
    OwnedWithoutLease,
    /// A cluster is not its own replica.
    OwnReplica,
    /// IDs are unconfirmed only by a replica.
    UnconfirmedWithoutReplica,
    /// The in-sync set has a member of the replica.
    ReplicaIsNotInSync,
    /// Each member of the in-sync set, and each old side, belongs to the quorum.
    CountsOnFormerMember,
}

impl Decisions {
    /// Checks all shares. The error names the first namespace that breaks an invariant.
    pub(crate) fn validate(&self) -> Result<(), (&str, Violation)> {
        self.namespaces.values().try_for_each(|it| self.validate_namespace(it).map_err(|broken| (&*it.name, broken)))
    }

    fn validate_namespace(&self, governed: &Governed) -> Result<(), Violation> {
        let is_as_placed = |(cluster, share): (&ClusterName, &Share)| {
            share.cluster == *cluster && !share.ids.is_empty() && share.ids == governed.placement.share_of(cluster)
        };
        let has_all_shares = governed.placement.values().all(|it| governed.shares.contains_key(&it.cluster));
        require(has_all_shares && governed.shares.iter().all(is_as_placed), Violation::SharesDifferFromPlacement)?;
        require(governed.governed_from <= self.index, Violation::RevisionIsAhead)?;
        governed.shares.values().try_for_each(|share| self.validate_share(governed, share))
    }

    fn validate_share(&self, governed: &Governed, share: &Share) -> Result<(), Violation> {
        require(share.revision <= self.index, Violation::RevisionIsAhead)?;
        let mut marked = [&share.unconfirmed, &share.lost].into_iter().chain(share.old_sides.values());
        require(marked.all(|ids| ids.is_empty() || share.ids.includes(ids)), Violation::MarksOtherIds)?;
        require(self.is_leased(governed) || share.ownership == Ownership::Unleased, Violation::OwnedWithoutLease)?;
        let mut counted_on = share.in_sync.iter().chain(share.old_sides.keys());
        require(counted_on.all(|member| self.members.contains_key(member)), Violation::CountsOnFormerMember)?;
        let Some(replica) = &share.sync_replica else {
            return require(share.unconfirmed == IdSet::NONE, Violation::UnconfirmedWithoutReplica);
        };
        require(*replica != share.cluster, Violation::OwnReplica)?;
        let is_in_set = share.in_sync.iter().any(|member| self.is_of(replica, *member));
        require(is_in_set || !self.has_in_sync_sets(), Violation::ReplicaIsNotInSync)
    }
}

fn require(holds: bool, otherwise: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[cfg(test)]
mod tests {
    use replicator_types::{ids::NamespaceId, placement::Placement, time::Timestamp, version::FailoverVersion};

    use super::*;
    use crate::{
        peer::{MemberId, Peer, Rules},
        policy::Policy,
    };

    /// The verdict about a namespace that is active in `a`, after a change of its share. Cluster `b` is member 2.
    fn verdict_after(change: fn(&mut Share)) -> Result<(), Violation> {
        let placement = Placement::whole("a".into(), FailoverVersion(1));
        let mut governed = Governed::new("shop".into(), Policy::default(), placement, 5, Timestamp::ZERO);
        governed.shares.values_mut().for_each(change);
        let b = Peer { id: MemberId(2), name: "b".into(), address: String::new(), versions: None, joined: 0 };
        let (members, namespaces) = ([(b.id, b)].into(), [(NamespaceId::from_bytes([1; 16]), governed)].into());
        let decisions = Decisions { index: 5, rules: Rules::NEWEST, members, namespaces, ..Decisions::default() };
        decisions.validate().map_err(|(_, violation)| violation)
    }

    #[test]
    fn each_invariant_can_be_broken() {
        use Violation::*;
        assert_eq!(
            verdict_after(|it| (it.sync_replica, it.in_sync) = (Some("b".into()), [MemberId(2)].into())),
            Ok(())
        );
        assert_eq!(verdict_after(|it| it.ids = IdSet::select("", 50)), Err(SharesDifferFromPlacement));
        assert_eq!(verdict_after(|it| it.revision = 6), Err(RevisionIsAhead));
        assert_eq!(verdict_after(|it| it.ownership = Ownership::Vacant), Err(OwnedWithoutLease));
        assert_eq!(verdict_after(|it| it.sync_replica = Some("a".into())), Err(OwnReplica));
        assert_eq!(verdict_after(|it| it.unconfirmed = IdSet::ALL), Err(UnconfirmedWithoutReplica));
        assert_eq!(verdict_after(|it| it.sync_replica = Some("b".into())), Err(ReplicaIsNotInSync));
        assert_eq!(verdict_after(|it| it.in_sync = [MemberId(3)].into()), Err(CountsOnFormerMember));
    }
}
