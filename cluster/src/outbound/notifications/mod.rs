//! Tells people and programs that a namespace moved or should move, and that a drill failed.
//!
//! What is to be told is first written down (`outbox`), and told again until it is taken (`delivery`). The cluster to which a
//! namespace moves, or should, tells it: that one lives. Of the hosts of a cluster, one does.

mod delivery;
mod outbox;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use config::Receiver;
use futures_util::future::join_all;
use hosts::Hosts;
use metadata::{Clusters, Namespaces};
use prost::Message as _;
use proto::meridian::{drill::v1::Drill, persistence::v1::Outbox};
use quorum::{Decisions, Deed, Kind};
use replicator::{
    ids::NamespaceId,
    namespace::Namespace,
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology},
};
use store::{Spawner, Store, Unavailable};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};
use tracing::{info, warn};

use self::outbox::Message;
use crate::{failover::quorum_member::Quorum, ports::Clock};

/// Takes what is to be told. Clones share everything.
#[derive(Clone)]
pub(crate) struct Notifications(Option<mpsc::UnboundedSender<News>>);

/// Something that may have to be told.
pub(crate) enum News {
    /// A namespace has changed.
    Namespace(Arc<Namespace>),
    /// A drill failed.
    Drill(Box<Drill>),
}

/// What it needs.
pub(crate) struct Parts {
    pub(crate) receivers: Vec<Receiver>,
    pub(crate) cluster: ClusterName,
    pub(crate) clusters: Clusters,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Clock,
    pub(crate) quorum: Quorum,
    /// `None`: this process is the whole cluster.
    pub(crate) hosts: Option<Hosts>,
}

impl Notifications {
    /// From now on tell what happens to namespaces, if there is anybody to tell.
    pub(crate) async fn start(parts: Parts, namespaces: &Namespaces, spawn: &Spawner) -> Self {
        if parts.receivers.is_empty() {
            return Self(None);
        }
        let (news, inbox) = mpsc::unbounded_channel();
        let changes = news.clone();
        let listener = move |namespace: &Arc<Namespace>| {
            if namespace.is_global {
                let _ = changes.send(News::Namespace(namespace.clone()));
            }
        };
        namespaces.listen(Box::new(listener)).await;
        let names = parts.receivers.iter().map(delivery::name).collect();
        let known = namespaces.list().into_iter().map(|namespace| (namespace.id, namespace)).collect();
        let teller = Teller { parts, names, kept: None, known, resting: BTreeMap::new() };
        spawn(Box::pin(teller.run(inbox)));
        Self(Some(news))
    }

    /// Something happened.
    pub(crate) fn tell(&self, news: News) {
        if let Some(sender) = &self.0 {
            let _ = sender.send(news);
        }
    }
}

struct Teller {
    parts: Parts,
    /// Those of the receivers, in their order.
    names: Vec<String>,
    /// The outbox and the version of its document, while this host is the one that tells.
    kept: Option<(Option<i64>, Outbox)>,
    known: BTreeMap<NamespaceId, Arc<Namespace>>,
    /// Receivers that did not take something: when to try again, and how long to wait then.
    resting: BTreeMap<String, (Instant, Duration)>,
}

impl Teller {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<News>) {
        let mut decided = self.parts.quorum.watch();
        let mut looked = Instant::now();
        loop {
            let again = self.resting.values().map(|(again, _)| *again).min();
            let next = again.map_or(looked + LOOK, |again| again.min(looked + LOOK));
            tokio::select! {
                news = inbox.recv() => match news {
                    Some(news) => self.hear(news).await,
                    None => return,
                },
                changed = decided.changed() => if changed.is_err() { return },
                () = sleep_until(next) => looked = Instant::now(),
            }
            if self.take_duty().await {
                self.look_at_journal().await;
                self.deliver().await;
            }
        }
    }

    /// Whether this host tells. Whoever begins to looks for what nobody noticed.
    async fn take_duty(&mut self) -> bool {
        if self.parts.hosts.as_ref().is_some_and(|hosts| !hosts.is_my_duty(DUTY)) {
            self.kept = None;
            return false;
        }
        if self.kept.is_some() {
            return true;
        }
        let kept = loop {
            match load(&*self.parts.store).await {
                Ok(kept) => break kept,
                Err(cause) => warn!(%cause, "what is to be told cannot be read"),
            }
            sleep(AGAIN).await;
        };
        let is_first = kept.0.is_none();
        let since = kept.1.looked.as_ref().map(Timestamp::from).unwrap_or_default() - MARGIN;
        self.kept = Some(kept);
        if is_first {
            let (now, index) = ((self.parts.clock)(), self.decisions().index);
            self.change(move |outbox| (outbox.looked, outbox.journal_index) = (Some(now.into()), index)).await;
            return true;
        }
        let topology = self.parts.clusters.view().federation.topology.clone();
        let is_missed = |namespace: &&Arc<Namespace>| {
            namespace.active == self.parts.cluster && last_move(namespace, &topology).is_some_and(|at| since < at)
        };
        for namespace in self.known.values().filter(is_missed).cloned().collect::<Vec<_>>() {
            self.note_move(None, &namespace).await;
        }
        true
    }

    async fn hear(&mut self, news: News) {
        match news {
            News::Namespace(namespace) => {
                let before = self.known.insert(namespace.id, namespace.clone());
                // A change of its clusters begins a failover history, too. After a restart that would look like a move.
                let stays = |before: &Arc<Namespace>| {
                    let is_same = before.failover_version == namespace.failover_version || !before.is_global;
                    is_same && before.active == namespace.active && before.failover_history.is_empty()
                };
                if before.as_ref().is_some_and(stays)
                    && !namespace.failover_history.is_empty()
                    && self.take_duty().await
                {
                    let id = id_of_move(&namespace, namespace.failover_version);
                    self.change(move |outbox| _ = outbox::notice(outbox, &id)).await;
                }
                let moved = before.filter(|before| before.active != namespace.active);
                if let Some(before) = moved.filter(|_| namespace.active == self.parts.cluster)
                    && self.take_duty().await
                {
                    self.note_move(Some(&before.active), &namespace).await;
                }
            }
            News::Drill(drill) => {
                if self.take_duty().await {
                    self.note_drill(&drill).await;
                }
            }
        }
    }

    /// Tell of a move that a namespace's record shows.
    async fn note_move(&mut self, from: Option<&ClusterName>, namespace: &Namespace) {
        let (name, version) = (&namespace.name, namespace.failover_version);
        let decisions = self.decisions();
        let is_this = |kind: &Kind| matches!(kind, Kind::Moved { version: decided, .. } if *decided == version);
        let deed = decisions.journal.iter().rev().find(|deed| deed.what == *name && is_this(&deed.kind));
        let at = namespace.failover_history.last().map_or_else(|| (self.parts.clock)(), |(at, _)| *at);
        self.note(self.moved(namespace, from, version, at, deed), at).await;
    }

    /// The message that a namespace came to this cluster. The record and the journal give it the same id.
    fn moved(
        &self,
        namespace: &Namespace,
        from: Option<&ClusterName>,
        version: FailoverVersion,
        at: Timestamp,
        deed: Option<&Deed>,
    ) -> Message {
        let (name, to) = (&namespace.name, &self.parts.cluster);
        let (who, why) = deed.map_or_else(Default::default, |deed| (deed.who.clone(), deed.why.clone()));
        let way = from.map_or_else(|| format!("to {to}"), |from| format!("from {from} to {to}"));
        let reason = if why.is_empty() { String::new() } else { format!(", because {why}") };
        let by = if who.is_empty() { String::new() } else { format!(" by {who}") };
        Message {
            id: id_of_move(namespace, version),
            event: "moved",
            text: format!("Namespace {name} was moved {way}{by}{reason}."),
            from: from.map(ToString::to_string),
            to: Some(to.to_string()),
            failover_version: Some(version.0),
            who,
            why,
            ..self.message(at, vec![name.clone()])
        }
    }

    async fn note_drill(&mut self, drill: &Drill) {
        let now = (self.parts.clock)();
        let message = Message {
            id: format!("drill-{}", drill.id),
            event: "drill-failed",
            text: format!("Drill {} of {} failed: {}", drill.id, drill.namespaces.join(", "), drill.finding),
            why: drill.finding.clone(),
            ..self.message(now, drill.namespaces.clone())
        };
        self.note(message, now).await;
    }

    /// Tell where the quorum has moved a namespace, or would. A record shows only the last of several quick moves.
    async fn look_at_journal(&mut self) {
        let decisions = self.decisions();
        let seen = self.kept.as_ref().map_or(0, |(_, outbox)| outbox.journal_index);
        for deed in decisions.journal.iter().filter(|deed| seen < deed.index) {
            let (name, why, index) = (&deed.what, &deed.why, deed.index);
            let message = match &deed.kind {
                Kind::Moved { from, to, version } if *to == self.parts.cluster => {
                    // It is told when the namespace is known here.
                    let Some(namespace) = self.known.values().find(|known| known.name == *name) else { continue };
                    self.moved(namespace, Some(from), *version, deed.at, Some(deed))
                }
                Kind::Advised(to) if *to == self.parts.cluster => Message {
                    id: format!("advised-{index}"),
                    event: "should-move",
                    text: format!("Namespace {name} should be moved to {to}, because {why}."),
                    to: Some(to.to_string()),
                    who: deed.who.clone(),
                    why: why.clone(),
                    ..self.message(deed.at, vec![name.clone()])
                },
                _ => continue,
            };
            self.note(message, deed.at).await;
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

    async fn note(&mut self, message: Message, at: Timestamp) {
        let (names, now) = (self.names.clone(), (self.parts.clock)());
        self.change(move |outbox| {
            if outbox::add(outbox, &message, now, &names) {
                let looked = outbox.looked.as_ref().map(Timestamp::from).unwrap_or_default();
                outbox.looked = Some(looked.max(at).into());
            }
        })
        .await;
    }

    /// Try every receiver that something waits for and that does not rest.
    async fn deliver(&mut self) {
        let now = (self.parts.clock)();
        let Some((_, outbox)) = &self.kept else { return };
        if outbox.notices.is_empty() {
            return;
        }
        let (outbox, resting) = (outbox.clone(), &self.resting);
        let is_due = |name: &String| resting.get(name).is_none_or(|(again, _)| *again <= Instant::now());
        let due = self.parts.receivers.iter().zip(&self.names).filter(|(_, name)| is_due(name));
        let rounds = due.map(async |(receiver, name)| {
            let mut taken = Vec::new();
            for notice in outbox.notices.iter().filter(|notice| notice.receivers.contains(name)) {
                match delivery::deliver(receiver, notice, now).await {
                    Ok(()) => taken.push(notice.id.clone()),
                    Err(problem) => return (name.clone(), taken, Some(problem)),
                }
            }
            (name.clone(), taken, None)
        });
        let rounds = join_all(rounds).await;
        for (name, _, problem) in &rounds {
            match problem {
                None => {
                    if self.resting.remove(name).is_some() {
                        info!(receiver = delivery::shown(name), "messages are taken again");
                    }
                }
                Some(problem) => {
                    let pause = self.resting.get(name).map_or(SHORTEST, |(_, pause)| (*pause * 2).min(LONGEST));
                    if pause == SHORTEST {
                        warn!(receiver = delivery::shown(name), problem, "a message is not taken; it is told again");
                    }
                    self.resting.insert(name.clone(), (Instant::now() + pause, pause));
                }
            }
        }
        let names = self.names.clone();
        self.change(move |outbox| {
            rounds.iter().for_each(|(name, taken, _)| outbox::taken(outbox, name, taken));
            for lost in outbox::tidy(outbox, &names, now) {
                let receivers: Vec<_> = lost.receivers.iter().map(|name| delivery::shown(name)).collect();
                warn!(id = lost.id, ?receivers, "a message was not taken for a day, and is dropped");
            }
        })
        .await;
    }

    /// Change the outbox, and write it. Another host may have become the one that tells; then it does this, too.
    async fn change(&mut self, change: impl FnOnce(&mut Outbox)) {
        let Some((version, mut outbox)) = self.kept.take() else { return };
        let before = outbox.clone();
        change(&mut outbox);
        if outbox == before {
            self.kept = Some((version, outbox));
            return;
        }
        let bytes = bytes::Bytes::from(outbox.encode_to_vec());
        let written = loop {
            match self.parts.store.put_document(DOCUMENT, version, bytes.clone()).await {
                Ok(written) => break written,
                Err(cause) => warn!(%cause, "what is to be told cannot be written"),
            }
            sleep(AGAIN).await;
        };
        match written {
            Some(version) => self.kept = Some((Some(version), outbox)),
            // A write whose outcome was not known may have come through.
            None => {
                let there = load(&*self.parts.store).await.ok();
                self.kept = there.filter(|(_, there)| *there == outbox);
            }
        }
    }

    fn decisions(&self) -> Arc<Decisions> {
        self.parts.quorum.decisions()
    }
}

fn id_of_move(namespace: &Namespace, version: FailoverVersion) -> String {
    format!("moved-{}-{version}", namespace.id)
}

/// When a namespace got its failover version, if that was a move. A restored cluster takes a new version without one.
fn last_move(namespace: &Namespace, topology: &Topology) -> Option<Timestamp> {
    let ((at, version), earlier) = namespace.failover_history.split_last()?;
    let has_moved = match earlier.last() {
        Some((_, before)) => topology.owner(*before) != topology.owner(*version),
        // A namespace begins under the first version of a cluster, and its first failover stays within two rounds.
        None => *version < topology.leap(topology.current(), FailoverVersion::EMPTY)?,
    };
    (has_moved && *version == namespace.failover_version).then_some(*at)
}

async fn load(store: &dyn Store) -> Result<(Option<i64>, Outbox), Unavailable> {
    let Some((version, bytes)) = store.document(DOCUMENT).await? else { return Ok((None, Outbox::default())) };
    let outbox = Outbox::decode(bytes).map_err(|error| Unavailable(format!("what is to be told: {error}")))?;
    Ok((Some(version), outbox))
}

/// The document in which the outbox is.
const DOCUMENT: &str = "notifications";

/// The duty of the host that tells.
const DUTY: &str = "notifications";

/// How often it is looked whether this host has to tell.
const LOOK: Duration = Duration::from_secs(5);

/// Clocks of clusters may differ by this much, or a failover may be noticed twice; it is still told once.
const MARGIN: Duration = Duration::from_secs(60);

/// How long to wait before the store is asked again.
const AGAIN: Duration = Duration::from_secs(1);

/// How long a receiver rests that did not take a message, at first and at most.
const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(300);
