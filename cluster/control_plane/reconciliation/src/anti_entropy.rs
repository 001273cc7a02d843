//! Compares each namespace with each of its other clusters in the background, and copies back what this cluster lacks.
//!
//! One host does that, for one namespace at a time and at the pace of a resync. A cluster repairs only itself. If its peer
//! lacks something, the peer sees that in the replicated results, and compares in turn.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use documents::{
    document::Document,
    scrubs::repairs,
    verifications::{Pair, pair},
};
use futures_util::{TryStreamExt, future::BoxFuture};
use proto::meridian::{
    status::v1::{
        GetReplicationStatusRequest, GetReplicationStatusResponse, status_service_client::StatusServiceClient,
        status_service_server::StatusService,
    },
    verification::v1::{
        Damage, Kind, ListRunDigestsRequest, Remedy, Repair, RepairRunRequest, RunDigest, RunName, Verification,
        Verifications, VerifyNamespaceRequest, verification_service_client::VerificationServiceClient,
        verification_service_server::VerificationService, verify_namespace_response::Found,
    },
};
use replicator::{
    namespace::Namespace,
    version::{ClusterName, FailoverVersion},
};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};
use tracing::{info, warn};

use crate::{
    Reconciler,
    comparison::{compare, may_have_expired},
    digests, repair, scrubbing,
};

/// The background task.
pub struct AntiEntropy {
    /// Reads and repairs this cluster's runs.
    pub here: Reconciler,
    /// The results of anti-entropy.
    pub results: Document<Verifications>,
}

/// This process's last attempt to verify a pair.
#[derive(Clone, Copy)]
struct Attempt {
    time: Instant,
    /// How many attempts in a row have not finished, or have left differences. The cause may be as brief as a full disk.
    failures: u32,
}

/// What became of a run that differed.
enum Outcome {
    Equal,
    Repaired,
    /// This cluster has lost nothing: it has copied events whose writer went away before it had sent them here.
    Relayed,
    Different,
}

impl AntiEntropy {
    /// Runs for as long as the process does. Each start verifies everything, because a store is most often damaged while
    /// its cluster is down. A repair, here or at a peer, makes a verification due too.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (own, mut attempts) =
                (self.here.metadata.clusters().own().name.clone(), BTreeMap::<Pair, Attempt>::new());
            let mut known_repairs = BTreeSet::new();
            loop {
                sleep(CHECK_INTERVAL).await;
                let all_repairs = repairs(&self.here.scrubbing.results.get());
                for repair in all_repairs.difference(&known_repairs) {
                    attempts.remove(&pair(&repair.namespace, own.as_str(), &repair.cluster));
                }
                known_repairs = all_repairs;
                if self.here.scrubbing.needs_comparison.swap(false, Relaxed) {
                    attempts.clear();
                }
                let (results, mut unstored, before) = (self.results.get(), Vec::new(), std::mem::take(&mut attempts));
                let known = BTreeMap::from_iter(
                    results.entries.iter().map(|it| (pair(&it.namespace, &it.cluster, &it.peer), it)),
                );
                let mut unready = Vec::new();
                for namespace in
                    self.here.metadata.namespaces().list().iter().filter(|it| it.is_on(&own) && !it.is_removed())
                {
                    for peer in namespace.clusters.iter().filter(|peer| **peer != own) {
                        let key = pair(&namespace.name, own.as_str(), peer.as_str());
                        let mut last = before.get(&key).copied();
                        let is_due =
                            is_due(last, known.get(&key).map_or(0, |it| it.different)) && !unready.contains(peer);
                        if is_due && !self.may_verify(namespace, peer).await {
                            unready.push(peer.clone());
                        } else if is_due {
                            let result = self.verify_and_recheck(namespace, peer).await.inspect_err(|status| {
                            info!(namespace = namespace.name, %peer, status = status.message(), "a verification did not finish");
                        });
                            let is_equal = result.as_ref().is_ok_and(|it| it.different == 0);
                            let failures =
                                if is_equal { 0 } else { last.map_or(0, |it| it.failures).saturating_add(1) };
                            last = Some(Attempt { time: Instant::now(), failures });
                            unstored.extend(result);
                            if BATCH_SIZE <= unstored.len() {
                                self.store(&mut unstored).await;
                            }
                            sleep(PAUSE).await;
                        }
                        attempts.extend(last.map(|last| (key, last)));
                    }
                }
                self.store(&mut unstored).await;
            }
        })
    }

    /// Differences are expected while either side is away, or is being resynced.
    async fn may_verify(&self, namespace: &Namespace, peer: &ClusterName) -> bool {
        let channel = self
            .here
            .metadata
            .clusters()
            .view()
            .peers
            .get(peer)
            .filter(|it| it.temporal.is_none())
            .map(|it| it.channel.clone());
        let Some(channel) = channel.filter(|_| self.results.is_owner()) else { return false };
        let (own, mut client) =
            (self.here.metadata.clusters().own().name.to_string(), StatusServiceClient::new(channel));
        let is_settled = |status: Response<GetReplicationStatusResponse>, other: &str| {
            let status = status.into_inner();
            status.catching_up.iter().all(|it| it.namespace != namespace.name)
                && status
                    .peers
                    .iter()
                    .any(|it| it.cluster_name == other && it.connected && !it.has_gap && it.seeding_namespaces == 0)
        };
        let request = || Request::new(GetReplicationStatusRequest {});
        self.here.lags.get_replication_status(request()).await.is_ok_and(|it| is_settled(it, peer.as_str()))
            && client.get_replication_status(request()).await.is_ok_and(|it| is_settled(it, &own))
    }

    /// A repair is followed by a second comparison, which shows what it has left.
    async fn verify_and_recheck(&self, namespace: &Namespace, peer: &ClusterName) -> Result<Verification, Status> {
        let (first, copied) = self.verify(namespace, peer).await?;
        if copied == 0 {
            return Ok(first);
        }
        Ok(match self.verify(namespace, peer).await {
            Ok((second, _)) => Verification { last_repair: first.last_repair.or(second.last_repair), ..second },
            Err(_) => Verification { different: first.different + copied, ..first },
        })
    }

    /// Also returns the number of runs of which events were copied.
    async fn verify(&self, namespace: &Namespace, peer: &ClusterName) -> Result<(Verification, i64), Status> {
        let request = VerifyNamespaceRequest {
            namespace: namespace.name.clone(),
            cluster_name: peer.to_string(),
            ..Default::default()
        };
        let mut findings = self.here.verify_namespace(Request::new(request)).await?.into_inner();
        let cluster = self.here.metadata.clusters().own().name.to_string();
        let mut result = Verification {
            namespace: namespace.name.clone(),
            cluster: cluster.clone(),
            peer: peer.to_string(),
            ..Default::default()
        };
        let mut copied = 0;
        while let Some(response) = findings.try_next().await? {
            let time = Some((self.here.now)().into());
            match response.found {
                // Replication checks a run that keeps changing.
                Some(Found::Difference(it)) if !it.moving => {
                    let run = RunName { workflow_id: it.workflow_id, run_id: it.run_id };
                    let is_damaged = it.aspects.iter().any(|aspect| aspect.kind() == Kind::Damage);
                    match if it.cause.is_empty() || is_damaged {
                        self.repair(namespace, peer, &run).await?
                    } else {
                        Outcome::Different
                    } {
                        Outcome::Equal => {}
                        Outcome::Different => result.different += 1,
                        Outcome::Relayed => {
                            copied += 1;
                            info!(namespace = namespace.name, workflow = run.workflow_id, run = run.run_id, %peer, "copied the last events that an absent cluster wrote to a run");
                        }
                        Outcome::Repaired => {
                            copied += 1;
                            warn!(namespace = namespace.name, workflow = run.workflow_id, run = run.run_id, %peer, "this cluster lacked events of a run, and has copied them back");
                            let runs = result.last_repair.map_or(1, |it| it.runs + 1);
                            result.last_repair =
                                Some(Repair { cluster: cluster.clone(), time, runs, workflow_id: run.workflow_id });
                        }
                    }
                }
                Some(Found::Summary(summary)) if summary.caught_up => {
                    return Ok((Verification { time, ..result }, copied));
                }
                _ => {}
            }
        }
        Err(Status::unavailable("replication did not catch up"))
    }

    /// Copies the branches that only the peer has, the current one first.
    async fn repair(&self, namespace: &Namespace, peer: &ClusterName, run: &RunName) -> Result<Outcome, Status> {
        let [ours, theirs] = self.digests(namespace, peer, run).await?;
        let may_be_erased = |run| may_have_expired(run, namespace.retention, (self.here.now)());
        if compare(ours.as_ref(), theirs.as_ref()).is_empty() || ours.iter().chain(&theirs).all(may_be_erased) {
            return Ok(Outcome::Equal);
        }
        let Some(theirs) = theirs else { return Ok(Outcome::Different) };
        let request =
            RepairRunRequest { namespace: namespace.name.clone(), run: Some(run.clone()), compare: true, remedy: 0 };
        let is_relayed = lacks_only_writes_of(ours.as_ref(), &theirs, |version| self.is_writer_away(version));
        let success = if is_relayed { Outcome::Relayed } else { Outcome::Repaired };
        match self.repair_damage(peer, &request, ours.as_ref(), &theirs).await {
            Some(Outcome::Repaired) => return Ok(success),
            Some(outcome) => return Ok(outcome),
            None => {}
        }
        if repair::copy_listed_branches(&self.here, (namespace, run), peer, &theirs).await.is_err() {
            return Ok(Outcome::Different);
        }
        let [copied, _] = self.digests(namespace, peer, run).await?;
        let is_unchanged = copied.map(|it| it.branches) == ours.map(|it| it.branches);
        if is_unchanged {
            return Ok(Outcome::Different);
        }
        // A run that was rolled back names tasks that no longer exist. If this fails, the next pass finds them.
        _ = scrubbing::repair_run(&self.here, request).await;
        Ok(success)
    }

    /// Whether the cluster that writes under a version is another one, and does not answer or is no peer any more.
    fn is_writer_away(&self, version: FailoverVersion) -> bool {
        let view = self.here.metadata.clusters().view();
        let topology = &view.federation.topology;
        let writer = topology.owner(version).and_then(|id| view.peer(id));
        !topology.is_mine(version) && writer.is_none_or(|it| !self.here.lags.heartbeats.contact(it).is_answering())
    }

    /// Lets the scrubber decide about a run that differs. `None`: it is not damaged, and the peer's branches may be copied.
    async fn repair_damage(
        &self,
        peer: &ClusterName,
        request: &RepairRunRequest,
        ours: Option<&RunDigest>,
        theirs: &RunDigest,
    ) -> Option<Outcome> {
        let repair_there = || self.here.repair_in(peer, request);
        if !theirs.damage.is_empty() {
            let is_repaired = repair_there().await.is_ok_and(|it| it.damage.iter().all(is_repaired));
            return Some(if is_repaired { Outcome::Equal } else { Outcome::Different });
        }
        let Ok(mut response) = scrubbing::repair_run(&self.here, request.clone()).await else {
            return Some(Outcome::Different);
        };
        // The run is open there, and this cluster has had it. A peer that executes the run and finds it whole shows that rows were
        // lost here. Any other peer has been rolled back, and now reports that.
        if response.is_over && ours.is_none() && repair_there().await.is_ok_and(|it| it.damage.is_none()) {
            let accept = RepairRunRequest { remedy: Remedy::Accept.into(), ..request.clone() };
            response = scrubbing::repair_run(&self.here, accept).await.unwrap_or(response);
        }
        match (response.damage, ours) {
            _ if response.is_over => Some(Outcome::Different),
            (Some(damage), None) if is_repaired(&damage) => Some(Outcome::Repaired),
            // The scrubber has a finding of its own.
            (Some(damage), Some(_)) => Some(if is_repaired(&damage) { Outcome::Equal } else { Outcome::Different }),
            // Replication can place a run that has a rival here.
            _ => None,
        }
    }

    /// A run's digest here and at the peer.
    async fn digests(
        &self,
        namespace: &Namespace,
        peer: &ClusterName,
        run: &RunName,
    ) -> Result<[Option<RunDigest>; 2], Status> {
        let channel = self.here.metadata.clusters().view().peers.get(peer).map(|it| it.channel.clone());
        let channel = channel.ok_or_else(|| Status::unavailable(format!("cluster {peer} is not connected")))?;
        let request =
            ListRunDigestsRequest { namespace: namespace.name.clone(), runs: vec![run.clone()], ..Default::default() };
        let theirs = VerificationServiceClient::new(channel).list_run_digests(request.clone()).await?.into_inner();
        Ok([digests::list(&self.here, request).await?, theirs].map(|mut side| side.runs.pop()))
    }

    async fn store(&self, entries: &mut Vec<Verification>) {
        while !entries.is_empty() {
            match self.results.merge(Verifications { entries: entries.clone() }).await {
                Ok(()) => entries.clear(),
                Err(status) => {
                    warn!(status = status.message(), "cannot store the results of verifications; retrying");
                    sleep(FIRST_RETRY_INTERVAL).await;
                }
            }
        }
    }
}

/// Whether this cluster lacks a branch of the peer, and each such branch ends under a version that `is_writer` accepts.
fn lacks_only_writes_of(
    ours: Option<&RunDigest>,
    theirs: &RunDigest,
    is_writer: impl Fn(FailoverVersion) -> bool,
) -> bool {
    let is_here = |versions: &str| ours.is_some_and(|run| run.branches.iter().any(|it| it.versions == versions));
    let last_version = |versions: &str| versions.rsplit_once('@')?.1.parse().ok().map(FailoverVersion);
    let lacking = Vec::from_iter(theirs.branches.iter().filter(|it| !is_here(&it.versions)));
    !lacking.is_empty() && lacking.iter().all(|it| last_version(&it.versions).is_some_and(&is_writer))
}

fn is_repaired(damage: &Damage) -> bool {
    damage.obstacle.is_empty()
}

/// `different`: the number of runs that differ by the latest result, which may be the peer's.
fn is_due(last: Option<Attempt>, different: i64) -> bool {
    last.is_none_or(|last| interval(last.failures, different) <= last.time.elapsed())
}

/// The time from one attempt to the next.
fn interval(failures: u32, different: i64) -> Duration {
    match failures.checked_sub(1) {
        None if different == 0 => INTERVAL,
        // The peer has found a difference since.
        None => Duration::ZERO,
        Some(doublings) => FIRST_RETRY_INTERVAL.saturating_mul(2_u32.saturating_pow(doublings)).min(MAX_RETRY_INTERVAL),
    }
}

const INTERVAL: Duration = Duration::from_secs(24 * 3600);
const FIRST_RETRY_INTERVAL: Duration = Duration::from_secs(60);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(3600);

const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Between two verifications.
const PAUSE: Duration = Duration::from_secs(1);

/// The results that share a write.
const BATCH_SIZE: usize = 50;

#[cfg(test)]
mod tests {
    use proto::meridian::verification::v1::BranchDigest;

    use super::*;

    /// A run with these branches, separated by commas.
    fn run(branches: &str) -> RunDigest {
        let branches = branches.split(", ").map(|versions| BranchDigest { versions: versions.into(), content: 0 });
        RunDigest { branches: branches.collect(), ..RunDigest::default() }
    }

    #[test]
    fn a_comparison_that_fails_is_repeated_soon_and_then_ever_less_often() {
        let minutes = |failures, different| interval(failures, different).as_secs() / 60;
        assert_eq!([minutes(0, 0), minutes(0, 1)], [24 * 60, 0]);
        assert_eq!([1, 2, 3, 7, u32::MAX].map(|failures| minutes(failures, 0)), [1, 2, 4, 60, 60]);
    }

    #[test]
    fn the_last_writes_of_a_lost_cluster_are_no_lost_rows() {
        for (ours, theirs, expected) in [
            (None, "3@1", true),
            (Some("3@1"), "5@1", true),
            (Some("3@1 4@2"), "3@1 4@2, 5@1", true),
            (Some("3@1"), "3@1 5@2", false),
            (Some("3@1"), "3@1 4@2, 5@1", false),
            (Some("3@1"), "3@1", false),
        ] {
            let is_lost = |version| version == FailoverVersion(1);
            let found = lacks_only_writes_of(ours.map(run).as_ref(), &run(theirs), is_lost);
            assert_eq!(found, expected, "{ours:?} and {theirs}");
        }
    }
}
