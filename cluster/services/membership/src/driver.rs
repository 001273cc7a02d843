//! Performs the I/O of gossip. Makes no decisions.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    select,
    sync::{mpsc, oneshot},
    time::{Instant, sleep, sleep_until},
};
use tracing::{debug, info};

use crate::{
    gossip::{DatagramOutcome, Gossip},
    member::{Member, Presence},
    ports::Socket,
    view::View,
    wire::MAX_DATAGRAM,
};

/// A change to this host's own state.
pub(crate) enum Command {
    /// Changes this host's presence. Acknowledged once the change was sent to the other members.
    SetPresence(Presence, oneshot::Sender<()>),
    /// Leaves the cluster. Acknowledged once that was sent to the other members. No command follows.
    Leave(oneshot::Sender<()>),
}

/// Drives gossip.
pub(crate) struct Driver {
    pub(crate) gossip: Gossip,
    pub(crate) socket: Arc<dyn Socket>,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) seeds: mpsc::Receiver<Vec<Member>>,
    pub(crate) view: Arc<watch::Sender<Arc<View>>>,
    pub(crate) traffic: Arc<Mutex<Traffic>>,
}

impl Driver {
    /// Runs until this host leaves, or all membership handles are dropped.
    pub(crate) async fn run(mut self) {
        let begin = Instant::now();
        let socket = self.socket.clone();
        // One byte more than our largest datagram, to detect oversized ones.
        let mut buffer = vec![0; MAX_DATAGRAM + 1];
        loop {
            self.publish();
            let timeout = self.gossip.timeout();
            let due = begin + timeout.unwrap_or_default();
            select! {
                biased;
                command = self.commands.recv() => {
                    let Some(command) = command else { return };
                    let now = begin.elapsed();
                    let (done, is_last) = match command {
                        Command::SetPresence(presence, done) => {
                            self.gossip.set_presence(now, presence);
                            (done, false)
                        }
                        Command::Leave(done) => {
                            self.gossip.leave(now);
                            (done, true)
                        }
                    };
                    self.publish();
                    let _ = done.send(());
                    if is_last {
                        return;
                    }
                }
                () = sleep_until(due), if timeout.is_some() => self.gossip.handle_timeout(begin.elapsed()),
                Some(seeds) = self.seeds.recv() => self.gossip.handle_seeds(begin.elapsed(), seeds),
                received = socket.receive(&mut buffer) => match received {
                    Ok(length) => self.handle_datagram(begin.elapsed(), &buffer[..length]),
                    Err(error) => {
                        debug!(%error, "cannot receive gossip");
                        sleep(RECEIVE_BACKOFF).await;
                    }
                },
            }
        }
    }

    fn handle_datagram(&mut self, now: Duration, datagram: &[u8]) {
        let outcome = match datagram.len() <= MAX_DATAGRAM {
            true => self.gossip.handle_datagram(now, datagram),
            false => DatagramOutcome::Malformed,
        };
        let mut traffic = self.traffic.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            DatagramOutcome::Accepted => traffic.received += 1,
            DatagramOutcome::Foreign => traffic.foreign += 1,
            DatagramOutcome::Malformed => traffic.malformed += 1,
        }
    }

    /// Sends pending datagrams, and publishes the membership view.
    fn publish(&mut self) {
        let mut sent = 0;
        while let Some((to, datagram)) = self.gossip.poll_datagram() {
            self.socket.send(to, &datagram);
            sent += 1;
        }
        {
            let mut traffic = self.traffic.lock().unwrap_or_else(PoisonError::into_inner);
            traffic.sent += sent;
            traffic.deaths = self.gossip.deaths();
        }
        if self.gossip.take_changed() {
            let (before, after) = (self.view.borrow().clone(), Arc::new(self.gossip.view()));
            if before != after {
                log_changes(&before, &after);
                self.view.send_replace(after);
            }
        }
    }
}

/// Logs membership changes.
fn log_changes(before: &View, after: &View) {
    for member in after.all().filter(|member| before.at(&member.address).map(|known| known.id) != Some(member.id)) {
        let Member { host, address, services, .. } = member;
        info!(host, address, %services, "a member joined");
    }
    for member in before.all() {
        match after.at(&member.address) {
            None => info!(host = member.host, address = member.address, "a member is gone"),
            Some(now) if now.id != member.id || now.presence == member.presence => {}
            Some(Member { host, address, presence, .. }) => match presence {
                Presence::Active => info!(host, address, "a member stopped draining"),
                Presence::Draining => info!(host, address, "a member is draining"),
                Presence::Leaving => info!(host, address, "a member is about to stop"),
            },
        }
    }
}

/// Backoff after a socket receive error.
const RECEIVE_BACKOFF: Duration = Duration::from_millis(10);
/// Gossip counters.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Traffic {
    /// Datagrams that were sent.
    pub sent: u64,
    /// Datagrams that were accepted.
    pub received: u64,
    /// Datagrams of another cluster, or of another version.
    pub foreign: u64,
    /// Unreadable datagrams.
    pub malformed: u64,
    /// How often other members declared this host dead.
    pub deaths: u64,
}
