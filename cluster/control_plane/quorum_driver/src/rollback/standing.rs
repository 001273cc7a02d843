//! The rules by which a member tells the store that has a name from a copy of that store.
//!
//! A copy has the same cluster ID and the same credentials. But the process on the copy has begun an epoch of its own, and a member
//! learns new epochs only from the address that it has registered for the name.

use proto::meridian::replication::v1::Checkpoint;

/// What a caller's store is, compared with the checkpoints that were seen at the registered address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Standing {
    /// The address has shown the caller's epoch.
    Admitted,
    /// There is nothing to compare with: the caller is a new member, or has another database. Other checks judge such a caller.
    Unknown,
    /// A process has started, on the store or on a snapshot of the store.
    NewEpoch,
    /// The store was restored, at the address or elsewhere.
    NewIncarnation,
    /// The address has shown another incarnation after the caller's.
    Superseded,
}

/// What a caller wants.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Call {
    /// To learn what the members know of the caller.
    Question,
    /// To deliver packets of the quorum.
    Packets,
    /// Anything else, such as a stream or a forwarded write.
    Other,
}

impl Call {
    pub(super) fn of(path: &str) -> Self {
        match path.strip_prefix("/meridian.quorum.v1.MemberService/") {
            Some("Greet" | "TellCheckpoint") => Self::Question,
            Some("Tell") => Self::Packets,
            _ => Self::Other,
        }
    }
}

impl Standing {
    pub(super) fn of(caller: &Checkpoint, seen: &[Checkpoint]) -> Self {
        let of_store = || seen.iter().filter(|it| it.store == caller.store);
        let of_incarnation = || of_store().filter(|it| it.incarnation == caller.incarnation);
        let Some(latest) = of_store().next_back() else { return Self::Unknown };
        if of_incarnation().next().is_none() {
            Self::NewIncarnation
        } else if latest.incarnation != caller.incarnation {
            Self::Superseded
        } else if of_incarnation().any(|it| it.epoch == caller.epoch) {
            Self::Admitted
        } else {
            Self::NewEpoch
        }
    }

    pub(super) fn allows(self, call: Call) -> bool {
        match self {
            Self::Admitted | Self::Unknown => true,
            // A restored store sends packets only once the quorum has admitted it. A member that has missed that decision learns the
            // new address from those packets.
            Self::NewIncarnation => call != Call::Other,
            Self::NewEpoch | Self::Superseded => call == Call::Question,
        }
    }
}

/// Whether a starting process makes a call before it answers at its address, to learn where namespaces are active. Without the answer
/// it would dispatch tasks that another cluster has completed.
pub(super) fn is_needed_to_start(path: &str) -> bool {
    let method = path.strip_prefix("/temporal.server.api.adminservice.v1.AdminService/");
    matches!(method, Some("DescribeCluster" | "GetNamespaceReplicationMessages"))
}

/// Whether the answer from the registered address proves that the caller is not there. Silence proves nothing. Nor does another epoch
/// of the same incarnation, which another process of the caller's cluster may just have begun.
pub(super) fn is_taken(caller: &Checkpoint, answer: Option<Checkpoint>) -> bool {
    answer.is_some_and(|it| (it.store, it.incarnation) != (caller.store, caller.incarnation))
}

/// The value of the header in which every call to another member names its caller. The value rarely changes, so that HTTP/2 sends it as
/// an index: the checkpoint is not the newest, but the one that covers the quorum's log. Its number is 0 if the epoch has not written
/// to that log.
pub(super) fn to_header(name: &str, checkpoint: &Checkpoint) -> String {
    let Checkpoint { store, incarnation, epoch, number, .. } = checkpoint;
    format!("{store:x}.{incarnation:x}.{epoch:x}.{number:x}.{name}")
}

pub(super) fn from_header(value: &str) -> Option<(&str, Checkpoint)> {
    let mut parts = value.splitn(5, '.');
    let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
    let checkpoint =
        Checkpoint { store: next()?, incarnation: next()?, epoch: next()?, number: next()?, has_later_writes: false };
    Some((parts.next()?, checkpoint))
}

pub(super) const HEADER: &str = "meridian-store";

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint((store, incarnation, epoch): (u64, u64, u64)) -> Checkpoint {
        Checkpoint { store, incarnation, epoch, ..Checkpoint::default() }
    }

    #[test]
    fn only_the_store_that_has_answered_at_the_address_is_admitted() {
        let seen = [(1, 1, 10), (1, 2, 20), (1, 2, 21), (7, 3, 30)].map(checkpoint);
        // The last column: whether the caller may ask, send packets, and open a stream.
        let table = [
            ("the store at the address", (1, 2, 21), Standing::Admitted, [true, true, true]),
            ("a process that has missed a start", (1, 2, 20), Standing::Admitted, [true, true, true]),
            ("a restart, or a snapshot on a spare machine", (1, 2, 22), Standing::NewEpoch, [true, false, false]),
            ("a restore, or a backup on a spare machine", (1, 3, 30), Standing::NewIncarnation, [true, true, false]),
            ("the old machine, still running", (1, 1, 10), Standing::Superseded, [true, false, false]),
            ("the old machine, booted again", (1, 1, 11), Standing::Superseded, [true, false, false]),
            ("a new member", (9, 1, 10), Standing::Unknown, [true, true, true]),
        ];
        let service = "/meridian.quorum.v1.MemberService";
        let paths = [format!("{service}/TellCheckpoint"), format!("{service}/Tell"), "/Admin/Stream".to_owned()];
        for (case, caller, expected, allowed) in table {
            let standing = Standing::of(&checkpoint(caller), &seen);
            assert_eq!(standing, expected, "{case}");
            assert_eq!(paths.each_ref().map(|path| standing.allows(Call::of(path))), allowed, "{case}");
        }
    }

    #[test]
    fn only_another_store_at_the_address_proves_that_the_caller_is_a_copy() {
        let answers = [None, Some((1, 2, 21)), Some((1, 1, 10)), Some((9, 2, 20))];
        let verdicts = answers.map(|answer| is_taken(&checkpoint((1, 2, 20)), answer.map(checkpoint)));
        assert_eq!(verdicts, [false, false, true, true]);
    }

    #[test]
    fn the_header_round_trips() {
        let caller = checkpoint((u64::MAX, 2, 20));
        assert_eq!(from_header(&to_header("eu.west", &caller)), Some(("eu.west", caller)));
        assert_eq!(["", "1.2.3", "1.x.3.a"].map(from_header), [None; 3]);
    }
}
