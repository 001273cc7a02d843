//! What a namespace needs some time after the call that has registered or deleted it: its default policy, its erasure, and the end of
//! its policy. The records say what is due, so a restart or a failover loses none of that.

use std::{sync::Arc, time::Duration};

use config::{Mode, Policy};
use history::History;
use metadata::service::NamespaceCalls;
use monitoring::doctor::Monitor;
use proto::meridian::quorum::v1::{SetPolicyRequest, quorum_service_server::QuorumService};
use replicator::{
    clock_trust::ClockTrust,
    namespace::{Namespace, removal},
    time::Timestamp,
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tonic::{Code, Status};
use tracing::{debug, info};

use crate::setup::{apply_policy, signed};

pub(crate) struct Upkeep {
    /// The default policy of a declared deployment.
    pub(crate) defaults: Option<Policy>,
    /// Knows how far the clocks are trusted.
    pub(crate) history: History,
    pub(crate) namespaces: NamespaceCalls,
    pub(crate) quorum: quorum_driver::Service,
    pub(crate) monitor: Monitor,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Chore {
    SetDefaultPolicy,
    /// The namespace is deleted, and can be restored until this time.
    EraseAt(Timestamp),
    /// The namespace is erased, and the quorum still watches over it.
    EndPolicy,
}

/// What is to be done for a namespace. `has_policy`: the quorum has one for it, other than manual.
fn chore_of(namespace: &Namespace, has_policy: bool) -> Option<Chore> {
    match namespace.restorable() {
        // A cluster that was cut off may have protected the namespace.
        Some(_) if removal::is_protected(&namespace.data) => None,
        Some(restorable) => Some(Chore::EraseAt(restorable.until)),
        None if namespace.is_removed() => has_policy.then_some(Chore::EndPolicy),
        None => namespace.data.contains_key(Namespace::DEFAULT_POLICY_KEY).then_some(Chore::SetDefaultPolicy),
    }
}

/// Whether the time to restore a deleted namespace is surely over.
fn is_due_for_erasure(namespace: &Namespace, trust: &ClockTrust, now: Timestamp) -> bool {
    let deleted = namespace.deletion.as_ref().zip(namespace.restorable());
    deleted.is_some_and(|(deletion, restorable)| trust.has_passed(deletion.time, restorable.until, now))
}

impl Upkeep {
    /// Runs for as long as the process does.
    pub(crate) async fn run(self) {
        let (namespaces, changed) = (self.monitor.metadata.namespaces(), Arc::new(Notify::new()));
        let notify = changed.clone();
        namespaces.listen(Box::new(move |it| chore_of(it, true).into_iter().for_each(|_| notify.notify_one()))).await;
        loop {
            let mut pause = IDLE_INTERVAL;
            for id in Vec::from_iter(namespaces.list().iter().map(|it| it.id)) {
                let Some(namespace) = namespaces.get_by_id(id) else { continue };
                let has_policy = self
                    .monitor
                    .quorum
                    .decisions()
                    .namespaces
                    .get(&id)
                    .is_some_and(|it| it.policy.mode != quorum::Mode::Manual);
                let Some(chore) = chore_of(&namespace, has_policy) else { continue };
                pause = pause.min(self.attempt(&namespace, chore).await);
            }
            tokio::select! {
                biased;
                () = changed.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Does a chore if it is due, and is that of this process. Returns when to look at the namespace again.
    async fn attempt(&self, namespace: &Namespace, chore: Chore) -> Duration {
        let now = (self.monitor.frontend.clock)();
        let work = match chore {
            Chore::EraseAt(time) if now < time => return time.since(now),
            _ if !self.is_responsible(namespace) => return RETRY_INTERVAL,
            Chore::SetDefaultPolicy => timeout(CHORE_TIMEOUT, Box::pin(self.set_default_policy(namespace))).await,
            Chore::EraseAt(_) => timeout(CHORE_TIMEOUT, Box::pin(self.erase(namespace))).await,
            Chore::EndPolicy => timeout(CHORE_TIMEOUT, self.end_policy(namespace)).await,
        };
        if let Err(status) = work.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
            debug!(namespace = namespace.name, ?chore, cause = status.message(), "the upkeep of a namespace waits");
        }
        RETRY_INTERVAL
    }

    /// One process of the active cluster does the chores. If that cluster has left for good, every other cluster does.
    fn is_responsible(&self, namespace: &Namespace) -> bool {
        let (view, active) = (self.monitor.metadata.clusters().view(), &namespace.home().cluster);
        !view.peers.contains_key(active)
            && self.quorum.hosts.as_ref().is_none_or(|hosts| hosts.is_my_singleton("namespace upkeep"))
    }

    async fn set_default_policy(&self, namespace: &Namespace) -> Result<(), Status> {
        // An operator, or the policy file, may have been first.
        let has_policy = self.monitor.quorum.decisions().namespaces.contains_key(&namespace.id);
        if let Some(defaults) = self.defaults.as_ref().filter(|_| !has_policy && namespace.is_replicated()) {
            let order = defaults.order.iter().filter(|name| namespace.is_on(&name.as_str().into())).cloned().collect();
            let policy = Policy { namespace: namespace.name.clone(), order, ..defaults.clone() };
            apply_policy(&self.namespaces, &self.quorum, namespace, &policy, "it is the default of the deployment")
                .await?;
        }
        let unmark = procedures::policies::data_update(&namespace.name, Namespace::DEFAULT_POLICY_KEY, String::new());
        self.namespaces.update(unmark).await.map(drop)
    }

    /// Erases a deleted namespace once every other cluster has said that nobody has restored the namespace there.
    async fn erase(&self, namespace: &Namespace) -> Result<(), Status> {
        let trust = self.history.clock_trust();
        if !is_due_for_erasure(namespace, &trust, (self.monitor.frontend.clock)()) {
            return Err(Status::failed_precondition("a clock may be wrong, or may have been"));
        }
        let (metadata, view) = (&self.monitor.metadata, self.monitor.metadata.clusters().view());
        for peer in
            Vec::from_iter(namespace.members().filter_map(|it| view.peers.get(it)).filter(|it| it.temporal.is_none()))
        {
            match metadata.fetch_namespace(namespace.id, peer.id).await {
                Err(status) if status.code() != Code::NotFound => return Err(status),
                Ok(()) | Err(_) => {}
            }
        }
        let erased = metadata.namespaces().change_if(namespace.name.clone(), move |old, now, federation| {
            let is_due = is_due_for_erasure(old, &trust, now);
            if is_due { removal::remove(old, |_| false, federation) } else { Ok(None) }
        });
        if erased.await?.is_some() {
            info!(namespace = namespace.name, "the time to restore the deleted namespace is over; erasing its runs");
        }
        Ok(())
    }

    async fn end_policy(&self, namespace: &Namespace) -> Result<(), Status> {
        let manual = procedures::policies::request(&Policy::of_mode(&namespace.name, Mode::Manual));
        let request = SetPolicyRequest { reason: "the namespace is erased".into(), ..manual };
        self.quorum.set_policy(signed(request)).await.map(drop)
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A process may learn the quorum's decisions after the records, and the wall clock may be set.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const CHORE_TIMEOUT: Duration = Duration::from_secs(15);
