//! The identity of a member in gossip.

use std::net::SocketAddr;

use crate::member::Member;

/// A member, and the number of changes that it has announced. Of two identities with the same address, the one that
/// started later wins; within one process incarnation, the latest generation wins.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Identity {
    pub(crate) member: Member,
    pub(crate) generation: u32,
}

impl Identity {
    /// The first identity of a process incarnation.
    pub(crate) fn first(member: Member) -> Self {
        Self { member, generation: 0 }
    }

    /// The next generation; `None` when the counter would overflow.
    pub(crate) fn next(&self, member: Member) -> Option<Self> {
        Some(Self { member, generation: self.generation.checked_add(1)? })
    }
}

impl foca::Identity for Identity {
    type Addr = SocketAddr;

    /// A member that was declared dead announces itself again.
    fn renew(&self) -> Option<Self> {
        self.next(self.member.clone())
    }

    fn addr(&self) -> SocketAddr {
        self.member.gossip
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        let order = |identity: &Self| (identity.member.started, identity.member.id, identity.generation);
        order(self) > order(other)
    }
}
