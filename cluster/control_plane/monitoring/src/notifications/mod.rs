//! Notifies people and programs that a namespace has failed over or should, and that a drill failed.
//!
//! A notification is first persisted (`outbox`), then retried until the receiver accepts it (`delivery`). The target
//! cluster of the failover sends it, because that cluster is up. Within a cluster, one host does the sending.

mod delivery;
mod outbox;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use config::NotificationTarget;
use environment::{Backoff, Clock, Spawner};
use futures_util::future::join_all;
use host_calls::Hosts;
use metadata::{Clusters, Namespaces};
use prost::Message as _;
use proto::meridian::{drill::v1::Drill, persistence::v1::Outbox};
use quorum::{Decisions, JournalEntry, Kind};
use quorum_driver::Quorum;
use replicator::{
    history::content::content_hash,
    ids::NamespaceId,
    namespace::Namespace,
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology},
};
use store::{Store, Unavailable};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};
use tracing::{info, warn};

use self::outbox::Message;

/// Accepts events to notify about. Clones share all state.
#[derive(Clone)]
pub struct Notifications(Option<mpsc::UnboundedSender<NotificationEvent>>);

/// An event that may require a notification.
pub enum NotificationEvent {
    /// A namespace has changed.
    Namespace(Arc<Namespace>),
    /// A drill failed.
    Drill(Box<Drill>),
}

/// The notifier's dependencies.
pub struct Parts {
    /// Who is notified.
    pub receivers: Vec<NotificationTarget>,
    /// This cluster.
    pub cluster: ClusterName,
    /// This cluster and its peers.
    pub clusters: Clusters,
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// The wall clock.
    pub clock: Clock,
    /// This cluster's member of the quorum.
    pub quorum: Quorum,
    /// `None` if this process is the whole cluster.
    pub hosts: Option<Hosts>,
}

impl Notifications {
    /// Starts sending notifications about namespaces, if any receivers are configured.
    pub async fn start(parts: Parts, namespaces: &Namespaces, spawn: &Spawner) -> Self {
        if parts.receivers.is_empty() {
            return Self(None);
        }
        let (sender, inbox) = mpsc::unbounded_channel();
        let changes = sender.clone();
        let listener = move |namespace: &Arc<Namespace>| {
            if namespace.is_global {
                let _ = changes.send(NotificationEvent::Namespace(namespace.clone()));
            }
        };
        namespaces.listen(Box::new(listener)).await;
        let names = parts.receivers.iter().map(delivery::name).collect();
        let known = namespaces.list().into_iter().map(|namespace| (namespace.id, namespace)).collect();
        let notifier = Notifier { parts, names, stored: None, known, backoffs: BTreeMap::new() };
        spawn(Box::pin(notifier.run(inbox)));
        Self(Some(sender))
    }

    /// Submits an event.
    pub fn notify(&self, event: NotificationEvent) {
        if let Some(sender) = &self.0 {
            let _ = sender.send(event);
        }
    }
}

struct Notifier {
    parts: Parts,
    /// The names of the receivers, in the same order.
    names: Vec<String>,
    /// The version of the outbox's document and the outbox, while this host is the notifier.
    stored: Option<(Option<i64>, Outbox)>,
    known: BTreeMap<NamespaceId, Arc<Namespace>>,
    /// Receivers whose last delivery failed: when to retry, and the current backoff.
    backoffs: BTreeMap<String, (Instant, Backoff)>,
}

impl Notifier {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<NotificationEvent>) {
        let mut decided = self.parts.quorum.watch();
        let mut checked_at = Instant::now();
        loop {
            let retry_at = self.backoffs.values().map(|(retry_at, _)| *retry_at).min();
            let next =
                retry_at.map_or(checked_at + CHECK_INTERVAL, |retry_at| retry_at.min(checked_at + CHECK_INTERVAL));
            tokio::select! {
                event = inbox.recv() => match event {
                    Some(event) => self.handle_event(event).await,
                    None => return,
                },
                changed = decided.changed() => if changed.is_err() { return },
                () = sleep_until(next) => checked_at = Instant::now(),
            }
            if self.acquire_singleton().await {
                self.scan_journal().await;
                self.deliver().await;
            }
        }
    }

    /// Returns whether this host is the notifier. A host that takes on the role checks for failovers that were missed.
    async fn acquire_singleton(&mut self) -> bool {
        if self.parts.hosts.as_ref().is_some_and(|hosts| !hosts.is_my_singleton(SINGLETON)) {
            self.stored = None;
            return false;
        }
        if self.stored.is_some() {
            return true;
        }
        let stored = loop {
            match load(&*self.parts.store).await {
                Ok(stored) => break stored,
                Err(cause) => warn!(%cause, "cannot read the notification outbox; retrying"),
            }
            sleep(STORE_RETRY_INTERVAL).await;
        };
        let is_first = stored.0.is_none();
        let since = stored.1.looked.as_ref().map(Timestamp::from).unwrap_or_default() - CLOCK_SKEW_MARGIN;
        self.stored = Some(stored);
        if is_first {
            let (now, index) = ((self.parts.clock)(), self.decisions().index);
            self.change(move |outbox| (outbox.looked, outbox.journal_index) = (Some(now.into()), index)).await;
            return true;
        }
        let topology = self.parts.clusters.view().federation.topology.clone();
        let is_missed = |namespace: &&Arc<Namespace>| {
            namespace.placement.highest().cluster == self.parts.cluster
                && last_failover_time(namespace, &topology).is_some_and(|at| since < at)
        };
        for namespace in self.known.values().filter(is_missed).cloned().collect::<Vec<_>>() {
            self.enqueue_failover(None, &namespace).await;
        }
        true
    }

    async fn handle_event(&mut self, event: NotificationEvent) {
        match event {
            NotificationEvent::Namespace(namespace) => {
                let before = self.known.insert(namespace.id, namespace.clone());
                // A change of its clusters also starts a failover history. After a restart, that would look like a
                // failover.
                let stays = |before: &Arc<Namespace>| {
                    let is_same = before.home().version == namespace.home().version || !before.is_global;
                    is_same && before.home().cluster == namespace.home().cluster && before.failover_history.is_empty()
                };
                if before.as_ref().is_some_and(stays)
                    && !namespace.failover_history.is_empty()
                    && self.acquire_singleton().await
                {
                    let id = failover_id(&namespace, namespace.home().version);
                    self.change(move |outbox| _ = outbox::mark_seen(outbox, &id)).await;
                }
                let here = &self.parts.cluster;
                let sources =
                    before.map(|it| it.placement.clusters_of(&namespace.placement.share_of(here))).unwrap_or_default();
                if let Some(from) = sources.iter().find(|it| *it != here)
                    && self.acquire_singleton().await
                {
                    self.enqueue_failover(Some(from), &namespace).await;
                }
            }
            NotificationEvent::Drill(drill) => {
                if self.acquire_singleton().await {
                    self.enqueue_drill(&drill).await;
                }
            }
        }
    }

    /// Queues a notification for the failover that a namespace's record shows.
    async fn enqueue_failover(&mut self, from: Option<&ClusterName>, namespace: &Namespace) {
        let (name, version) =
            (&namespace.name, namespace.placement.version_of(&namespace.placement.share_of(&self.parts.cluster)));
        let decisions = self.decisions();
        let is_this = |kind: &Kind| matches!(kind, Kind::FailedOver { version: decided, .. } if *decided == version);
        // The log does not follow a namespace to another name.
        let subject = decisions.namespaces.get(&namespace.id).map_or(name, |it| &it.name);
        let entry = decisions.journal.iter().rev().find(|entry| entry.subject == *subject && is_this(&entry.kind));
        let at = namespace.failover_history.last().map_or_else(|| (self.parts.clock)(), |(at, _)| *at);
        self.enqueue(self.failover_message(namespace, from, version, at, entry), at).await;
    }

    /// The notification that a namespace failed over to this cluster. Its id is the same whether it is derived from the
    /// record or from the journal.
    fn failover_message(
        &self,
        namespace: &Namespace,
        from: Option<&ClusterName>,
        version: FailoverVersion,
        at: Timestamp,
        entry: Option<&JournalEntry>,
    ) -> Message {
        let (name, to) = (&namespace.name, &self.parts.cluster);
        let (who, why) = entry.map_or_else(Default::default, |entry| (entry.requester.clone(), entry.reason.clone()));
        let direction = from.map_or_else(|| format!("to {to}"), |from| format!("from {from} to {to}"));
        let reason = if why.is_empty() { String::new() } else { format!(", because {why}") };
        let by = if who.is_empty() { String::new() } else { format!(" by {who}") };
        // The steps of a canary have one version, so the share tells them apart.
        let (id, text) = match (failover_id(namespace, version), namespace.placement.share_of(to)) {
            (id, share) if namespace.placement.is_split() => (
                format!("{id}-{:x}", content_hash(share.to_string().as_bytes())),
                format!("Part of namespace {name} was moved {direction}, which now has {share}."),
            ),
            (id, _) => (id, format!("Namespace {name} was moved {direction}{by}{reason}.")),
        };
        Message {
            id,
            event: "moved",
            text,
            from: from.map(ToString::to_string),
            to: Some(to.to_string()),
            failover_version: Some(version.0),
            who,
            why,
            ..self.message(at, vec![name.clone()])
        }
    }

    async fn enqueue_drill(&mut self, drill: &Drill) {
        let now = (self.parts.clock)();
        let message = Message {
            id: format!("drill-{}", drill.id),
            event: "drill-failed",
            text: format!("Drill {} of {} failed: {}", drill.id, drill.namespaces.join(", "), drill.finding),
            why: drill.finding.clone(),
            ..self.message(now, drill.namespaces.clone())
        };
        self.enqueue(message, now).await;
    }

    /// Queues notifications for failovers, advice and lost protection. A record shows only the last of several quick
    /// failovers.
    async fn scan_journal(&mut self) {
        let decisions = self.decisions();
        let seen = self.stored.as_ref().map_or(0, |(_, outbox)| outbox.journal_index);
        for entry in decisions.journal.iter().filter(|entry| seen < entry.index) {
            let (name, why, index) = (&entry.subject, &entry.reason, entry.index);
            // The cluster that was active then reports a lost replica: the source of the next failover, if there was one.
            let later = decisions
                .journal
                .iter()
                .filter(|it| index < it.index && it.subject == *name && it.ids.overlaps(&entry.ids));
            let mut active = later
                .filter_map(|it| if let Kind::FailedOver { from, .. } = &it.kind { Some(from) } else { None })
                .chain(
                    decisions
                        .namespaces
                        .values()
                        .filter(|it| it.name == *name)
                        .filter_map(|it| Some(&it.share_at(entry.ids.first()?).cluster)),
                );
            let subject = if entry.ids.is_all() { name.clone() } else { format!("{name} ({})", entry.ids) };
            let about_entry = |id, event, text, to: Option<&ClusterName>| Message {
                id,
                event,
                text,
                to: to.map(ToString::to_string),
                who: entry.requester.clone(),
                why: why.clone(),
                ..self.message(entry.at, vec![name.clone()])
            };
            let message = match &entry.kind {
                Kind::FailedOver { from, to, version, .. } if *to == self.parts.cluster => {
                    // The notification is sent once the namespace is known here.
                    let Some(namespace) = self.known.values().find(|known| known.name == *name) else { continue };
                    self.failover_message(namespace, Some(from), *version, entry.at, Some(entry))
                }
                Kind::Advised(to) if *to == self.parts.cluster => {
                    let text = format!("Namespace {subject} should be moved to {to}, because {why}.");
                    about_entry(format!("advised-{index}"), "should-move", text, Some(to))
                }
                Kind::Blocked(to) if *to == self.parts.cluster => {
                    let text = format!("Namespace {name} takes no writes: {why}.");
                    about_entry(format!("blocked-{index}"), "blocked", text, Some(to))
                }
                Kind::SyncReplicaCleared if active.next() == Some(&self.parts.cluster) => {
                    let text = format!("Namespace {subject} has lost its synchronous replica.");
                    about_entry(format!("unprotected-{index}-{name}"), "unprotected", text, None)
                }
                _ => continue,
            };
            self.enqueue(message, entry.at).await;
            self.change(|outbox| outbox.journal_index = index).await;
        }
    }

    fn message(&self, at: Timestamp, namespaces: Vec<String>) -> Message {
        Message {
            id: String::new(),
            event: "",
            text: String::new(),
            time: prost_types::Timestamp::from(at).to_string(),
            cluster: self.parts.cluster.to_string(),
            namespaces,
            from: None,
            to: None,
            failover_version: None,
            who: String::new(),
            why: String::new(),
        }
    }

    async fn enqueue(&mut self, message: Message, at: Timestamp) {
        let (names, now) = (self.names.clone(), (self.parts.clock)());
        self.change(move |outbox| {
            if outbox::add(outbox, &message, now, &names) {
                let watermark = outbox.looked.as_ref().map(Timestamp::from).unwrap_or_default();
                outbox.looked = Some(watermark.max(at).into());
            }
        })
        .await;
    }

    /// Attempts delivery to every receiver that has pending notifications and is not in backoff.
    async fn deliver(&mut self) {
        let now = (self.parts.clock)();
        let Some((_, outbox)) = &self.stored else { return };
        if outbox.notices.is_empty() {
            return;
        }
        let (outbox, backoffs) = (outbox.clone(), &self.backoffs);
        let is_due = |name: &String| backoffs.get(name).is_none_or(|(retry_at, _)| *retry_at <= Instant::now());
        let due = self.parts.receivers.iter().zip(&self.names).filter(|(_, name)| is_due(name));
        let rounds = due.map(async |(receiver, name)| {
            let mut delivered = Vec::new();
            for notice in outbox.notices.iter().filter(|notice| notice.receivers.contains(name)) {
                match delivery::deliver(receiver, notice, now).await {
                    Ok(()) => delivered.push(notice.id.clone()),
                    Err(problem) => return (name.clone(), delivered, Some(problem)),
                }
            }
            (name.clone(), delivered, None)
        });
        let rounds = join_all(rounds).await;
        for (name, _, problem) in &rounds {
            match problem {
                None => {
                    if self.backoffs.remove(name).is_some() {
                        info!(receiver = delivery::redacted(name), "notification delivery has recovered");
                    }
                }
                Some(problem) => {
                    let (retry_at, backoff) = self.backoffs.entry(name.clone()).or_insert_with(|| {
                        warn!(receiver = delivery::redacted(name), problem, "cannot deliver a notification; retrying");
                        (Instant::now(), Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF))
                    });
                    *retry_at = Instant::now() + backoff.next_delay();
                }
            }
        }
        let names = self.names.clone();
        self.change(move |outbox| {
            rounds.iter().for_each(|(name, delivered, _)| outbox::mark_delivered(outbox, name, delivered));
            for lost in outbox::prune(outbox, &names, now) {
                let receivers: Vec<_> = lost.receivers.iter().map(|name| delivery::redacted(name)).collect();
                warn!(
                    id = lost.id,
                    receivers = receivers.join(", "),
                    "dropping a notification that was undeliverable for a day"
                );
            }
        })
        .await;
    }

    /// Changes the outbox and persists it. If another host has become the notifier, that host makes the same change.
    async fn change(&mut self, change: impl FnOnce(&mut Outbox)) {
        let Some((version, mut outbox)) = self.stored.take() else { return };
        let before = outbox.clone();
        change(&mut outbox);
        if outbox == before {
            self.stored = Some((version, outbox));
            return;
        }
        let bytes = bytes::Bytes::from(outbox.encode_to_vec());
        let written = loop {
            match self.parts.store.put_document(DOCUMENT, version, bytes.clone()).await {
                Ok(written) => break written,
                Err(cause) => warn!(%cause, "cannot write the notification outbox; retrying"),
            }
            sleep(STORE_RETRY_INTERVAL).await;
        };
        match written {
            Some(version) => self.stored = Some((Some(version), outbox)),
            // An earlier write with an unknown outcome may have succeeded.
            None => {
                let current = load(&*self.parts.store).await.ok();
                self.stored = current.filter(|(_, current)| *current == outbox);
            }
        }
    }

    fn decisions(&self) -> Arc<Decisions> {
        self.parts.quorum.decisions()
    }
}

fn failover_id(namespace: &Namespace, version: FailoverVersion) -> String {
    format!("moved-{}-{version}", namespace.id)
}

/// When a namespace got its failover version, if that was a failover. A restored cluster takes a new version without
/// one.
fn last_failover_time(namespace: &Namespace, topology: &Topology) -> Option<Timestamp> {
    let ((at, version), earlier) = namespace.failover_history.split_last()?;
    let has_failed_over = match earlier.last() {
        Some((_, before)) => topology.owner(*before) != topology.owner(*version),
        // A namespace starts at a cluster's initial version, and its first failover stays within two increments.
        None => *version < topology.version_after_restore(topology.current(), FailoverVersion::EMPTY)?,
    };
    (has_failed_over && *version == namespace.placement.highest().version).then_some(*at)
}

async fn load(store: &dyn Store) -> Result<(Option<i64>, Outbox), Unavailable> {
    let Some((version, bytes)) = store.document(DOCUMENT).await? else { return Ok((None, Outbox::default())) };
    let outbox = Outbox::decode(bytes)
        .map_err(|error| Unavailable(format!("cannot decode the notification outbox: {error}")))?;
    Ok((Some(version), outbox))
}

/// The document that stores the outbox.
const DOCUMENT: &str = "notifications";

/// The singleton key of the host that sends notifications.
const SINGLETON: &str = "notifications";

/// How often this host checks whether it is the notifier.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The allowed clock skew between clusters. A failover may therefore be detected twice, but is still notified once.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(60);

/// The delay before a failed store operation is retried.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The initial and the maximum backoff of a receiver after a failed delivery.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
