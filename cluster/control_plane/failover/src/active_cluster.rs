//! What Temporal's own failover, `UpdateNamespace` with an active cluster, does before any record changes.
//!
//! The call forces a failover only if the active cluster is lost, or if the caller says so. Otherwise it hands the namespace over.
//! And no failover is forced to a cluster that would not serve the namespace, unless the caller says that too.

use std::{sync::Arc, time::Duration};

use failover_client::{Move, NotMoved, parse_placement, unheard_target};
use health::Liveness;
use metadata::service::{Delegated, Requester};
use multi_host::forwarding::Hops;
use proto::meridian::{
    failover::v1::{HandOverRequest, PlanFailoverRequest},
    shares::v1::{ForceMoveRequest, share_service_client::ShareServiceClient},
};
use quorum_driver::Author;
use replicator::command_line::CommandLine;
use replicator::{
    namespace::{Force, Namespace},
    placement::IdSet,
    time::{duration, proto_duration},
    version::{ClusterName, FailoverVersion},
};
use reports::{text::plural, time::format_duration};
use tokio::{
    select,
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};
use tonic::{Request, Status};

use crate::{DEFAULT_CATCH_UP, DEFAULT_MAX_PAUSE, Failovers, outage::outage};

/// A valid request to make a cluster active for a whole namespace.
pub struct ActiveClusterChange {
    /// The namespace.
    pub namespace: Arc<Namespace>,
    /// The cluster.
    pub to: ClusterName,
    /// Who asks, and on which terms.
    pub requester: Requester,
    /// Gets what was done. Nothing is forced once the receiver is gone.
    pub reply: oneshot::Sender<Result<Delegated, Status>>,
}

impl Failovers {
    /// Serves each change in a task of its own.
    pub async fn serve_active_cluster_changes(self, mut changes: mpsc::UnboundedReceiver<ActiveClusterChange>) {
        while let Some(ActiveClusterChange { namespace, to, requester, mut reply }) = changes.recv().await {
            let failovers = self.clone();
            (self.driver.spawn)(Box::pin(async move {
                select! {
                    biased;
                    () = reply.closed() => {}
                    done = Box::pin(failovers.change_active_cluster(&namespace, &to, requester)) => drop(reply.send(done)),
                }
            }));
        }
    }

    async fn change_active_cluster(
        &self,
        namespace: &Namespace,
        to: &ClusterName,
        Requester { name, force, timeout }: Requester,
    ) -> Result<Delegated, Status> {
        if namespace.placement.share_of(to).is_all() {
            return Ok(Delegated::No);
        }
        let (author, deadline) = (Author::named(name), timeout.map(|timeout| Instant::now() + timeout));
        // Temporal's handover pauses the writes by a call of its own, waits for the target, and then makes this call.
        let ends_callers_handover = namespace.replication_state.pause().is_some_and(|pause| pause.to.is_none());
        if force == Force::IfActiveIsDown && !ends_callers_handover {
            let mut versions = Vec::new();
            for (from, part) in Move::new(&namespace.name, &IdSet::ALL, to.as_str()).by_source(&namespace.placement) {
                versions.push(self.hand_over_unless_lost(&from.as_str().into(), &part, &author, deadline).await?);
            }
            if let Some(version) = versions.into_iter().collect::<Option<Vec<_>>>().into_iter().flatten().max() {
                return Ok(Delegated::Moved(version));
            }
        }
        self.check_target(&namespace.name, to, force).await?;
        let view = self.driver.metadata.clusters().view();
        match view.peers.get(to).filter(|peer| peer.temporal.is_none() && self.monitor.writability.fault().is_some()) {
            None => Ok(Delegated::No),
            Some(target) => {
                let (namespace, ids) = (namespace.name.clone(), IdSet::ALL.to_wire());
                let request = ForceMoveRequest { namespace, to_cluster: to.to_string(), ids, ..Default::default() };
                let mut client = ShareServiceClient::new(target.channel.clone());
                let moved = client.force_move(author.attach_to(Request::new(request))).await?;
                Ok(Delegated::MovedUnrecorded(parse_placement(moved.get_ref())?.highest().version))
            }
        }
    }

    /// Refuses a forced failover to a cluster that cannot be expected to serve the namespace.
    pub(crate) async fn check_target(&self, namespace: &str, to: &ClusterName, force: Force) -> Result<(), Status> {
        let is_peer = self.driver.metadata.clusters().view().peers.contains_key(to);
        if force == Force::Always || !is_peer {
            return Ok(());
        }
        let asked = Instant::now();
        let liveness = loop {
            let liveness = self.settled_liveness(to).await;
            // A frozen cluster counts as up until its next heartbeat is overdue.
            let is_fresh = self.contact(to).and_then(|it| it.last_answer).is_some_and(|age| age <= asked.elapsed());
            if liveness != Liveness::Up || is_fresh {
                break liveness;
            }
            sleep(POLL_INTERVAL).await;
        };
        match liveness {
            Liveness::Up | Liveness::HeardByOthers => Ok(()),
            Liveness::CannotWrite | Liveness::Down | Liveness::Unknown | Liveness::Undecided => {
                let problem = self.monitor.observe_self().problem(to);
                Err(unheard_target(&format!(
                    "{}, so nobody may serve namespace {namespace} after the failover. If this cluster is cut off and is to step \
                     down, run `{}`",
                    problem.unwrap_or_else(|| format!("cluster {to} does not respond")),
                    force_command(namespace, to.as_str()).flag("--unreachable-target")
                )))
            }
        }
    }

    /// Hands workflow IDs over. Returns their new version, or `None` if their cluster is lost, or is lost meanwhile.
    async fn hand_over_unless_lost(
        &self,
        from: &ClusterName,
        part: &Move,
        author: &Author,
        deadline: Option<Instant>,
    ) -> Result<Option<FailoverVersion>, Status> {
        if self.settled_liveness(from).await.is_lost() {
            return Ok(None);
        }
        let [catch_up, max_pause] = limits(deadline.map(|it| it.saturating_duration_since(Instant::now())));
        let [catch_up, max_pause] = [catch_up, max_pause].map(|limit| Some(proto_duration(limit)));
        let request = HandOverRequest { catch_up, max_pause, ..part.handover_request() };
        let handover = async {
            let begun = self.begin_handover(author, request).await;
            match begun.map_err(|status| (status.message().to_owned(), Outcome::NotMoved))?.end().await {
                Ok(ended) => Ok(FailoverVersion(ended.new_version)),
                Err(NotMoved::Ended(ended)) => Err((ended.reason, Outcome::NotMoved)),
                Err(unknown @ NotMoved::Unknown(_)) => Err((unknown.to_string(), Outcome::Unknown)),
            }
        };
        let until_lost = async {
            while !self.liveness(from).await.is_lost() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let (why, outcome) = select! {
            biased;
            result = handover => match result {
                Ok(version) => return Ok(Some(version)),
                Err(failure) => failure,
            },
            () = until_lost => return Ok(None),
        };
        if self.settled_liveness(from).await.is_lost() {
            return Ok(None);
        }
        let Move { namespace, to, .. } = part;
        Err(match outcome {
            Outcome::Unknown => Status::unavailable(why),
            Outcome::NotMoved => Status::failed_precondition(format!(
                "namespace {namespace} has not moved from {from} to {to}: {why}. {} A forced failover loses what {to} lacks: `{}`",
                self.describe_lag(from, part).await,
                force_command(namespace, to)
            )),
        })
    }

    /// What the target of a move lacks, as a sentence.
    async fn describe_lag(&self, from: &ClusterName, Move { namespace, ids, to, .. }: &Move) -> String {
        let request = PlanFailoverRequest {
            namespace: namespace.clone(),
            to_cluster: to.clone(),
            is_urgent: true,
            ids: ids.to_wire(),
        };
        let plan =
            timeout(LAG_TIMEOUT, Box::pin(self.route_plan(request, Hops::default()))).await.ok().and_then(Result::ok);
        match plan.map(|it| it.into_inner()).filter(|it| it.outage.is_none()).and_then(|it| it.exposure) {
            None => self.describe_newest_write(from, to).await,
            Some(lag) => format!(
                "The lag is {}{} of {}, and {}.",
                if lag.at_least || lag.is_unconfirmed { "at least " } else { "" },
                plural(lag.events, "event"),
                plural(lag.workflows, "workflow"),
                format_duration(duration(lag.age.as_ref()))
            ),
        }
    }

    /// What stands in for the lag if the active cluster does not tell it in time. Only the target knows what it has received.
    async fn describe_newest_write(&self, from: &ClusterName, to: &str) -> String {
        let is_target = self.driver.metadata.clusters().own().name.as_str() == to;
        let lags = timeout(LAG_TIMEOUT / 2, self.reconciler.lags.by_peer()).await.unwrap_or_default();
        match lags.get(from.as_str()).filter(|_| is_target).and_then(|lag| outage(lag).newest_write) {
            Some(written) => format!("The lag is all that {from} has written since {written}."),
            None => "The lag is unknown.".into(),
        }
    }

    /// What is known of a cluster after a heartbeat out of turn, and as soon as the heartbeats have decided.
    async fn settled_liveness(&self, cluster: &ClusterName) -> Liveness {
        if let Some(peer) = self.driver.metadata.clusters().view().peers.get(cluster) {
            self.monitor.heartbeats.refresh(peer).await;
        }
        loop {
            match self.liveness(cluster).await {
                Liveness::Undecided => sleep(POLL_INTERVAL).await,
                decided => return decided,
            }
        }
    }

    async fn liveness(&self, cluster: &ClusterName) -> Liveness {
        let seen = self.monitor.observe().await;
        let is_silent_peer = seen.peers.get(cluster).is_some_and(|it| !it.is_answering() && !it.has_other_database);
        let lacks_view_of_quorum = seen.quorum.members.is_empty() && !self.driver.quorum.decisions().members.is_empty();
        match seen.liveness(cluster) {
            // The witness may hear it.
            Liveness::Down if is_silent_peer && lacks_view_of_quorum => Liveness::Unknown,
            liveness => liveness,
        }
    }
}

/// What is known of a handover that has not succeeded.
enum Outcome {
    NotMoved,
    Unknown,
}

/// The time to catch up, and the longest pause, with which a handover ends while its caller still waits.
fn limits(time_left: Option<Duration>) -> [Duration; 2] {
    let Some(time_left) = time_left else { return [DEFAULT_CATCH_UP, DEFAULT_MAX_PAUSE] };
    let usable = time_left.saturating_sub(2 * LAG_TIMEOUT).max(time_left / 2).max(Duration::from_millis(2));
    let max_pause = DEFAULT_MAX_PAUSE.min(usable / 2);
    [DEFAULT_CATCH_UP.min(usable - max_pause), max_pause]
}

fn force_command(namespace: &str, to: &str) -> CommandLine {
    CommandLine::new("failover").operand(namespace).option("--to", to).flag("--force")
}

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LAG_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_leaves_its_caller_time_for_the_answer() {
        let seconds = |left: Option<u64>| limits(left.map(Duration::from_secs)).map(|it| it.as_secs_f64());
        assert_eq!(seconds(None), [60.0, 10.0]);
        assert_eq!(seconds(Some(600)), [60.0, 10.0]);
        assert_eq!(seconds(Some(30)), [18.0, 10.0]);
        assert_eq!(seconds(Some(10)), [4.0, 4.0]);
        assert_eq!(seconds(Some(2)), [0.5, 0.5]);
        assert_eq!(seconds(Some(0)), [0.001, 0.001]);
    }
}
