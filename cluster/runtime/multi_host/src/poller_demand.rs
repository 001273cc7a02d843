//! Announces poller demand to other hosts.
//!
//! Updates are sent to each host in order, and retried until it acknowledges them. Several changes of one queue are
//! coalesced into the last. Hosts that are gone are skipped, and new hosts are sent everything (see `follow`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use host_calls::{Host, HostCallError, Hosts, wire};
use matching::{Matching, QueueKey, QueueKind};
use proto::meridian::internal::v1::{Kind, Want, WantRequest, host_service_client::HostServiceClient};
use tokio::time::sleep;
use tonic::transport::Channel;
use uuid::Uuid;

use crate::offers::MAX_BATCH_SIZE;

/// Announces this host's poller demand to the other hosts.
pub struct DemandAnnouncer {
    hosts: Hosts,
    matching: Matching,
    /// By process incarnation.
    others: BTreeMap<Uuid, RemoteHost>,
}

/// The state kept for another host.
struct RemoteHost {
    host: Host,
    /// Queues whose demand has yet to be sent to the host.
    pending: BTreeSet<Arc<QueueKey>>,
    /// Queues for which the host may believe that there is demand.
    announced: BTreeSet<Arc<QueueKey>>,
    is_busy: bool,
}

/// The process that was called and, on failure, the queues whose demand was not delivered.
type CallResult = (Uuid, Result<(), (HostCallError, Vec<Arc<QueueKey>>)>);

impl DemandAnnouncer {
    /// An announcer for the pollers of `matching`.
    pub fn new(hosts: Hosts, matching: Matching) -> Self {
        Self { hosts, matching, others: BTreeMap::new() }
    }

    /// Runs the announcement loop.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut calls = FuturesUnordered::new();
            let matching = self.matching.clone();
            loop {
                self.send_pending(&calls);
                tokio::select! {
                    biased;
                    Some(result) = calls.next(), if !calls.is_empty() => self.handle_result(result),
                    queues = matching.demand_changes() => self.mark_pending(queues),
                }
            }
        })
    }

    /// Marks the demand of these queues as pending for the other hosts.
    fn mark_pending(&mut self, queues: Vec<Arc<QueueKey>>) {
        let view = self.hosts.view();
        self.others.retain(|id, _| view.all().any(|member| member.id == *id));
        for queue in queues {
            // Hosts that owned partitions of the queue earlier also need the update, if they still believe that there
            // is demand.
            for other in self.others.values_mut().filter(|other| other.announced.contains(&queue)) {
                other.pending.insert(queue.clone());
            }
            for host in self.hosts.other_partition_owners(queue.namespace, &queue.name) {
                let other = self.others.entry(host.member().id).or_insert_with(|| RemoteHost {
                    host,
                    pending: BTreeSet::new(),
                    announced: BTreeSet::new(),
                    is_busy: false,
                });
                other.pending.insert(queue.clone());
            }
        }
    }

    /// Sends pending updates to every host that has no call in flight.
    fn send_pending(&mut self, calls: &FuturesUnordered<BoxFuture<'static, CallResult>>) {
        let host_id = self.hosts.me().to_string();
        for other in self.others.values_mut().filter(|other| !other.is_busy) {
            let (mut queues, mut demands) = (Vec::new(), Vec::new());
            while demands.len() < MAX_BATCH_SIZE
                && let Some(queue) = other.pending.pop_first()
            {
                let lacking = self.matching.poller_demand(&queue);
                // Zero demand need not be sent to a host that never received any demand for the queue.
                let must_send = if lacking == 0 { other.announced.remove(&queue) } else { true };
                if 0 < lacking {
                    other.announced.insert(queue.clone());
                }
                if must_send {
                    demands.push(encode_demand(&queue, lacking));
                    queues.push(queue);
                }
            }
            if !demands.is_empty() {
                other.is_busy = true;
                let request = WantRequest { host_id: host_id.clone(), wants: demands };
                calls.push(call(other.host.clone(), request, queues).boxed());
            }
        }
    }

    fn handle_result(&mut self, (id, outcome): CallResult) {
        let Some(other) = self.others.get_mut(&id) else { return };
        other.is_busy = false;
        if let Err((error, queues)) = outcome {
            tracing::debug!(host = other.host.member().address, trouble = %error, "cannot send poller demand; retrying");
            // Whether the host received the update is unknown.
            other.announced.extend(queues.iter().cloned());
            other.pending.extend(queues);
        }
    }
}

/// Sends updates to a host. On failure, waits briefly before returning, to delay the retry.
async fn call(host: Host, request: WantRequest, queues: Vec<Arc<QueueKey>>) -> CallResult {
    let id = host.member().id;
    let call = async |mut client: HostServiceClient<Channel>, request| client.want(request).await;
    match host.call(CALL_TIMEOUT, request, call).await {
        Ok(_) => (id, Ok(())),
        Err(error) => {
            sleep(RETRY_INTERVAL).await;
            (id, Err((error, queues)))
        }
    }
}

fn encode_demand(queue: &QueueKey, lacking: usize) -> Want {
    wire::demand(wire::PollerDemand {
        namespace: queue.namespace,
        kind: match queue.kind {
            QueueKind::Activity => Kind::Activity,
            QueueKind::Nexus => Kind::Nexus,
            QueueKind::Workflow | QueueKind::Sticky => Kind::Workflow,
        },
        queue: queue.name.as_ref().into(),
        version: queue.version.clone(),
        pollers: u32::try_from(lacking).unwrap_or(u32::MAX),
    })
}

/// How long a host may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before a failed call is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
