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
use hosts::{Host, Hosts, Trouble, wire};
use matching::{Matching, QueueKey, QueueKind};
use proto::meridian::internal::v1::{Kind, Want, WantRequest, host_service_client::HostServiceClient};
use tokio::time::sleep;
use tonic::transport::Channel;
use uuid::Uuid;

use super::offers::MOST;

/// Announces this host's poller demand to the other hosts.
pub(crate) struct Wants {
    hosts: Hosts,
    matching: Matching,
    /// By process incarnation.
    others: BTreeMap<Uuid, Other>,
}

/// The state kept for another host.
struct Other {
    host: Host,
    /// Queues whose demand has yet to be sent to the host.
    untold: BTreeSet<Arc<QueueKey>>,
    /// Queues for which the host may believe that there is demand.
    wanted: BTreeSet<Arc<QueueKey>>,
    is_busy: bool,
}

/// The process that was called and, on failure, the queues whose demand was not delivered.
type Told = (Uuid, Result<(), (Trouble, Vec<Arc<QueueKey>>)>);

impl Wants {
    pub(crate) fn new(hosts: Hosts, matching: Matching) -> Self {
        Self { hosts, matching, others: BTreeMap::new() }
    }

    /// Runs the announcement loop.
    pub(crate) async fn run(mut self) {
        let mut calls = FuturesUnordered::new();
        let matching = self.matching.clone();
        loop {
            self.tell(&calls);
            tokio::select! {
                biased;
                Some(told) = calls.next(), if !calls.is_empty() => self.told(told),
                untold = matching.untold() => self.note(untold),
            }
        }
    }

    /// Marks the demand of these queues as pending for the other hosts.
    fn note(&mut self, queues: Vec<Arc<QueueKey>>) {
        let view = self.hosts.view();
        self.others.retain(|id, _| view.all().any(|member| member.id == *id));
        for queue in queues {
            // Hosts that owned partitions of the queue earlier also need the update, if they still believe that there
            // is demand.
            for other in self.others.values_mut().filter(|other| other.wanted.contains(&queue)) {
                other.untold.insert(queue.clone());
            }
            for host in self.hosts.other_parts(queue.namespace, &queue.name) {
                let other = self.others.entry(host.member().id).or_insert_with(|| Other {
                    host,
                    untold: BTreeSet::new(),
                    wanted: BTreeSet::new(),
                    is_busy: false,
                });
                other.untold.insert(queue.clone());
            }
        }
    }

    /// Sends pending updates to every host that has no call in flight.
    fn tell(&mut self, calls: &FuturesUnordered<BoxFuture<'static, Told>>) {
        let host_id = self.hosts.me().to_string();
        for other in self.others.values_mut().filter(|other| !other.is_busy) {
            let (mut queues, mut wants) = (Vec::new(), Vec::new());
            while wants.len() < MOST
                && let Some(queue) = other.untold.pop_first()
            {
                let lacking = self.matching.lacking(&queue);
                // Zero demand need not be sent to a host that never received any demand for the queue.
                let is_news = if lacking == 0 { other.wanted.remove(&queue) } else { true };
                if 0 < lacking {
                    other.wanted.insert(queue.clone());
                }
                if is_news {
                    wants.push(want(&queue, lacking));
                    queues.push(queue);
                }
            }
            if !wants.is_empty() {
                other.is_busy = true;
                let request = WantRequest { host_id: host_id.clone(), wants };
                calls.push(call(other.host.clone(), request, queues).boxed());
            }
        }
    }

    fn told(&mut self, (id, outcome): Told) {
        let Some(other) = self.others.get_mut(&id) else { return };
        other.is_busy = false;
        if let Err((trouble, queues)) = outcome {
            tracing::debug!(host = other.host.member().address, ?trouble, "cannot send poller demand; retrying");
            // Whether the host received the update is unknown.
            other.wanted.extend(queues.iter().cloned());
            other.untold.extend(queues);
        }
    }
}

/// Sends updates to a host. On failure, waits briefly before returning, to delay the retry.
async fn call(host: Host, request: WantRequest, queues: Vec<Arc<QueueKey>>) -> Told {
    let id = host.member().id;
    let call = async |mut client: HostServiceClient<Channel>, request| client.want(request).await;
    match host.call(PATIENCE, request, call).await {
        Ok(_) => (id, Ok(())),
        Err(trouble) => {
            sleep(PAUSE).await;
            (id, Err((trouble, queues)))
        }
    }
}

fn want(queue: &QueueKey, lacking: usize) -> Want {
    wire::want(wire::Want {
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
const PATIENCE: Duration = Duration::from_secs(2);

/// The delay before a failed call is retried.
const PAUSE: Duration = Duration::from_millis(50);
