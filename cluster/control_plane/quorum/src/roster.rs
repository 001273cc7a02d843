//! How members become voters, and how a member with a new store replaces the old one.
//!
//! The old identity leaves before the new one votes. In the other order, the witness `w` would for a moment have two of the
//! four votes in `{a, b, w-old, w-new}`. If it failed again then, `a` and `b` would never have a majority again.

use crate::{
    command::Action,
    peer::{MemberId, Peer},
};

/// What the leader knows of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seat<'a> {
    pub(crate) peer: &'a Peer,
    pub(crate) is_voter: bool,
    pub(crate) presence: Presence,
}

/// Whether a member takes part.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Presence {
    /// It reports, and has the log.
    CaughtUp,
    /// It lags, or has only just joined.
    Unknown,
    /// It has not reported for a while.
    Silent,
}

/// The leader's next change of the membership, with its reason.
pub(crate) fn next_change(seats: &[Seat<'_>]) -> Option<(Action, &'static str)> {
    let voters = seats.iter().filter(|it| it.is_voter).count();
    // The only voter leaves once its successor votes.
    let is_only_voter = |seat: &Seat<'_>| seat.is_voter && voters == 1;
    if let Some(replaced) = seats.iter().find(|it| is_replaced(it, seats) && !is_only_voter(it)) {
        return Some((Action::Leave(replaced.peer.id), "its store was replaced"));
    }
    let is_ready = |it: &&Seat<'_>| !it.is_voter && it.presence == Presence::CaughtUp;
    let mut ready = Vec::from_iter(seats.iter().filter(is_ready).map(|it| it.peer));
    // Two voters survive no failure of either, and one survives that of every other member. So the only voter of a larger quorum
    // waits for two more. A cluster goes first, because a witness may have no lasting disk.
    if voters == 1 && 3 <= seats.len() && ready.len() < 2 {
        return None;
    }
    ready.sort_by_key(|peer| peer.versions.is_none());
    let learner: MemberId = ready.first()?.id;
    Some((Action::Promote(learner), "it has followed the log"))
}

/// Whether another identity of the same cluster or witness takes a member's place.
fn is_replaced(seat: &Seat<'_>, seats: &[Seat<'_>]) -> bool {
    let mut namesakes = seats.iter().filter(|it| it.peer.name == seat.peer.name && it.peer.id != seat.peer.id);
    let is_silent = seat.presence == Presence::Silent;
    namesakes.any(|other| {
        let is_newer = seat.peer.joined < other.peer.joined;
        // Without the second condition, a crash loop would add a learner with every start.
        other.presence == Presence::CaughtUp && (is_newer || is_silent) || is_newer && is_silent && !seat.is_voter
    })
}
