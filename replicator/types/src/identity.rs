//! Decides whether a database is the one that somebody knows, an older copy of it, or another one.
//!
//! Streams, the quorum, `status` and the store itself each see a part of the evidence. They all ask [`Evidence::verdict`], so
//! that none of them trusts a database which another one refuses.

/// How an operator makes a database at a new address the one that has its cluster's name, as a clause.
pub const ADMISSION: &str = "send `temporal operator cluster upsert --frontend-address NEW_ADDRESS --enable-connection \
                             --enable-replication` to each peer";

/// What a database is, compared with the one that was known under the same cluster name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Database {
    /// No evidence says that it lacks a write.
    Same,
    /// A backup, snapshot or replica of the known database. It may lack writes, so it recovers them from its peers, and the quorum
    /// takes it for a new member.
    Copy,
    /// It does not descend from the known database. Peers and the quorum refuse it until an operator has replaced the cluster.
    Another,
    /// The evidence does not say. Nothing that cannot be undone may rest on this.
    Unknown,
}

/// One property of a database, compared with what was known.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Comparison {
    /// It is as it was.
    Agrees,
    /// It has changed.
    Differs,
    /// One side does not have the property.
    #[default]
    Unavailable,
}

impl Comparison {
    /// Compares two values.
    pub fn of<T: PartialEq + ?Sized>(known: &T, found: &T) -> Self {
        Self::agrees_if(known == found)
    }

    /// The result of a comparison that the caller has made.
    #[must_use]
    pub fn agrees_if(is_unchanged: bool) -> Self {
        if is_unchanged { Self::Agrees } else { Self::Differs }
    }
}

/// What can be compared of two databases.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// The cluster ID, which a database gets at its first start. Every copy has it too.
    pub cluster_id: Comparison,
    /// The incarnation, which is new in a new database, and in a copy that knows that it is one.
    pub incarnation: Comparison,
    /// The database server's fingerprint, which most ways of copying a database change.
    pub fingerprint: Comparison,
    /// Whether the database has the checkpoints that others have seen of it.
    pub checkpoints: Comparison,
}

impl Evidence {
    /// The evidence of two cluster IDs alone. An empty ID is not known.
    #[must_use]
    pub fn of_cluster_ids(known: &str, found: &str) -> Self {
        let is_known = !known.is_empty() && !found.is_empty();
        Self {
            cluster_id: if is_known { Comparison::of(known, found) } else { Comparison::Unavailable },
            ..Self::default()
        }
    }

    /// The evidence with which a process begins to judge its own database, from which it has read its cluster ID.
    #[must_use]
    pub fn of_own_database() -> Self {
        Self { cluster_id: Comparison::Agrees, ..Self::default() }
    }

    /// The verdict. Checkpoints that agree do not outweigh a changed fingerprint: without a synchronous policy they are taken once a
    /// second, so a copy can have all of them and lack a write. A server that has every member's word for its checkpoints does not
    /// count the fingerprint as evidence.
    #[must_use]
    pub fn verdict(self) -> Database {
        let is_copy = [self.incarnation, self.fingerprint, self.checkpoints].contains(&Comparison::Differs);
        match self.cluster_id {
            Comparison::Differs => Database::Another,
            Comparison::Unavailable => Database::Unknown,
            Comparison::Agrees if is_copy => Database::Copy,
            Comparison::Agrees => Database::Same,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Comparison::{Agrees, Differs, Unavailable},
        *,
    };

    #[test]
    fn each_event_in_the_life_of_a_database_has_its_verdict() {
        let table = [
            ("a restart", [Agrees, Agrees, Agrees, Agrees], Database::Same),
            ("a peer that states only its cluster ID", [Agrees, Unavailable, Unavailable, Unavailable], Database::Same),
            ("a dump in a new database", [Agrees, Agrees, Differs, Unavailable], Database::Copy),
            ("a promoted replica with every checkpoint", [Agrees, Agrees, Differs, Agrees], Database::Copy),
            ("a disk snapshot", [Agrees, Agrees, Agrees, Differs], Database::Copy),
            ("a restore, as others see it", [Agrees, Differs, Unavailable, Unavailable], Database::Copy),
            ("a start without the volume", [Differs, Differs, Unavailable, Unavailable], Database::Another),
            (
                "a new database with the legacy incarnation",
                [Differs, Agrees, Unavailable, Unavailable],
                Database::Another,
            ),
            (
                "a new member that states no cluster ID",
                [Unavailable, Differs, Unavailable, Unavailable],
                Database::Unknown,
            ),
        ];
        for (event, [cluster_id, incarnation, fingerprint, checkpoints], expected) in table {
            assert_eq!(Evidence { cluster_id, incarnation, fingerprint, checkpoints }.verdict(), expected, "{event}");
        }
    }

    #[test]
    fn an_empty_cluster_id_is_no_evidence() {
        let verdicts =
            [("x", "x"), ("x", "y"), ("", "x"), ("", "")].map(|(a, b)| Evidence::of_cluster_ids(a, b).verdict());
        assert_eq!(verdicts, [Database::Same, Database::Another, Database::Unknown, Database::Unknown]);
    }
}
