//! The database rows through which hosts discover each other.
//!
//! A host writes its row at startup and periodically afterwards, and contacts the hosts whose rows it finds. A row does
//! not prove that its host is alive: only gossip determines that. A stale row costs only an unanswered announcement, so
//! clock skew between hosts is tolerated.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use environment::Clock;
use prost::Message as _;
use proto::meridian::membership::v1 as wire;
use replicator_types::time::Timestamp;
use store::{MemberRecord, Unavailable};
use tokio::{
    sync::{Mutex, mpsc},
    time::sleep,
};
use tracing::warn;

use crate::{
    member::Member,
    ports::MemberRows,
    wire::{member_from_wire, member_to_wire},
};

/// One host's access to the rows. Clones share all state.
#[derive(Clone)]
pub(crate) struct Registry {
    pub(crate) rows: Arc<dyn MemberRows>,
    pub(crate) clock: Clock,
    pub(crate) me: Member,
    /// How often this host writes its row.
    pub(crate) heartbeat: Duration,
    /// Whether this host has left, and no longer writes its row.
    pub(crate) is_gone: Arc<Mutex<bool>>,
}

/// A host that wrote a row.
#[derive(Clone, Debug)]
pub(crate) struct Registered {
    pub(crate) member: Member,
    pub(crate) heartbeat: Timestamp,
}

impl Registry {
    /// Makes this host's start later than its predecessor's at the same address, whose clock may have been ahead. Gossip would otherwise
    /// take this host for the older of the two, and declare it dead again and again.
    pub(crate) async fn follow_predecessor(&mut self) -> Result<(), Unavailable> {
        let rows = self.rows.members().await?;
        let members = rows.iter().filter_map(member_in);
        let starts = members.filter(|it| it.gossip == self.me.gossip).map(|it| it.started + Duration::from_nanos(1));
        self.me.started = starts.fold(self.me.started, Timestamp::max);
        Ok(())
    }

    /// Writes this host's row, and reads those of the others. Expired rows are deleted.
    pub(crate) async fn beat(&self) -> Result<Vec<Registered>, Unavailable> {
        let is_gone = self.is_gone.lock().await;
        if *is_gone {
            return Ok(Vec::new());
        }
        let now = (self.clock)();
        let record = Bytes::from(member_to_wire(&self.me).encode_to_vec());
        self.rows.put_member(MemberRecord { id: self.me.id, heartbeat: now, record }).await?;
        let mut others = Vec::new();
        let mut expired = Vec::new();
        for row in self.rows.members().await?.into_iter().filter(|row| row.id != self.me.id) {
            match member_in(&row).filter(|member| member.id == row.id) {
                // The row of an earlier process at this address.
                Some(member) if member.gossip == self.me.gossip => expired.push(row.id),
                _ if now.since(row.heartbeat) > ROW_TTL => expired.push(row.id),
                Some(member) => others.push(Registered { member, heartbeat: row.heartbeat }),
                // The row of a release with a different row format.
                None => {}
            }
        }
        if !expired.is_empty() {
            self.rows.remove_members(expired).await?;
        }
        Ok(others)
    }

    /// The hosts that have written their rows lately, whether or not gossip reaches them.
    pub(crate) async fn recent(&self) -> Result<Vec<Member>, Unavailable> {
        let rows = self.rows.members().await?.into_iter();
        let recent = rows.filter(|row| (self.clock)().since(row.heartbeat) < self.heartbeat * RECENT_HEARTBEATS);
        Ok(recent.filter_map(|row| member_in(&row)).collect())
    }

    /// Whether a row is recent enough that its host is probably running.
    pub(crate) fn is_fresh(&self, registered: &Registered) -> bool {
        (self.clock)().since(registered.heartbeat) < self.heartbeat * 3
    }

    /// Writes the row periodically, until the receiver of `seeds` is dropped.
    pub(crate) async fn run(self, seeds: mpsc::Sender<Vec<Member>>) {
        loop {
            sleep(self.heartbeat).await;
            let others = match self.beat().await {
                Ok(others) => others.into_iter().map(|other| other.member).collect(),
                Err(cause) => {
                    warn!(%cause, "this host's row cannot be written");
                    continue;
                }
            };
            if seeds.send(others).await.is_err() {
                return;
            }
        }
    }

    /// Stops writing this host's row, and removes the row unless a successor [needs it](Self::follow_predecessor).
    pub(crate) async fn leave(&self) {
        *self.is_gone.lock().await = true;
        let remove = async {
            match self.has_started_ahead().await? {
                true => Ok(()),
                false => self.rows.remove_members(vec![self.me.id]).await,
            }
        };
        if let Err(cause) = remove.await {
            warn!(%cause, "this host's row cannot be removed; other hosts will keep contacting it for a while");
        }
    }

    /// Whether this host's start is still in the future, by its own clock or by the heartbeats of all other hosts.
    async fn has_started_ahead(&self) -> Result<bool, Unavailable> {
        let others = self.rows.members().await?.into_iter().filter(|row| row.id != self.me.id);
        let their_time = others.map(|row| row.heartbeat + self.heartbeat * RECENT_HEARTBEATS).max();
        Ok(their_time.into_iter().chain([(self.clock)()]).any(|time| time < self.me.started))
    }
}

fn member_in(row: &MemberRecord) -> Option<Member> {
    member_from_wire(wire::Member::decode(row.record.clone()).ok()?).ok()
}

/// A host that has missed this many heartbeats is not taken into account.
const RECENT_HEARTBEATS: u32 = 6;

/// Older rows are deleted. Clock skew is assumed to be smaller than this.
const ROW_TTL: Duration = Duration::from_secs(600);
