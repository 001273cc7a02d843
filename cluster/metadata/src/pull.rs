//! Reads the namespace replication queues of peers, all the time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use proto::temporal::server::api::{
    adminservice::v1::GetNamespaceReplicationMessagesRequest,
    enums::v1::ReplicationTaskType,
    replication::v1::{ReplicationMessages, ReplicationTask, replication_task::Attributes},
};
use replicator_types::version::ClusterName;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status, metadata::MetadataValue};

use crate::{
    clusters::Clusters,
    feed::{KNOWS_REMOVALS, NOTHING, WAIT},
    namespaces::Namespaces,
    peer::Peer,
    ports::Ports,
    recall::Recall,
};

/// Reads the queue of every connected peer.
#[derive(Clone)]
pub(crate) struct Pullers {
    ports: Ports,
    clusters: Clusters,
    namespaces: Namespaces,
    recall: Recall,
    stop: CancellationToken,
    aside: Arc<Mutex<VecDeque<SetAside>>>,
}

/// A message that could not be applied. Those after it were.
#[derive(Clone, Debug, PartialEq)]
pub struct SetAside {
    /// The peer that sent it.
    pub from: ClusterName,
    /// The message.
    pub task: ReplicationTask,
    /// Why it could not be applied.
    pub cause: String,
}

impl Pullers {
    pub(crate) fn new(
        ports: Ports,
        clusters: Clusters,
        namespaces: Namespaces,
        recall: Recall,
        stop: CancellationToken,
    ) -> Self {
        Self { ports, clusters, namespaces, recall, stop, aside: Arc::default() }
    }

    /// The same, with another end.
    pub(crate) fn until(&self, stop: CancellationToken) -> Self {
        Self { stop, ..self.clone() }
    }

    /// The latest messages that could not be applied, oldest first.
    pub(crate) fn aside(&self) -> Vec<SetAside> {
        self.aside.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    /// Run one reader for each connected peer, until `stop`.
    pub(crate) async fn run(self) {
        (self.ports.spawn)(Box::pin(self.recall.clone().run(self.stop.clone())));
        let mut view = self.clusters.watch();
        let mut readers: BTreeMap<ClusterName, (String, CancellationToken)> = BTreeMap::new();
        loop {
            let peers = view.borrow_and_update().peers.clone();
            readers.retain(|name, (address, stop)| {
                let wanted = peers.get(name).is_some_and(|peer| peer.address == *address);
                if !wanted {
                    stop.cancel();
                }
                wanted
            });
            for (name, peer) in peers {
                readers.entry(name).or_insert_with(|| {
                    let stop = self.stop.child_token();
                    let address = peer.address.clone();
                    (self.ports.spawn)(Box::pin(Puller { shared: self.clone(), peer, stop: stop.clone() }.run()));
                    (address, stop)
                });
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                changed = view.changed() => if changed.is_err() { return },
            }
        }
    }
}

/// Reads the queue of one peer.
struct Puller {
    shared: Pullers,
    peer: Peer,
    stop: CancellationToken,
}

impl Puller {
    async fn run(self) {
        let stop = self.stop.clone();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.read() => {}
            () = self.shared.namespaces.names().watch(&self.shared.namespaces, &self.peer) => {}
        }
    }

    async fn read(&self) {
        let mut place = NOTHING;
        let mut pause = Duration::ZERO;
        let mut failures = 0;
        let recall = &self.shared.recall;
        // This comes first: a peer may delay its answer to any other request until it has news. A restored store may lack any
        // record, and earlier releases were not told of deleted namespaces.
        let mut all_after = Some(NOWHERE);
        loop {
            let asked = Instant::now();
            let answer = match all_after {
                Some(after) => self.ask(after, NOTHING).await,
                None => self.ask(place, place).await,
            };
            match answer {
                Ok((messages, waited)) => {
                    if LASTING <= failures {
                        tracing::info!(peer = %self.peer.name, "namespaces are heard of again");
                    }
                    (pause, failures) = (Duration::ZERO, 0);
                    if all_after == Some(NOWHERE) && !waited {
                        // A Temporal cluster has nothing at that place, and sends what it has kept if it is asked so.
                        all_after = recall.wants(&self.peer.name).then_some(0);
                        continue;
                    }
                    place = messages.last_retrieved_message_id;
                    let was_silent = messages.replication_tasks.is_empty();
                    for task in messages.replication_tasks {
                        self.take(task).await;
                    }
                    // A reader without a place also gets all namespaces.
                    all_after = None;
                    recall.note(&self.peer.name);
                    if was_silent && !waited {
                        // A Temporal cluster answers at once, so it is asked once a second.
                        tokio::time::sleep_until(asked + POLL).await;
                    }
                }
                Err(cause) => {
                    failures += 1;
                    if failures == LASTING {
                        tracing::warn!(peer = %self.peer.name, %cause, "namespaces are not heard of");
                    }
                    pause = (2 * pause).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    /// Ask for what comes after a place, and confirm that everything up to `taken` was applied. Also answers whether
    /// the peer delays answers until it has news.
    async fn ask(&self, after: i64, taken: i64) -> Result<(ReplicationMessages, bool), Status> {
        let mut request = Request::new(GetNamespaceReplicationMessagesRequest {
            last_retrieved_message_id: after,
            last_processed_message_id: taken,
            cluster_name: self.shared.clusters.own().name.to_string(),
        });
        request.metadata_mut().insert(WAIT, MetadataValue::from_static(KNOWS_REMOVALS));
        request.set_timeout(FETCH);
        let mut admin = self.peer.admin();
        let answer = tokio::time::timeout(FETCH, admin.get_namespace_replication_messages(request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))?;
        let waited = answer.metadata().contains_key(WAIT);
        let messages = answer.into_inner().messages;
        Ok((messages.ok_or_else(|| Status::internal("an answer without messages"))?, waited))
    }

    /// Apply a message, or set it aside when that is impossible.
    async fn take(&self, task: ReplicationTask) {
        let cause = match &task.attributes {
            Some(Attributes::NamespaceTaskAttributes(attributes)) => {
                let namespaces = &self.shared.namespaces;
                namespaces.names().hear(namespaces, &self.peer.name, attributes);
                let mut attempt = 1;
                loop {
                    match namespaces.hear(attributes.clone()).await {
                        Ok(_) => return,
                        Err(status) if is_final(&status) => break status.message().to_owned(),
                        // The store does not answer. That is not the message's fault, and no other message could be
                        // applied either.
                        Err(status) if status.code() == Code::Unavailable => {}
                        Err(status) if attempt == ATTEMPTS => break status.message().to_owned(),
                        Err(_) => attempt += 1,
                    }
                    tokio::time::sleep(RETRY).await;
                }
            }
            // Task queues have no user data here.
            Some(Attributes::TaskQueueUserDataAttributes(_)) => return,
            _ => format!("messages of type {} are not known", type_name(&task)),
        };
        tracing::error!(peer = %self.peer.name, cause, "a message about a namespace is set aside");
        let mut aside = self.shared.aside.lock().unwrap_or_else(PoisonError::into_inner);
        if aside.len() == LONGEST_ASIDE {
            aside.pop_front();
        }
        aside.push_back(SetAside { from: self.peer.name.clone(), task, cause });
    }
}

/// Whether the same message will always fail in the same way.
fn is_final(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::Unimplemented)
}

fn type_name(task: &ReplicationTask) -> String {
    ReplicationTaskType::try_from(task.task_type)
        .map_or_else(|_| task.task_type.to_string(), |known| known.as_str_name().to_owned())
}

/// A place that no queue has. A Meridian cluster answers it with all namespaces as they are.
const NOWHERE: i64 = i64::MAX;

/// How often a Temporal cluster is asked.
const POLL: Duration = Duration::from_secs(1);

/// How long to wait for an answer. Peers delay answers for less than this.
const FETCH: Duration = Duration::from_secs(30);

/// How long to wait after a peer did not answer. The longest pause is also how long the return of a peer may go
/// unnoticed.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// How many requests have to fail in a row before there is a warning. A peer that is starting, or does not know this
/// cluster yet, answers sooner.
const LASTING: u32 = 10;

/// How often and how fast a message is tried again.
const ATTEMPTS: usize = 30;
const RETRY: Duration = Duration::from_millis(200);

/// How many messages are remembered that could not be applied.
const LONGEST_ASIDE: usize = 1000;
