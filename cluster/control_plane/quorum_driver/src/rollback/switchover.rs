//! Decides whether a database with a new primary still has everything that any member has seen of it.
//!
//! A checkpoint is written after the data that it covers, and a database replicates its writes in order. So the new primary has all
//! that a member has received, if each message carried a checkpoint, and the primary has each of those checkpoints.

use std::fmt;

use proto::meridian::{
    quorum::v1::TellCheckpointResponse,
    replication::v1::{Checkpoint, CheckpointRecord},
};

use super::record;

/// Why a switchover counts as a restore.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Doubt<'a> {
    /// Without a synchronous policy or without peers, no message carries a checkpoint.
    NoCheckpoints,
    /// This member has not answered, or not for all its hosts.
    Silent(&'a str),
    /// Another database answers at the address that this member has for the cluster.
    SecondCopy(&'a str),
    /// This member has seen a checkpoint that the database lacks.
    LostCheckpoint(&'a str),
    /// This member has received messages while the old primary took no checkpoints.
    LaterWrites(&'a str),
}

/// The first reason not to trust the new primary. `answers` has every contact.
pub(super) fn doubt<'a>(
    own: &CheckpointRecord,
    answers: &[(&'a str, Option<TellCheckpointResponse>)],
) -> Option<Doubt<'a>> {
    if !own.covers_messages || answers.is_empty() {
        return Some(Doubt::NoCheckpoints);
    }
    answers.iter().find_map(|(name, answer)| {
        let Some(answer) = answer.as_ref().filter(|it| it.is_from_all_hosts) else { return Some(Doubt::Silent(name)) };
        let mut seen = answer.seen.iter().filter(|it| it.incarnation == own.incarnation);
        if answer.unadmitted.as_ref().is_some_and(|it| it.is_taken) {
            Some(Doubt::SecondCopy(name))
        } else if record::first_lost(own, &answer.seen).is_some() {
            Some(Doubt::LostCheckpoint(name))
        } else {
            seen.any(|it| it.has_later_writes && !is_followed_in_its_epoch(own, it)).then_some(Doubt::LaterWrites(name))
        }
    })
}

/// Whether the store has taken further checkpoints before the next process started. Those were written to the old primary, and cover what
/// was sent meanwhile. The first of them may have been in flight already.
fn is_followed_in_its_epoch(own: &CheckpointRecord, seen: &Checkpoint) -> bool {
    record::contains(own, &Checkpoint { number: seen.number + 2, ..*seen })
}

impl fmt::Display for Doubt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCheckpoints => f.write_str("only a synchronous policy can prove that it lacks nothing"),
            Self::Silent(name) => write!(f, "{name} does not say what it has seen"),
            Self::SecondCopy(name) => write!(f, "{name} finds another database at this cluster's address"),
            Self::LostCheckpoint(name) => write!(f, "it lacks a checkpoint that {name} has seen"),
            Self::LaterWrites(name) => write!(f, "{name} has received writes that no checkpoint covers"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::meridian::quorum::v1::Unadmitted;

    use super::*;

    #[test]
    fn only_the_word_of_every_member_clears_a_new_primary() {
        let mut own = CheckpointRecord { covers_messages: true, ..CheckpointRecord::default() };
        record::begin_epoch(&mut own, 1, 7);
        own.number = 50;
        let last = record::newest(&own, 1);
        record::begin_epoch(&mut own, 1, 8);
        let saw = |number, has_later_writes| TellCheckpointResponse {
            seen: vec![Checkpoint { number, has_later_writes, ..last }],
            is_from_all_hosts: true,
            ..TellCheckpointResponse::default()
        };
        let taken = Some(Unadmitted { is_taken: true, ..Unadmitted::default() });
        for (answer, expected) in [
            (Some(saw(50, false)), None),
            (Some(saw(40, true)), None),
            (Some(saw(50, true)), Some(Doubt::LaterWrites("b"))),
            (Some(saw(51, false)), Some(Doubt::LostCheckpoint("b"))),
            (Some(TellCheckpointResponse { unadmitted: taken, ..saw(50, false) }), Some(Doubt::SecondCopy("b"))),
            (Some(TellCheckpointResponse { is_from_all_hosts: false, ..saw(50, false) }), Some(Doubt::Silent("b"))),
            (None, Some(Doubt::Silent("b"))),
        ] {
            assert_eq!(doubt(&own, &[("w", Some(saw(49, false))), ("b", answer)]), expected);
        }
        assert_eq!(doubt(&own, &[]), Some(Doubt::NoCheckpoints));
        own.covers_messages = false;
        assert_eq!(doubt(&own, &[("b", Some(saw(50, false)))]), Some(Doubt::NoCheckpoints));
    }
}
