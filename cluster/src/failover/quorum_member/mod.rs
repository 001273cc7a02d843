//! The quorum's member of this cluster, or of a witness: what surrounds the [`quorum::Member`], which decides everything.
//!
//! One task has the member (`driver`). What it wants to be sent goes through `ways`, what is decided becomes true in the
//! namespaces through `follower`, and `health` says how the cluster is. After a backup was restored, `restore` says how
//! each namespace goes on. [`Quorum`] is how the rest of the cluster asks for something and learns for which namespaces it
//! may answer.

mod author;
mod driver;
mod follower;
mod health;
mod restore;
mod service;
mod ways;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use frontend::{Lease, NoLease};
use metadata::Namespaces;
use quorum::{Denied, Mode, Policy, Steady, Tenancy, Tenure, What, order::Move};
use replicator::{
    ids::NamespaceId,
    namespace::{Federation, Namespace, Refusal, handover::change},
    version::{ClusterName, FailoverVersion},
};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use self::driver::Event;
pub(crate) use self::{
    author::Author,
    driver::{Parts, start},
    follower::start as follow,
    health::start as watch_health,
    restore::arbiter,
    service::Service,
    ways::Ways,
};

/// Tells the time on a clock that nobody sets and that goes on while the machine sleeps.
pub type SteadyClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// How the quorum stands.
pub(crate) struct Standing {
    /// Whether it can decide.
    pub(crate) is_led: bool,
    /// How many members can be lost before it cannot.
    pub(crate) spare: usize,
    /// How long this cluster may answer for what it has.
    pub(crate) lease: Duration,
}

/// A member that was heard within this time is there.
const HEARD: Duration = Duration::from_secs(2);

/// The way to the member. Clones share it.
#[derive(Clone)]
pub(crate) struct Quorum {
    cluster: ClusterName,
    events: mpsc::UnboundedSender<Event>,
    tenure: watch::Receiver<Arc<Tenure>>,
    /// Whether there is anything for which the cluster may have to ask.
    governs: Arc<AtomicBool>,
    steady: SteadyClock,
}

impl Quorum {
    /// Tells the frontend for which namespaces the cluster may answer.
    pub(crate) fn lease(&self, namespaces: &Namespaces) -> Lease {
        let (quorum, namespaces) = (self.clone(), namespaces.clone());
        Arc::new(move |namespace| {
            if quorum.governs.load(Ordering::Relaxed) {
                quorum.check(namespace)?;
            }
            // The caller's copy may be from before the namespace went on.
            let is_waiting = |namespace: &Namespace| namespaces.is_waiting(namespace);
            if is_waiting(namespace) && namespaces.get_by_id(namespace.id).is_none_or(|now| is_waiting(&now)) {
                let (name, cluster) = (&namespace.name, &quorum.cluster);
                let text = format!(
                    "cluster {cluster} was restored from a backup, and asks the others about namespace {name}, try again"
                );
                return Err(NoLease { text, active: None });
            }
            Ok(())
        })
    }

    fn check(&self, namespace: &Namespace) -> Result<(), NoLease> {
        let now = Steady((self.steady)());
        let tenure = self.tenure.borrow();
        tenure.check(&self.cluster, namespace.id, namespace.failover_version, now).map_err(|denied| {
            let (name, cluster) = (&namespace.name, &self.cluster);
            match denied {
                Denied::Elsewhere(active) => {
                    NoLease { text: format!("namespace {name} is active in cluster {active}"), active: Some(active) }
                }
                Denied::Moving => NoLease { text: format!("namespace {name} is moving, try again"), active: None },
                Denied::CutOff => NoLease {
                    text: format!(
                        "cluster {cluster} does not reach a majority of the quorum that decides about namespace {name}, \
                         try again"
                    ),
                    active: None,
                },
                Denied::Alone => NoLease {
                    text: format!("no other cluster confirms writes of namespace {name}, as its policy wants, try again"),
                    active: None,
                },
                Denied::Restored => NoLease {
                    text: format!(
                        "cluster {cluster} was restored from a backup, and waits for the quorum to take it back, try again"
                    ),
                    active: None,
                },
            }
        })
    }

    /// Everything that is decided, as far as this cluster knows.
    pub(crate) fn decisions(&self) -> Arc<quorum::Decisions> {
        self.tenure.borrow().decisions.clone()
    }

    /// Changes whenever something is decided.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Tenure>> {
        self.tenure.clone()
    }

    /// Whether every move of a namespace is a decision of the quorum.
    pub(crate) fn moves(&self, namespace: NamespaceId) -> bool {
        let tenure = self.tenure.borrow();
        tenure.decisions.namespaces.get(&namespace).is_some_and(|governed| governed.policy.mode == Mode::Automatic)
    }

    /// Have a namespace moved, and wait until this cluster knows it. Answers its failover version.
    ///
    /// `is_yielded`: this cluster has it and answers no more.
    ///
    /// # Errors
    ///
    /// Why it is not moved, or that this is not known.
    pub(crate) async fn shift(
        &self,
        namespace: &Namespace,
        to: &ClusterName,
        who: &str,
        why: &str,
        is_yielded: bool,
    ) -> Result<FailoverVersion, Status> {
        let governed = self.tenure.borrow().decisions.namespaces.get(&namespace.id).cloned();
        let Some(governed) = governed else {
            return Err(Status::failed_precondition("the quorum does not decide about the namespace"));
        };
        if governed.holder == *to {
            return Ok(governed.version);
        }
        let wanted = Move {
            namespace: namespace.id,
            revision: governed.revision,
            from: governed.holder,
            to: to.clone(),
            version: namespace.failover_version,
            is_seizure: false,
            is_complete: is_yielded,
        };
        self.wish(who, why, What::Move(wanted), is_yielded).await?;
        let decisions = self.tenure.borrow().decisions.clone();
        let now = decisions.namespaces.get(&namespace.id).filter(|governed| governed.holder == *to);
        now.map(|governed| governed.version).ok_or_else(|| Status::aborted("there was another failover meanwhile"))
    }

    /// Wait until the cluster that has a namespace under a version, or a higher one, has accepted it.
    pub(crate) async fn accepted(&self, namespace: NamespaceId, version: FailoverVersion) {
        let mut tenure = self.tenure.clone();
        let is_accepted = |tenure: &Arc<Tenure>| {
            tenure.decisions.namespaces.get(&namespace).is_none_or(|governed| {
                version < governed.version || version == governed.version && governed.tenancy != Tenancy::Vacant
            })
        };
        // The sender ends with the process.
        let _ = tenure.wait_for(is_accepted).await;
    }

    /// Make this cluster the active one of a namespace although no majority is there.
    ///
    /// # Errors
    ///
    /// When there is a majority.
    async fn force(&self, namespaces: &Namespaces, namespace: &Namespace) -> Result<FailoverVersion, Status> {
        let here = self.cluster.clone();
        let take = move |old: &Namespace, now, federation: &Federation| {
            let next = federation.topology.next_version(&here, FailoverVersion(old.failover_version.0 + 1));
            let version = next.expect("it is a known cluster");
            change::decided(old, &here, version, now, federation)
                .ok_or_else(|| Refusal::InvalidArgument("there was another failover meanwhile".into()))
        };
        let taken = namespaces.change(namespace.name.clone(), take).await?;
        let _ = self.events.send(Event::Force(taken.id, taken.failover_version));
        Ok(taken.failover_version)
    }

    /// Whether the quorum can decide, and what this cluster may do.
    ///
    /// # Errors
    ///
    /// When there is no quorum.
    pub(crate) async fn standing(&self) -> Result<Standing, Status> {
        if self.tenure.borrow().decisions.members.is_empty() {
            return Err(Status::failed_precondition("there is no quorum"));
        }
        let (answer, look) = oneshot::channel();
        let look = self.ask(Event::Look(answer), look).await?;
        let voters = look.members.iter().filter(|(_, votes, ..)| *votes);
        let present = voters.clone().filter(|(_, _, heard, _)| heard.is_some_and(|ago| ago < HEARD)).count();
        let spare = present.saturating_sub(voters.count() / 2 + 1);
        Ok(Standing { is_led: look.leader.is_some(), spare, lease: look.lease.unwrap_or_default() })
    }

    /// Have something decided.
    async fn wish(&self, who: &str, why: &str, what: What, is_yielded: bool) -> Result<(), Status> {
        let (answer, verdict) = oneshot::channel();
        let event = Event::Wish { who: who.to_owned(), why: why.to_owned(), what, is_yielded, answer };
        self.ask(event, verdict).await?.map_err(Status::failed_precondition)
    }

    async fn ask<T>(&self, event: Event, answer: oneshot::Receiver<T>) -> Result<T, Status> {
        let gone = || Status::unavailable("the quorum's member of this cluster has stopped; see the log");
        self.events.send(event).map_err(|_| gone())?;
        answer.await.map_err(|_| gone())
    }

    /// Give a namespace a policy.
    async fn set_policy(&self, namespace: &Namespace, policy: Policy, who: &str, why: &str) -> Result<(), Status> {
        let what = What::SetPolicy {
            namespace: namespace.id,
            name: namespace.name.clone(),
            policy,
            holder: namespace.active.clone(),
            version: namespace.failover_version,
        };
        self.wish(who, why, what, false).await
    }
}
