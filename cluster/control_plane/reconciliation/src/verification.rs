//! `meridian.verification.v1.VerificationService`: checks whether two clusters hold the same data.
//!
//! The runs are compared in parts, and a caller can resume after any of them. In each part, per-shard digests are
//! compared first, then the runs of the shards that differ. Clusters under load are never
//! identical at any one moment, so a run that differs is checked again once all earlier writes have been acknowledged
//! in both directions. A run that is unchanged on both sides between two checks, and still differs, is reported as a
//! difference.
//!
//! The summary also lists what each standby lacks to take the namespace over.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _, stream};
use metadata::PeerChannel;
use multi_host::operator_calls::named_namespace;
use proto::{
    grpc::Reply,
    meridian::{
        failover::v1::UnmetRequirement,
        quarantine::v1::{ListQuarantinedRequest, quarantine_service_client::QuarantineServiceClient},
        status::v1::{GetReplicationStatusRequest, PeerStatus, status_service_client::StatusServiceClient},
        verification::v1::{
            Aspect, CheckRunsRequest, CheckRunsResponse, CopyBranchRequest, CopyBranchResponse, Difference, Kind,
            ListBatchDigestsRequest, ListBatchDigestsResponse, ListRunDigestsRequest, ListRunDigestsResponse, Progress,
            ReadEventsRequest, ReadEventsResponse, ReadRunRequest, ReadRunResponse, RepairRunRequest,
            RepairRunResponse, RunDigest, RunName, ShardDigest, SumRunDigestsRequest, SumRunDigestsResponse, Summary,
            VerifyNamespaceRequest, VerifyNamespaceResponse, verification_service_client::VerificationServiceClient,
            verification_service_server::VerificationService, verify_namespace_response::Found,
        },
    },
};
use replicator::{
    ids::RunId,
    time::{Timestamp, duration, proto_duration},
    version::ClusterName,
};
use takeover_readiness::Inspector;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, codegen::BoxStream};

use crate::{
    Reconciler,
    comparison::{compare, may_have_expired},
    digests,
    digests::run_name,
    migration::verifying,
    repair, scrubbing,
};

impl VerificationService for Reconciler {
    fn verify_namespace(
        &self,
        request: Request<VerifyNamespaceRequest>,
    ) -> Reply<'_, BoxStream<VerifyNamespaceResponse>> {
        Box::pin(async move {
            let mut request = request.into_inner();
            let resume = request.resume.take().unwrap_or_default();
            let comparison = Comparison::of(self, request)?;
            let (found, stream) = mpsc::channel(BUFFERED);
            let failed = found.clone();
            (self.spawn)(Box::pin(async move {
                let outcome = match comparison.with_temporal() {
                    Some(comparison) => comparison.run(resume, found).await,
                    None => comparison.run(resume, found).await,
                };
                if let Err(status) = outcome {
                    // The caller may have gone.
                    let _ = failed.send(Err(status)).await;
                }
            }));
            let stream =
                stream::unfold(stream, |mut stream| async { stream.recv().await.map(|found| (found, stream)) });
            Ok(Response::new(Box::pin(stream) as BoxStream<_>))
        })
    }

    fn copy_branch(&self, request: Request<CopyBranchRequest>) -> Reply<'_, CopyBranchResponse> {
        Box::pin(async move { repair::copy_branch(self, request.into_inner()).await.map(Response::new) })
    }

    fn check_runs(&self, request: Request<CheckRunsRequest>) -> Reply<'_, BoxStream<CheckRunsResponse>> {
        Box::pin(async move {
            let (responses, stream) = mpsc::channel(BUFFERED);
            (self.spawn)(Box::pin(scrubbing::check_runs(
                self.clone(),
                named_namespace(&self.metadata, &request.get_ref().namespace)?,
                responses,
            )));
            let stream =
                stream::unfold(stream, |mut stream| async { stream.recv().await.map(|found| (found, stream)) });
            Ok(Response::new(Box::pin(stream) as BoxStream<_>))
        })
    }

    fn repair_run(&self, request: Request<RepairRunRequest>) -> Reply<'_, RepairRunResponse> {
        Box::pin(async move { scrubbing::repair_run(self, request.into_inner()).await.map(Response::new) })
    }

    fn read_run(&self, request: Request<ReadRunRequest>) -> Reply<'_, ReadRunResponse> {
        Box::pin(async move { scrubbing::read_run(self, request.into_inner()).await.map(Response::new) })
    }

    fn read_events(&self, request: Request<ReadEventsRequest>) -> Reply<'_, ReadEventsResponse> {
        Box::pin(async move { scrubbing::read_events(self, request.into_inner()).await.map(Response::new) })
    }

    fn list_run_digests(&self, request: Request<ListRunDigestsRequest>) -> Reply<'_, ListRunDigestsResponse> {
        Box::pin(async move { digests::list(self, request.into_inner()).await.map(Response::new) })
    }

    fn sum_run_digests(&self, request: Request<SumRunDigestsRequest>) -> Reply<'_, SumRunDigestsResponse> {
        Box::pin(async move { digests::sum(self, request.into_inner()).await.map(Response::new) })
    }

    fn list_batch_digests(&self, request: Request<ListBatchDigestsRequest>) -> Reply<'_, ListBatchDigestsResponse> {
        Box::pin(async move { digests::batches(self, request.into_inner()).await.map(Response::new) })
    }
}

/// A comparison in progress.
struct Comparison {
    here: Reconciler,
    there: VerificationServiceClient<PeerChannel>,
    channel: PeerChannel,
    namespace: String,
    /// The peer's name, and this cluster's.
    names: [String; 2],
    shards: u32,
    time_limit: Duration,
    /// Whether both clusters first check what they have stored.
    is_deep: bool,
}

/// The runs that differed at the last check, by workflow and run id, with the record version on each side.
type Suspects = BTreeMap<(String, RunId), [i64; 2]>;

/// Sends findings to the caller.
type Findings = mpsc::Sender<Result<VerifyNamespaceResponse, Status>>;

/// A run on both sides.
type Pair = (RunName, Option<RunDigest>, Option<RunDigest>);

impl Comparison {
    fn of(here: &Reconciler, request: VerifyNamespaceRequest) -> Result<Self, Status> {
        let namespace = named_namespace(&here.metadata, &request.namespace)?;
        let view = here.metadata.clusters().view();
        let others = namespace.clusters.iter().filter(|name| *name != view.current());
        let name = match request.cluster_name.as_str() {
            "" => others.map(|name| name.as_str().to_owned()).next().ok_or_else(|| {
                Status::failed_precondition(format!(
                    "namespace {} is not replicated to any other cluster",
                    namespace.name
                ))
            })?,
            name if view.current().as_str() == name => {
                return Err(Status::invalid_argument("cluster_name must not be the cluster that serves the request"));
            }
            name => name.to_owned(),
        };
        let Some(peer) = view.peers.get(&name.as_str().into()) else {
            return Err(Status::failed_precondition(format!("cluster {name} is not connected")));
        };
        let time_limit = request.patience.as_ref().map_or(DEFAULT_TIME_LIMIT, |time_limit| duration(Some(time_limit)));
        let client = VerificationServiceClient::new(peer.channel.clone());
        Ok(Self {
            there: client.max_decoding_message_size(MAX_MESSAGE_BYTES),
            channel: peer.channel.clone(),
            namespace: namespace.name.clone(),
            names: [name, view.current().as_str().to_owned()],
            shards: here.history.shard_count().min(peer.shard_count).max(1),
            time_limit,
            is_deep: request.deep,
            here: here.clone(),
        })
    }

    /// The comparison to run instead if the peer is a Temporal cluster.
    fn with_temporal(&self) -> Option<verifying::Comparison> {
        let peer = self.here.metadata.clusters().view().peers.get(&self.names[0].as_str().into())?.id;
        let source = self.here.source(&self.namespace).ok().filter(|source| source.id == peer)?;
        Some(verifying::Comparison { here: self.here.clone(), source, time_limit: self.time_limit })
    }

    /// Runs the comparison and streams its findings.
    async fn run(mut self, resume: Progress, found: Findings) -> Result<(), Status> {
        let started = (self.here.now)();
        let mut summary = resume.summary.unwrap_or(Summary { caught_up: true, ..Summary::default() });
        let (earlier, mut after) = (duration(summary.took.as_ref()), resume.position);
        let mut different_shards = BTreeSet::from_iter(resume.different_shard_ids);
        summary.shards = i32::try_from(self.shards).unwrap_or(i32::MAX);
        if self.is_deep && !summary.deep {
            self.check_stored(&mut summary, &found).await?;
        }
        loop {
            let (here, there, through) = self.sums(&after).await?;
            let runs = |shards: &[ShardDigest]| shards.iter().map(|shard| shard.runs).fold(0, i64::saturating_add);
            summary.runs_here = summary.runs_here.saturating_add(runs(&here));
            summary.runs_there = summary.runs_there.saturating_add(runs(&there));
            let pairs = (1..).zip(here.iter().zip(&there));
            let differing: Vec<u32> = pairs.filter(|(_, (here, there))| here != there).map(|(id, _)| id).collect();
            different_shards.extend(&differing);
            summary.different_shards = i32::try_from(different_shards.len()).unwrap_or(i32::MAX);
            if !differing.is_empty() {
                let suspects = self.suspects(differing, after, through.clone()).await?;
                self.examine(suspects, &mut summary, &found).await?;
            }
            after = through;
            if after.is_empty() {
                break;
            }
            summary.took = Some(proto_duration(earlier.saturating_add((self.here.now)().since(started))));
            let different_shard_ids = different_shards.iter().copied().collect();
            let progress = Progress { position: after.clone(), summary: Some(summary.clone()), different_shard_ids };
            if found.send(Ok(VerifyNamespaceResponse { found: Some(Found::Progress(progress)) })).await.is_err() {
                return Ok(());
            }
        }
        summary.missing = self.missing().await?;
        summary.took = Some(proto_duration(earlier.saturating_add((self.here.now)().since(started))));
        let _gone = found.send(Ok(VerifyNamespaceResponse { found: Some(Found::Summary(summary)) })).await;
        Ok(())
    }

    /// Has both clusters check all that they have stored, and reports each damaged run as a difference.
    async fn check_stored(&mut self, summary: &mut Summary, found: &Findings) -> Result<(), Status> {
        let request = CheckRunsRequest { namespace: self.namespace.clone() };
        let ours = self.here.check_runs(Request::new(request.clone())).await?.into_inner();
        let theirs = self.there.clone().check_runs(request).await.map_err(|status| self.peer_error(&status))?;
        let theirs = theirs.into_inner().map_err(|status| self.peer_error(&status));
        let aspect = |here, there| Aspect { kind: Kind::Damage.into(), here, there, first_event_id: 0 };
        let (ours, theirs) = tokio::join!(
            report_damage(ours, |fault| aspect(fault, String::new()), found),
            report_damage(theirs, |fault| aspect(String::new(), fault), found)
        );
        (summary.deep, summary.different) = (true, summary.different.saturating_add(ours?).saturating_add(theirs?));
        Ok(())
    }

    /// Reports the suspects of a part that still differ when replication has caught up.
    async fn examine(&mut self, mut suspects: Suspects, summary: &mut Summary, found: &Findings) -> Result<(), Status> {
        let (started, mut confirmed, mut rounds) = ((self.here.now)(), Vec::new(), 0);
        while !suspects.is_empty() {
            let is_caught_up = self.catch_up(started).await?;
            summary.caught_up &= is_caught_up;
            let (moving, still) = self.recheck(&suspects).await?;
            // Unacknowledged writes may account for the difference.
            let (moving, still) = match is_caught_up {
                true => (moving, still),
                false => (moving.into_iter().chain(still).collect(), Vec::new()),
            };
            confirmed.extend(still);
            suspects = moving.iter().map(|pair| (key(&pair.0), record_versions(pair))).collect();
            rounds += 1;
            if (self.here.now)().since(started) >= self.time_limit || rounds >= MAX_ROUNDS || !is_caught_up {
                for pair in moving {
                    summary.moving = summary.moving.saturating_add(1);
                    summary.different = summary.different.saturating_add(1);
                    self.report(found, pair, true).await?;
                }
                break;
            }
        }
        for pair in confirmed {
            summary.different = summary.different.saturating_add(1);
            self.report(found, pair, false).await?;
        }
        Ok(())
    }

    /// What each of the two clusters lacks to take the namespace over, if it is a standby.
    async fn missing(&mut self) -> Result<Vec<UnmetRequirement>, Status> {
        let namespace = named_namespace(&self.here.metadata, &self.namespace)?;
        let inspector = Inspector { metadata: &self.here.metadata, shards: &self.here.shards };
        let mut missing = Vec::new();
        for cluster in self.names.iter().map(|name| ClusterName::from(name.as_str())) {
            if namespace.is_on(&cluster) && !namespace.is_active_in(&cluster) {
                missing.extend(inspector.report(&namespace, &cluster).await);
            }
        }
        Ok(missing)
    }

    /// Digests of all shards on both sides, for the part that follows a position. Also returns the position at which the
    /// part ends; empty if it is the last.
    async fn sums(&mut self, after: &Bytes) -> Result<(Vec<ShardDigest>, Vec<ShardDigest>, Bytes), Status> {
        let (namespace, shard_count) = (self.namespace.clone(), self.shards);
        let rest = SumRunDigestsRequest { namespace, shard_count, after: after.clone(), ..Default::default() };
        let here = digests::sum(&self.here, SumRunDigestsRequest { max_runs: PART_RUNS, ..rest.clone() }).await?;
        let request = SumRunDigestsRequest { through: here.stopped_at.clone(), ..rest };
        let there = self.there.clone().sum_run_digests(request).await;
        let there = there.map_err(|status| self.peer_error(&status))?.into_inner();
        let (here, there, through) = (here.shards, there.shards, here.stopped_at);
        if here.len() != there.len() {
            return Err(Status::internal(format!("cluster {} returned a different number of shards", self.names[0])));
        }
        Ok((here, there, through))
    }

    /// The runs of these shards that currently differ. Both clusters list runs in the same order, so neither list has
    /// to be kept in memory.
    async fn suspects(&mut self, shard_ids: Vec<u32>, after: Bytes, through: Bytes) -> Result<Suspects, Status> {
        let request = ListRunDigestsRequest {
            namespace: self.namespace.clone(),
            shard_count: self.shards,
            shard_ids,
            next_page_token: after,
            through,
            ..ListRunDigestsRequest::default()
        };
        let mut sides = [Side::of(request.clone(), None), Side::of(request, Some(self.there.clone()))];
        let mut suspects = Suspects::new();
        loop {
            for side in &mut sides {
                let filled = side.fill(&self.here).await;
                filled.map_err(|status| side.error(&self.names[0], status))?;
            }
            let [here, there] = sides.each_ref().map(|side| side.runs.front().map(sort_key));
            let first = match (here, there) {
                (None, None) => return Ok(suspects),
                (Some(here), Some(there)) => here.min(there),
                (here, there) => here.or(there).unwrap_or_default(),
            };
            let [here, there] = sides.each_mut().map(|side| side.take(&first));
            if !compare(here.as_ref(), there.as_ref()).is_empty() {
                let name = run_name(here.as_ref().or(there.as_ref()).unwrap_or(&RunDigest::default()));
                let pair = (name, here, there);
                suspects.insert(key(&pair.0), record_versions(&pair));
            }
        }
    }

    /// Waits until everything written so far is acknowledged in both directions. That includes what was written during the last
    /// check, which the check may have seen on one side only. Returns `false` on timeout.
    async fn catch_up(&mut self, started: Timestamp) -> Result<bool, Status> {
        let checked_at = (self.here.now)();
        let [peer, us] = self.names.clone();
        let mut status = StatusServiceClient::new(self.channel.clone());
        loop {
            let lags = self.here.lags.by_peer().await;
            let ours = lags.get(peer.as_str()).is_some_and(|lag| {
                let oldest = lag.unreplicated.values().filter_map(|exposure| exposure.since).min();
                lag.is_connected && lag.is_complete && oldest.is_none_or(|oldest| oldest > checked_at)
            });
            // The peer measures its lag later than this, so the time that its response takes does not count as progress.
            let waited = (self.here.now)().since(checked_at);
            let theirs = status.get_replication_status(GetReplicationStatusRequest {}).await;
            let theirs = theirs.map_err(|status| self.peer_error(&status))?.into_inner().peers;
            let theirs =
                theirs.iter().find(|peer| peer.cluster_name == us).is_some_and(|lag| lags_less_than(lag, waited));
            if ours && theirs {
                return Ok(true);
            }
            if (self.here.now)().since(started) >= self.time_limit {
                return Ok(false);
            }
            // Acknowledgements do not wake operator calls, so poll.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Rechecks runs. Returns those that differ and have changed since the last check, and those that differ and have
    /// not.
    async fn recheck(&mut self, suspects: &Suspects) -> Result<(Vec<Pair>, Vec<Pair>), Status> {
        let (mut moving, mut still) = (Vec::new(), Vec::new());
        let retention = named_namespace(&self.here.metadata, &self.namespace)?.retention;
        let names: Vec<_> = suspects.keys().cloned().collect();
        for names in names.chunks(RUNS_PER_REQUEST) {
            let runs = names
                .iter()
                .map(|(workflow_id, run)| RunName { workflow_id: workflow_id.clone(), run_id: run.to_string() });
            let request = ListRunDigestsRequest {
                namespace: self.namespace.clone(),
                runs: runs.collect(),
                ..ListRunDigestsRequest::default()
            };
            let mut client = self.there.clone();
            let there = client.list_run_digests(request.clone());
            let (here, there) = tokio::join!(digests::list(&self.here, request), there);
            let by_name = |runs: Vec<RunDigest>| -> BTreeMap<_, _> {
                runs.into_iter().map(|run| (key(&run_name(&run)), run)).collect()
            };
            let mut here = by_name(here?.runs);
            let mut there = by_name(there.map_err(|status| self.peer_error(&status))?.into_inner().runs);
            for name in names {
                let of = RunName { workflow_id: name.0.clone(), run_id: name.1.to_string() };
                let pair = (of, here.remove(name), there.remove(name));
                let is_expiring = match (&pair.1, &pair.2) {
                    (Some(run), None) | (None, Some(run)) => {
                        run.damage.is_empty() && may_have_expired(run, retention, (self.here.now)())
                    }
                    _ => false,
                };
                if is_expiring || compare(pair.1.as_ref(), pair.2.as_ref()).is_empty() {
                    continue;
                }
                let is_still = suspects.get(name) == Some(&record_versions(&pair));
                if is_still { still.push(pair) } else { moving.push(pair) }
            }
        }
        Ok((moving, still))
    }

    /// Reports a difference, with the first event that differs and, if known, why one side is behind.
    async fn report(&mut self, found: &Findings, (name, here, there): Pair, moving: bool) -> Result<(), Status> {
        let mut aspects = compare(here.as_ref(), there.as_ref());
        for aspect in aspects.iter_mut().filter(|aspect| aspect.kind() == Kind::Events) {
            // Events that cannot be read must not end the comparison of the other runs.
            aspect.first_event_id = self.first_difference(&name, &aspect.here).await.unwrap_or(0);
        }
        let cause = self.cause(&name).await?;
        let is_closed = here.iter().chain(&there).all(|run| run.close_time.is_some());
        let (workflow_id, run_id) = (name.workflow_id, name.run_id);
        let difference = Difference { workflow_id, run_id, aspects, moving, cause, is_closed };
        let _gone = found.send(Ok(VerifyNamespaceResponse { found: Some(Found::Difference(difference)) })).await;
        Ok(())
    }

    /// The first event id of the first batch that differs; 0 if none does.
    async fn first_difference(&mut self, name: &RunName, versions: &str) -> Result<i64, Status> {
        let mut first_event_id = 1;
        while first_event_id > 0 {
            let request = ListBatchDigestsRequest {
                namespace: self.namespace.clone(),
                workflow_id: name.workflow_id.clone(),
                run_id: name.run_id.clone(),
                versions: versions.to_owned(),
                first_event_id,
            };
            let here = digests::batches(&self.here, request.clone()).await?;
            let there = self.there.clone().list_batch_digests(request).await;
            let there = there.map_err(|status| self.peer_error(&status))?.into_inner();
            let differs = here.batches.iter().zip(&there.batches).find(|(here, there)| here != there);
            if let Some((here, _)) = differs {
                return Ok(here.first_event_id);
            }
            if here.batches.len() != there.batches.len() || here.next_event_id != there.next_event_id {
                let fewer = [&here, &there].into_iter().min_by_key(|side| side.batches.len());
                return Ok(fewer.and_then(|side| side.batches.last()).map_or(1, |last| last.first_event_id + 1));
            }
            first_event_id = here.next_event_id;
        }
        Ok(0)
    }

    /// Why one side is behind: its quarantined tasks of the run.
    async fn cause(&mut self, name: &RunName) -> Result<String, Status> {
        let here = self.here.quarantine_cause(&self.namespace, &name.workflow_id, &name.run_id).await?;
        let request = first_quarantined(&self.namespace, &name.workflow_id, &name.run_id);
        let there = QuarantineServiceClient::new(self.channel.clone()).list_quarantined(request).await;
        let there = there.map_err(|status| self.peer_error(&status))?.into_inner();
        let sides = [(&self.names[1], here), (&self.names[0], there.tasks.into_iter().next().map(|task| task.cause))];
        let causes =
            sides.into_iter().filter_map(|(cluster, cause)| Some(format!("in quarantine in {cluster}: {}", cause?)));
        Ok(causes.collect::<Vec<_>>().join("; "))
    }

    fn peer_error(&self, status: &Status) -> Status {
        error_of(&self.names[0], status)
    }
}

impl Reconciler {
    /// Why the first task of a run is in quarantine here, if one is.
    pub(super) async fn quarantine_cause(
        &self,
        namespace: &str,
        workflow: &str,
        run: &str,
    ) -> Result<Option<String>, Status> {
        Ok(self
            .list(first_quarantined(namespace, workflow, run))
            .await?
            .tasks
            .into_iter()
            .next()
            .map(|task| task.cause))
    }
}

/// Passes on what one cluster's check finds, and returns the number of damaged runs.
async fn report_damage(
    check: impl Stream<Item = Result<CheckRunsResponse, Status>>,
    aspect: impl Fn(String) -> Aspect,
    found: &Findings,
) -> Result<i64, Status> {
    let (mut check, mut count) = (std::pin::pin!(check), 0);
    while let Some(response) = check.try_next().await?.filter(|_| !found.is_closed()) {
        for damage in response.damaged {
            let (workflow_id, run_id, aspects) = (damage.workflow_id, damage.run_id, vec![aspect(damage.fault)]);
            let difference = Difference { workflow_id, run_id, aspects, ..Difference::default() };
            let _gone = found.send(Ok(VerifyNamespaceResponse { found: Some(Found::Difference(difference)) })).await;
            count += 1;
        }
    }
    Ok(count)
}

fn first_quarantined(namespace: &str, workflow: &str, run: &str) -> ListQuarantinedRequest {
    let (namespace, workflow_id, run_id) = (namespace.into(), workflow.into(), run.into());
    ListQuarantinedRequest { namespace, workflow_id, run_id, page_size: 1, ..ListQuarantinedRequest::default() }
}

/// Names the cluster that returned an error.
fn error_of(cluster: &str, status: &Status) -> Status {
    Status::new(status.code(), format!("cluster {cluster}: {}", status.message()))
}

/// A cursor over one side's list of runs.
struct Side {
    request: ListRunDigestsRequest,
    /// `None` for this cluster.
    client: Option<VerificationServiceClient<PeerChannel>>,
    runs: VecDeque<RunDigest>,
    is_over: bool,
}

impl Side {
    fn of(request: ListRunDigestsRequest, client: Option<VerificationServiceClient<PeerChannel>>) -> Self {
        Self { request, client, runs: VecDeque::new(), is_over: false }
    }

    /// Reads the next page if the current one is exhausted.
    async fn fill(&mut self, here: &Reconciler) -> Result<(), Status> {
        while self.runs.is_empty() && !self.is_over {
            let page = match &mut self.client {
                Some(client) => client.list_run_digests(self.request.clone()).await?.into_inner(),
                None => digests::list(here, self.request.clone()).await?,
            };
            self.is_over = page.next_page_token.is_empty();
            self.request.next_page_token = page.next_page_token;
            self.runs = page.runs.into();
        }
        Ok(())
    }

    /// The error to report if this side cannot be read. Only the peer's errors carry its name.
    fn error(&self, peer: &str, status: Status) -> Status {
        if self.client.is_some() { error_of(peer, &status) } else { status }
    }

    /// Takes the next run if it has this sort key.
    fn take(&mut self, position: &(String, Vec<u8>)) -> Option<RunDigest> {
        self.runs.pop_front_if(|run| sort_key(run) == *position)
    }
}

/// The sort key of a run in the lists.
fn sort_key(run: &RunDigest) -> (String, Vec<u8>) {
    (run.workflow_id.clone(), run.run_id.to_vec())
}

fn key(name: &RunName) -> (String, RunId) {
    (name.workflow_id.clone(), RunId::parse(&name.run_id).unwrap_or(RunId::from_bytes([0; 16])))
}

/// The record version of a run on each side.
fn record_versions(pair: &Pair) -> [i64; 2] {
    [&pair.1, &pair.2].map(|side| side.as_ref().map_or(0, |run| run.record_version))
}

/// Whether a cluster has replicated all that it wrote more than `age` ago.
fn lags_less_than(status: &PeerStatus, age: Duration) -> bool {
    status.connected && status.lag_tasks.is_some_and(|tasks| tasks == 0 || duration(status.lag.as_ref()) < age)
}

/// The default time to wait for in-flight replication tasks.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(10);
/// The runs of this cluster in one part of a comparison.
const PART_RUNS: u32 = 20_000;
/// The maximum number of rechecks of runs that keep changing.
const MAX_ROUNDS: usize = 20;
/// The interval at which watermarks are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of runs requested at a time.
const RUNS_PER_REQUEST: usize = 500;
/// The number of responses buffered for the caller.
const BUFFERED: usize = 100;
/// The message size limit. A page of digests is well below it.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_has_caught_up_if_it_lacks_only_what_was_written_during_the_wait() {
        for (connected, lag_tasks, age, expected) in [
            (true, Some(0), 9, true),
            (true, Some(3), 4, true),
            (true, Some(3), 5, false),
            (true, None, 0, false),
            (false, Some(0), 0, false),
        ] {
            let lag = Some(proto_duration(Duration::from_secs(age)));
            let status = PeerStatus { connected, lag_tasks, lag, ..PeerStatus::default() };
            assert_eq!(lags_less_than(&status, Duration::from_secs(5)), expected, "{status:?}");
        }
    }

    #[test]
    fn a_local_error_does_not_name_the_peer() {
        let here = Side::of(ListRunDigestsRequest::default(), None);
        assert_eq!(here.error("b", Status::unavailable("the store is down")).message(), "the store is down");
    }
}
