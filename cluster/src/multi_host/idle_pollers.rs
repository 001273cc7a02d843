//! Tells other hosts where pollers are lacking.
//!
//! Each host is told in order, and again until it confirms it. Of several changes of one queue it gets only the last.
//! Hosts that are gone are skipped, and new ones are told everything (see `follow`).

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

/// Tells other hosts which pollers are lacking here.
pub(crate) struct Wants {
    hosts: Hosts,
    matching: Matching,
    /// By life.
    others: BTreeMap<Uuid, Other>,
}

/// Another host.
struct Other {
    host: Host,
    /// Queues of which it has to be told.
    untold: BTreeSet<Arc<QueueKey>>,
    /// Queues of which it may believe that pollers are lacking.
    wanted: BTreeSet<Arc<QueueKey>>,
    is_busy: bool,
}

/// Which process was told, and the queues for which that failed.
type Told = (Uuid, Result<(), (Trouble, Vec<Arc<QueueKey>>)>);

impl Wants {
    pub(crate) fn new(hosts: Hosts, matching: Matching) -> Self {
        Self { hosts, matching, others: BTreeMap::new() }
    }

    /// Tell them from now on.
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

    /// Other hosts have to be told of these queues.
    fn note(&mut self, queues: Vec<Arc<QueueKey>>) {
        let view = self.hosts.view();
        self.others.retain(|id, _| view.all().any(|member| member.id == *id));
        for queue in queues {
            // Hosts that had parts of a queue before also have to learn it, if they still believe that pollers are
            // lacking.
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

    /// Tell every host that has no call under way.
    fn tell(&mut self, calls: &FuturesUnordered<BoxFuture<'static, Told>>) {
        let host_id = self.hosts.me().to_string();
        for other in self.others.values_mut().filter(|other| !other.is_busy) {
            let (mut queues, mut wants) = (Vec::new(), Vec::new());
            while wants.len() < MOST
                && let Some(queue) = other.untold.pop_first()
            {
                let lacking = self.matching.lacking(&queue);
                // If pollers are no longer lacking, and the host was never told that they were, it need not be told.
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
            tracing::debug!(host = other.host.member().address, ?trouble, "a host is told once more what is lacking");
            // It is not known whether the host got it.
            other.wanted.extend(queues.iter().cloned());
            other.untold.extend(queues);
        }
    }
}

/// Tell a host. If that fails, wait a moment before the next try.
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

/// How long a host may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long to wait before a host is told again.
const PAUSE: Duration = Duration::from_millis(50);
