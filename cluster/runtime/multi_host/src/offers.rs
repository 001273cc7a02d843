//! Routes tasks for workers to the host that owns their task queue partition.
//!
//! An offer may be duplicated but must not be lost. Offers for another host are sent in order, and retried until they
//! arrive. When that host is gone, its queues move to another host, and the shards offer everything again (see
//! `follow`). A host may not know yet that it owns a partition. It then rejects the task, which it would otherwise
//! drop, and the task is sent to the partition's current owner.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use environment::Spawner;
use history::TaskSink;
use host_calls::{Host, Hosts, Owner, ROOT, Service, wire};
use matching::Matching;
use proto::meridian::internal::v1::{Change, OfferRequest, host_service_client::HostServiceClient};
use replicator::{
    ids::{EventId, RunKey},
    io::{Dispatch, DispatchQueue, StoredBacklog},
};
use tokio::{
    sync::{Notify, mpsc},
    time::sleep,
};
use tonic::transport::Channel;
use uuid::Uuid;

/// The sink to which the shards of this host offer tasks. Clones share all state.
#[derive(Clone)]
pub struct Offers {
    hosts: Hosts,
    local: Matching,
    spawn: Spawner,
    /// The send queue of each other host, by process incarnation.
    send_queues: Arc<Mutex<BTreeMap<Uuid, SendQueue>>>,
    /// Notified after a send queue overflowed: all tasks must be offered again.
    overflowed: Arc<Notify>,
}

/// The send queue of one host.
struct SendQueue {
    changes: mpsc::Sender<Change>,
    /// Whether the queue has overflowed.
    is_full: Arc<AtomicBool>,
}

impl Offers {
    /// Creates the router. `local` gets the tasks of this host's queues.
    pub fn new(hosts: Hosts, local: Matching, spawn: Spawner) -> Self {
        Self { hosts, local, spawn, send_queues: Arc::default(), overflowed: Arc::default() }
    }

    /// Waits until all tasks must be offered again.
    pub(crate) async fn wait_for_overflow(&self) {
        self.overflowed.notified().await;
    }

    /// The partition that gets a task, and its owner.
    fn destination(&self, dispatch: &Dispatch) -> (u32, Owner) {
        let queue = normal_queue(dispatch);
        let partition = match &dispatch.queue {
            DispatchQueue::Sticky(..) => ROOT,
            _ => self.hosts.write_partition(queue, &dispatch.run, dispatch.scheduled),
        };
        (partition, self.hosts.partition_owner(dispatch.run.workflow.namespace, queue, partition))
    }

    fn send(&self, host: &Host, change: Change) {
        let mut send_queues = self.send_queues.lock().unwrap_or_else(PoisonError::into_inner);
        if send_queues.get(&host.member().id).is_none_or(|send_queue| send_queue.changes.is_closed()) {
            send_queues.retain(|_, send_queue| !send_queue.changes.is_closed());
            let (changes, waiting) = mpsc::channel(MAX_QUEUED_OFFERS);
            let is_full = Arc::new(AtomicBool::new(false));
            let sender = OfferSender { host: host.clone(), waiting, is_full: is_full.clone(), offers: self.clone() };
            (self.spawn)(Box::pin(sender.run()));
            send_queues.insert(host.member().id, SendQueue { changes, is_full });
        }
        let Some(send_queue) = send_queues.get(&host.member().id) else { return };
        if send_queue.changes.try_send(change).is_err() {
            send_queue.is_full.store(true, Ordering::Relaxed);
        }
    }
}

impl TaskSink for Offers {
    fn offer(&self, dispatch: Dispatch) {
        if self.local.would_match(&dispatch)
            && let Some(partition) =
                self.hosts.local_partition(dispatch.run.workflow.namespace, normal_queue(&dispatch))
        {
            return self.local.offer(dispatch, partition);
        }
        let (partition, owner) = self.destination(&dispatch);
        match owner {
            Owner::Local => self.local.offer(dispatch, partition),
            Owner::Remote(host) => self.send(&host, wire::offered(&dispatch, partition)),
            // The task is offered again as soon as a host runs matching.
            Owner::Unassigned => {}
        }
    }

    fn set_stored(&self, backlog: StoredBacklog) {
        match self.destination(&backlog.task) {
            (_, Owner::Local) => self.local.set_stored(backlog),
            (partition, Owner::Remote(host)) => self.send(&host, wire::stored_backlog(&backlog, partition)),
            (_, Owner::Unassigned) => {}
        }
    }

    fn withdraw(&self, run: RunKey, scheduled: EventId) {
        for host in self.hosts.others(Service::Matching) {
            self.send(&host, wire::withdrawn(&run, scheduled));
        }
        self.local.withdraw(run, scheduled);
    }
}

/// The non-sticky queue, which determines the hosts that own the task.
pub(super) fn normal_queue(dispatch: &Dispatch) -> &str {
    dispatch.queue.normal().1
}

/// Sends queued offers to one host until that host is gone.
struct OfferSender {
    host: Host,
    waiting: mpsc::Receiver<Change>,
    is_full: Arc<AtomicBool>,
    /// For rerouting rejected offers.
    offers: Offers,
}

impl OfferSender {
    async fn run(mut self) {
        let host = self.host.clone();
        tokio::select! {
            biased;
            () = host.wait_until_gone() => {}
            () = self.send_batches() => {}
        }
    }

    async fn send_batches(&mut self) {
        let mut changes = Vec::new();
        while self.waiting.recv_many(&mut changes, MAX_BATCH_SIZE).await > 0 {
            let request = OfferRequest { changes: std::mem::take(&mut changes) };
            let call = async |mut client: HostServiceClient<Channel>, request| client.offer(request).await;
            let response = loop {
                match self.host.call(CALL_TIMEOUT, request.clone(), call).await {
                    Ok(response) => break response,
                    Err(error) => {
                        tracing::debug!(host = self.host.member().address, trouble = %error, "cannot offer tasks; retrying");
                        sleep(RETRY_INTERVAL).await;
                    }
                }
            };
            self.redirect(request, &response.elsewhere);
            if self.waiting.is_empty() && self.is_full.swap(false, Ordering::Relaxed) {
                self.offers.overflowed.notify_one();
            }
        }
    }

    /// After a short delay, offers the tasks that the host rejected to the current owner of each queue.
    fn redirect(&self, request: OfferRequest, elsewhere: &[u32]) {
        let refused = |number: u32| elsewhere.contains(&number);
        let changes = (0..).zip(request.changes).filter(|(number, _)| refused(*number));
        let changes: Vec<_> = changes.filter_map(|(_, change)| wire::read_change(change).ok()).collect();
        if changes.is_empty() {
            return;
        }
        let offers = self.offers.clone();
        (self.offers.spawn)(Box::pin(async move {
            sleep(RETRY_INTERVAL).await;
            for change in changes {
                match change {
                    wire::Change::Offered(dispatch, _) => offers.offer(dispatch),
                    wire::Change::Stored(backlog, _) => offers.set_stored(backlog),
                    wire::Change::Withdrawn(..) => {}
                }
            }
        }));
    }
}

/// The maximum number of entries in one call.
pub(crate) const MAX_BATCH_SIZE: usize = 256;

/// How many tasks may be queued for a slow host. The overflow is offered again once the queue has drained.
const MAX_QUEUED_OFFERS: usize = 1 << 16;

/// How long a host may take to accept a batch.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay before tasks are offered again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
