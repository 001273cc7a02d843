//! Keeps a backlog in the source's queue, and out of the network's.
//!
//! Lanes are fair only among the tasks that have not been sent. On a narrow link, a burst that has been handed to the network
//! delays every later task by seconds. So while confirmations matter, the lanes that nobody waits for send only with a *permit*. The
//! shards of a host share a link, so the driver gives the permits out, as fast as the link delivers.

use alloc::collections::VecDeque;

/// What a stream needs from the driver.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Pacing {
    /// Call [`crate::shard::Shard::handle_permit`] when the link has room for so many bytes.
    Request(usize),
    /// The tasks of the stream's oldest permit have arrived.
    Delivered,
}

/// The permits of one stream, since it was opened.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    permit: Permit,
    /// For each permit that was used: how many tasks the stream had sent afterwards.
    used: VecDeque<u64>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Permit {
    #[default]
    None,
    Requested(usize),
    /// So many bytes are left.
    Granted(usize),
}

impl Pacer {
    pub(super) fn on_granted(&mut self) {
        if let Permit::Requested(bytes) = self.permit {
            self.permit = Permit::Granted(bytes);
        }
    }

    pub(super) fn may_send(&self) -> bool {
        matches!(self.permit, Permit::Granted(left) if 0 < left)
    }

    pub(super) fn spend(&mut self, bytes: usize) {
        if let Permit::Granted(left) = &mut self.permit {
            *left = left.saturating_sub(bytes);
        }
    }

    /// Ends a round of sending, which has used the permit up. `wanted`: the bytes that still wait for one.
    pub(super) fn end_round(&mut self, sent_tasks: u64, wanted: usize) -> Option<Pacing> {
        if let Permit::Granted(_) = self.permit {
            self.used.push_back(sent_tasks);
            self.permit = Permit::None;
        }
        (self.permit == Permit::None && 0 < wanted).then(|| {
            self.permit = Permit::Requested(wanted);
            Pacing::Request(wanted)
        })
    }

    /// Returns, one by one, the permits whose tasks are among those that the peer has finished.
    pub(super) fn take_delivered(&mut self, done_tasks: u64) -> Option<Pacing> {
        self.used.front().filter(|sent_tasks| **sent_tasks <= done_tasks)?;
        self.used.pop_front().map(|_| Pacing::Delivered)
    }
}
