//! The members of a quorum, and the rules that they share.

use replicator_types::{ids::ClusterId, version::ClusterName};

/// Identifies a member within one store incarnation. Never 0.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct MemberId(pub u64);

/// Identifies a quorum. Of two that have members in common, the greater one prevails.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Group {
    /// 0 unless the quorum was rebuilt: the log index at which it began, which is above any of the old quorum.
    pub generation: u64,
    /// Random; 0 for a member that belongs to no quorum.
    pub id: u64,
}

/// A version of the rules by which the log is applied. Every member must apply it alike, so new rules begin with an
/// entry.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Rules(pub u32);

impl Rules {
    /// The rules under which this release decides.
    pub const NEWEST: Self = Self(3);

    /// Whether a member is refused that has finalized only these rules: it does not know the newest, or a rollback could take
    /// them from it.
    #[must_use]
    pub fn is_outdated(self) -> bool {
        self < Self::NEWEST
    }
}

/// A member of the group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Peer {
    /// The member's id.
    pub id: MemberId,
    /// The name of the member's cluster, or of the witness.
    pub name: ClusterName,
    /// The `host:port` at which other members reach it.
    pub address: String,
    /// How the member's cluster numbers failover versions; `None` for a witness.
    pub versions: Option<Versions>,
    /// The log index at which the member joined.
    pub joined: u64,
}

/// How a cluster numbers failover versions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Versions {
    /// The initial failover version.
    pub initial: ClusterId,
    /// The failover version increment.
    pub increment: i64,
}
