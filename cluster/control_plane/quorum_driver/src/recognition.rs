//! Members of the quorum recognise each other by the names in their certificates.
//!
//! The log lists the members. But a member must also hear from those that its own log does not have yet. So a cluster also asks its
//! peers, and a witness has the names in its configuration.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use environment::Spawner;
use futures_util::future::join_all;
use proto::meridian::quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient};
use store::{Store, Unavailable};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tracing::{info, warn};

use crate::{Quorum, Service};

/// Whether a caller's certificate has a member's name.
pub type HasName<'a> = &'a dyn Fn(&str) -> bool;

/// The members that a cluster admits to the members' methods.
pub struct KnownMembers {
    service: Service,
    /// The witnesses in the cluster's configuration.
    declared: Vec<String>,
    /// The members that the peers or the cluster's backup know, and until when that counts.
    learned: Mutex<Option<(BTreeSet<String>, Instant)>>,
    has_unknown_caller: Notify,
}

impl KnownMembers {
    /// Starts asking the peers whenever an unknown member calls.
    #[must_use]
    pub fn start(service: Service, declared: Vec<String>) -> Arc<Self> {
        let known = Arc::new(Self { service, declared, learned: Mutex::default(), has_unknown_caller: Notify::new() });
        (known.service.transport.spawn)(Box::pin(known.clone().learn()));
        known
    }

    /// Whether a caller is a member. A member that is denied calls again.
    pub fn includes(&self, has_name: HasName<'_>) -> bool {
        let is_learned = |(names, until): &(BTreeSet<String>, Instant)| {
            Instant::now() < *until && names.iter().any(|name| has_name(name))
        };
        let is_member = self.service.quorum.decisions().members.values().any(|it| has_name(it.name.as_str()))
            || self.declared.iter().any(|name| has_name(name))
            || lock(&self.learned).as_ref().is_some_and(is_learned);
        if !is_member {
            self.has_unknown_caller.notify_one();
        }
        is_member
    }

    async fn learn(self: Arc<Self>) {
        let Some(clusters) = self.service.transport.clusters.clone() else { return };
        loop {
            self.has_unknown_caller.notified().await;
            let view = clusters.view();
            let answers = join_all(view.peers.values().filter(|peer| peer.temporal.is_none()).map(async |peer| {
                let mut client = QuorumServiceClient::new(peer.channel.clone());
                Some(
                    timeout(LEARN_INTERVAL, client.get_quorum(GetQuorumRequest {}))
                        .await
                        .ok()?
                        .ok()?
                        .into_inner()
                        .members,
                )
            }));
            let mut names = BTreeSet::from_iter(answers.await.into_iter().flatten().flatten().map(|it| it.name));
            let backup = self.service.group_view().await.ok().and_then(|view| view.backup);
            names.extend(backup.iter().flat_map(|it| it.members.values()).map(|it| it.name.to_string()));
            *lock(&self.learned) = Some((names, Instant::now() + LEARNED_FOR));
            sleep(LEARN_INTERVAL).await;
        }
    }
}

/// The callers that a witness admits.
///
/// The members of a stored quorum may have certificates with other names than their own. Unless its members are
/// configured, a witness therefore denies nobody until every member has called it under its own name.
pub struct WitnessCallers {
    own_name: String,
    configured: Vec<String>,
    quorum: Quorum,
    store: Arc<dyn Store>,
    spawn: Spawner,
    /// The members that have called under their own names since the process started.
    seen: Mutex<BTreeSet<String>>,
    have_all_names: AtomicBool,
    has_warned: AtomicBool,
}

impl WitnessCallers {
    /// Reads what the witness has found out before.
    ///
    /// # Errors
    ///
    /// If the store is unavailable.
    pub async fn load(
        own_name: &str,
        configured: Vec<String>,
        quorum: Quorum,
        store: Arc<dyn Store>,
        spawn: Spawner,
    ) -> Result<Self, Unavailable> {
        let have_all_names = store.document(DOCUMENT).await?.is_some().into();
        let (own_name, seen, has_warned) = (own_name.to_owned(), Mutex::default(), AtomicBool::default());
        Ok(Self { own_name, configured, quorum, store, spawn, seen, have_all_names, has_warned })
    }

    /// Whether a caller has the certificate of a member.
    pub fn is_member(&self, has_name: HasName<'_>) -> bool {
        let decisions = self.quorum.decisions();
        let others = || decisions.members.values().map(|it| it.name.as_str()).filter(|name| *name != self.own_name);
        let is_listed = others().any(has_name);
        if is_listed && !self.have_all_names.load(Relaxed) {
            let mut seen = lock(&self.seen);
            seen.extend(others().filter(|name| has_name(name)).map(str::to_owned));
            if others().all(|name| seen.contains(name)) {
                self.require_names();
            }
        }
        is_listed || self.configured.iter().any(|name| has_name(name))
    }

    /// Whether callers that are not recognised as members are admitted too. `has_certificate`: this one has presented a certificate.
    pub fn admits_others(&self, has_certificate: bool) -> bool {
        let has_members = !self.quorum.decisions().members.is_empty();
        let admits = self.configured.is_empty() && !(has_members && self.have_all_names.load(Relaxed));
        if admits && has_members && has_certificate && !self.has_warned.swap(true, Relaxed) {
            warn!(
                "a caller was admitted whose certificate names no member of the quorum; set witness.members to deny such callers"
            );
        }
        admits
    }

    fn require_names(&self) {
        self.have_all_names.store(true, Relaxed);
        info!("every member's certificate has the member's name; other callers are denied from now on");
        let store = self.store.clone();
        (self.spawn)(Box::pin(async move {
            // If the write fails, the next process finds that out again.
            _ = store.put_document(DOCUMENT, None, Bytes::from_static(b"yes")).await;
        }));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// It exists once every member has called the witness under its own name.
const DOCUMENT: &str = "members-have-names";

const LEARN_INTERVAL: Duration = Duration::from_secs(2);
/// By then the cluster's own log has the member, or the member was removed.
const LEARNED_FOR: Duration = Duration::from_secs(60);
