//! Members of the quorum recognise each other by the names in their certificates.
//!
//! The log lists the members. But a member must also hear from those that its own log does not have yet. So a cluster also asks its
//! peers, and a witness has the names in its configuration.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use proto::meridian::quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::{Quorum, Service};

/// Whether a caller's certificate is that of the member with a name and an address.
pub type IsCallers<'a> = &'a dyn Fn(&str, &str) -> bool;

/// The names of members, and their addresses. An address that is not known is empty.
type Members = BTreeSet<(String, String)>;

/// The members that a cluster admits to the members' methods.
pub struct KnownMembers {
    service: Service,
    /// The other clusters and the witnesses in the cluster's configuration.
    declared: Members,
    /// The members that the peers or the cluster's backup know, and until when that counts.
    learned: Mutex<Option<(Members, Instant)>>,
    has_unknown_caller: Notify,
}

impl KnownMembers {
    /// Starts asking the peers whenever an unknown member calls.
    #[must_use]
    pub fn start(service: Service, declared: Members) -> Arc<Self> {
        let known = Arc::new(Self { service, declared, learned: Mutex::default(), has_unknown_caller: Notify::new() });
        (known.service.transport.spawn)(Box::pin(known.clone().learn()));
        known
    }

    /// Whether a caller is a member. A member that is denied calls again.
    pub fn includes(&self, is_callers: IsCallers<'_>) -> bool {
        let is_among = |members: &Members| members.iter().any(|(name, address)| is_callers(name, address));
        let is_member = self.service.quorum.lists(is_callers)
            || is_among(&self.declared)
            || lock(&self.learned)
                .as_ref()
                .is_some_and(|(members, until)| Instant::now() < *until && is_among(members));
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
            let mut names =
                BTreeSet::from_iter(answers.await.into_iter().flatten().flatten().map(|it| (it.name, String::new())));
            let backup = self.service.group_view().await.ok().and_then(|view| view.backup);
            names.extend(
                backup.iter().flat_map(|it| it.members.values()).map(|it| (it.name.to_string(), it.address.clone())),
            );
            *lock(&self.learned) = Some((names, Instant::now() + LEARNED_FOR));
            sleep(LEARN_INTERVAL).await;
        }
    }
}

impl Quorum {
    /// Whether a caller has the certificate of a member that the log lists.
    pub fn lists(&self, is_callers: IsCallers<'_>) -> bool {
        self.decisions().members.values().any(|it| is_callers(it.name.as_str(), &it.address))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

const LEARN_INTERVAL: Duration = Duration::from_secs(2);
/// By then the cluster's own log has the member, or the member was removed.
const LEARNED_FOR: Duration = Duration::from_secs(60);
