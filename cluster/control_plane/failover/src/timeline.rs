//! `meridian.timeline.v1.TimelineService`: samples of the last hour and day, the log of failovers, and what uses the store.
//!
//! Each process keeps the samples of its own shards and task queues in memory. The one that is asked adds those of the others.
//! One process stores the sums about once a minute, so that they survive a restart.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use config::Service;
use futures_util::future::{join_all, join3};
use host_calls::Hosts;
use matching::Matching;
use monitoring::lags::{Lags, count};
use observability::{
    metrics::Metrics,
    usage::{TOP_RUNS, TopRuns},
    workflows::WorkflowMetrics,
};
use prometheus::{IntCounterVec, core::Collector};
use prost::Message;
use proto::{
    grpc::Reply,
    meridian::timeline::v1::{
        FailoverLog, GetUsageRequest, ListFailoversRequest, ListSamplesRequest, Sample, Samples, StoredTimeline,
        Traffic, Usage, timeline_service_client::TimelineServiceClient, timeline_service_server::TimelineService,
    },
};
use replicator::{
    ids::{NamespaceId, shard_of},
    io::{Load, Loaded},
};
use store::{Store, Unavailable};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response};

use crate::{
    log::FailoverRecorder,
    traffic::{self, TrafficMeter},
};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Timeline {
    /// Of this host's shards only.
    lags: Lags,
    metrics: Metrics,
    matching: Matching,
    hosts: Option<Hosts>,
    log: FailoverRecorder,
    store: Arc<dyn Store>,
    top_runs: TopRuns,
    /// Whether the callers are the other hosts, which get only this one's share.
    is_internal: bool,
    /// The hour, and the day.
    series: Arc<Mutex<[Series; 2]>>,
    meter: Arc<Mutex<TrafficMeter>>,
}

impl Timeline {
    /// A timeline without samples.
    pub fn new(
        lags: Lags,
        metrics: Metrics,
        matching: Matching,
        hosts: Option<Hosts>,
        log: FailoverRecorder,
        store: Arc<dyn Store>,
        top_runs: TopRuns,
    ) -> Self {
        let series = [Series::new(SAMPLE_SECONDS, HOUR_SECONDS), Series::new(300, DAY_SECONDS)];
        Self {
            lags,
            metrics,
            matching,
            hosts,
            log,
            store,
            top_runs,
            is_internal: false,
            series: Arc::new(Mutex::new(series)),
            meter: Arc::default(),
        }
    }

    /// The service for the other hosts of the cluster.
    pub fn of_this_host(&self) -> Self {
        Self { hosts: None, is_internal: true, ..self.clone() }
    }

    /// Takes samples for as long as the process runs.
    pub async fn sample(self, workflows: WorkflowMetrics) {
        let families = self.metrics.families();
        let totals = || [total(&families.service_requests), total(&families.replication_tasks_applied)];
        let (mut before, mut since) = (totals(), Instant::now());
        let mut last = Sample::default();
        for number in (0..IDLE_SAMPLES).cycle() {
            // In the middle of each interval, so that none is skipped.
            let millis = (self.lags.now)().0 / 1_000_000 + SAMPLE_SECONDS * 500;
            sleep(Duration::from_millis(
                (SAMPLE_SECONDS * 1_000 - millis.rem_euclid(SAMPLE_SECONDS * 1_000)).unsigned_abs(),
            ))
            .await;
            let (after, seconds) = (totals(), since.elapsed().as_secs_f64().max(1.0));
            let mut sample = Sample {
                time: (self.lags.now)().seconds(),
                requests_per_second: (after[0] - before[0]) / seconds,
                applied_per_second: (after[1] - before[1]) / seconds,
                task_backlog: count(self.matching.counts().2 as u64),
                ..Sample::default()
            };
            let started = workflows.started_tasks();
            self.meter.lock().unwrap_or_else(PoisonError::into_inner).measure(started, since.elapsed());
            (before, since) = (after, Instant::now());
            // Measuring the lag wakes every shard, and there may be thousands.
            if number != 0 && sample.requests_per_second <= 0.0 && last.replication_backlog == 0 {
                sample.lag_seconds = last.lag_seconds;
            } else {
                for (peer, lag) in self.lags.by_peer().await {
                    let unreplicated = lag.total();
                    sample.replication_backlog += count(unreplicated.tasks);
                    sample.lag_seconds.insert(peer.to_string(), self.lags.age(unreplicated.since).as_secs_f64());
                }
            }
            last = sample.clone();
            self.top_runs.advance();
            self.series
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .iter_mut()
                .for_each(|series| series.add(&sample));
        }
    }

    /// Stores the samples and measures the database, for as long as the process runs.
    pub async fn persist(self) {
        self.stored().await.unwrap_or_default().1.largest.iter().for_each(|run| self.top_runs.restore(run));
        let started = Instant::now();
        loop {
            if let Ok(Some(bytes)) = self.store.size().await {
                self.metrics.families().database_size_bytes.with_label_values::<&str>(&[]).set(bytes);
            }
            // A process that keeps crashing has the samples that matter most.
            sleep((started.elapsed() / 10).clamp(MIN_STORE_INTERVAL, MAX_STORE_INTERVAL)).await;
            self.save().await;
        }
    }

    /// Stores the samples of all hosts, if that is this host's job. A failure only leaves a gap in the charts.
    pub async fn save(&self) {
        if self.hosts.as_ref().is_some_and(|hosts| !hosts.is_my_singleton(DOCUMENT)) {
            return;
        }
        let Ok((version, stored)) = self.stored().await else { return };
        let next = StoredTimeline {
            hour: Some(self.samples(ListSamplesRequest::default(), stored.hour).await),
            day: Some(self.samples(ListSamplesRequest { is_day: true, ..Default::default() }, stored.day).await),
            largest: self.usage().await.largest,
        };
        _ = timeout(CALL_TIMEOUT, self.store.put_document(DOCUMENT, version, next.encode_to_vec().into())).await;
    }

    async fn stored(&self) -> Result<(Option<i64>, StoredTimeline), Unavailable> {
        let read = timeout(CALL_TIMEOUT, self.store.document(DOCUMENT))
            .await
            .map_err(|_| Unavailable("no response".into()))?;
        let (version, bytes) = read?.unzip();
        Ok((version, StoredTimeline::decode(bytes.unwrap_or_default()).unwrap_or_default()))
    }

    async fn samples(&self, request: ListSamplesRequest, stored: Option<Samples>) -> Samples {
        let own = self.series.lock().unwrap_or_else(PoisonError::into_inner)[usize::from(request.is_day)].list();
        let others = self.hosts.iter().flat_map(Hosts::all_others).map(|host| async move {
            timeout(CALL_TIMEOUT, TimelineServiceClient::new(host.channel()).list_samples(request)).await.ok()?.ok()
        });
        let others = join_all(others).await.into_iter().flatten().flat_map(|response| response.into_inner().samples);
        let mut all = BTreeMap::<i64, Sample>::new();
        for sample in own.samples.into_iter().chain(others) {
            let sum = all.entry(sample.time).or_insert_with(|| Sample { time: sample.time, ..Sample::default() });
            sum.requests_per_second += sample.requests_per_second;
            sum.applied_per_second += sample.applied_per_second;
            sum.replication_backlog += sample.replication_backlog;
            sum.task_backlog += sample.task_backlog;
            raise_lags(sum, &sample);
        }
        // A stored sum also has the shares of processes that have ended since.
        let (now, period) = ((self.lags.now)().seconds(), if request.is_day { DAY_SECONDS } else { HOUR_SECONDS });
        for sample in stored.into_iter().flat_map(|it| it.samples).filter(|it| (0..period).contains(&(now - it.time))) {
            let sum = all.entry(sample.time).or_insert_with(|| sample.clone());
            if sample.time + 2 * own.interval_seconds <= now {
                sum.requests_per_second = sum.requests_per_second.max(sample.requests_per_second);
                sum.applied_per_second = sum.applied_per_second.max(sample.applied_per_second);
            }
            sum.replication_backlog = sum.replication_backlog.max(sample.replication_backlog);
            sum.task_backlog = sum.task_backlog.max(sample.task_backlog);
            raise_lags(sum, &sample);
        }
        Samples { samples: all.into_values().collect(), interval_seconds: own.interval_seconds, ..Samples::default() }
    }

    /// The traffic of this cluster and, if wanted, of the peers that respond. A part is not passed off as the whole: if a host does
    /// not respond, the traffic of its cluster is unknown.
    async fn traffic(&self, with_peers: bool) -> BTreeMap<String, Traffic> {
        let (view, request) =
            (self.lags.metadata.clusters().view(), ListSamplesRequest { only_traffic: true, ..Default::default() });
        let hosts = self.hosts.iter().flat_map(Hosts::all_others).map(|host| async move {
            let mut client = TimelineServiceClient::new(host.channel());
            timeout(CALL_TIMEOUT, client.list_samples(request))
                .await
                .ok()?
                .ok()?
                .into_inner()
                .traffic
                .into_values()
                .next()
        });
        let is_asked = |peer| with_peers && self.lags.heartbeats.contact(peer).is_answering();
        let peers = view.peers.values().filter(|peer| peer.temporal.is_none() && is_asked(peer));
        let peers = peers.map(|peer| async move {
            let mut client = TimelineServiceClient::new(peer.channel.clone());
            let mut samples = timeout(CALL_TIMEOUT, client.list_samples(request)).await.ok()?.ok()?.into_inner();
            samples.traffic.remove_entry(peer.name.as_str())
        });
        let (hosts, peers, lag_seconds) = join3(join_all(hosts), join_all(peers), self.lag_seconds()).await;
        let own = self.meter.lock().unwrap_or_else(PoisonError::into_inner).traffic();
        let own = hosts.into_iter().try_fold(own, |sum, more| Some(traffic::sum(sum, more?)));
        let own = own.map(|tasks| Traffic { lag_seconds, ..tasks });
        peers.into_iter().flatten().chain(own.map(|own| (view.current().to_string(), own))).collect()
    }

    /// The lag of each peer that is replicated to, over the shards of all hosts. Another host gets none, because it measures the same.
    async fn lag_seconds(&self) -> BTreeMap<String, f64> {
        if self.is_internal {
            return BTreeMap::new();
        }
        let mut all = self.lags.clone();
        all.shards.hosts.clone_from(&self.hosts);
        let lags = all.by_peer().await.into_iter();
        let lags = lags.filter(|(_, lag)| lag.is_connected && !lag.has_gap && lag.resyncing.is_empty());
        lags.map(|(peer, lag)| (peer.to_string(), all.age(lag.total().since).as_secs_f64())).collect()
    }

    /// The busiest and the largest runs of all hosts.
    async fn usage(&self) -> Usage {
        let largest = self.top_runs.largest().into_iter().map(|(_, usage)| usage).collect();
        let mut usage = Usage { database_bytes: None, busiest: self.top_runs.busiest(), largest };
        let others = self.hosts.iter().flat_map(Hosts::all_others).map(|host| async move {
            timeout(CALL_TIMEOUT, TimelineServiceClient::new(host.channel()).get_usage(GetUsageRequest {}))
                .await
                .ok()?
                .ok()
        });
        for theirs in join_all(others).await.into_iter().flatten().map(Response::into_inner) {
            usage.busiest.extend(theirs.busiest);
            usage.largest.extend(theirs.largest);
        }
        usage.busiest.sort_by(|one, other| other.writes_per_second.total_cmp(&one.writes_per_second));
        usage.largest.sort_by_key(|run| Reverse(run.history_bytes));
        for runs in [&mut usage.busiest, &mut usage.largest] {
            let mut listed = BTreeSet::new();
            runs.retain_mut(|run| {
                let namespace = NamespaceId::parse(&run.namespace_id)
                    .ok()
                    .and_then(|id| self.lags.metadata.namespaces().get_by_id(id));
                run.namespace = namespace.map(|it| it.name.clone()).unwrap_or_default();
                !run.namespace.is_empty() && listed.len() < TOP_RUNS && listed.insert(run.run_id.clone())
            });
        }
        usage
    }
}

impl TimelineService for Timeline {
    fn list_samples(&self, request: Request<ListSamplesRequest>) -> Reply<'_, Samples> {
        Box::pin(async move {
            let request = request.into_inner();
            if request.only_traffic {
                let traffic = self.traffic(request.with_peers).await;
                return Ok(Response::new(Samples { samples: Vec::new(), interval_seconds: SAMPLE_SECONDS, traffic }));
            }
            let stored =
                if self.is_internal { StoredTimeline::default() } else { self.stored().await.unwrap_or_default().1 };
            Ok(Response::new(self.samples(request, if request.is_day { stored.day } else { stored.hour }).await))
        })
    }

    fn get_usage(&self, _: Request<GetUsageRequest>) -> Reply<'_, Usage> {
        Box::pin(async move {
            for (run, _) in self.top_runs.largest() {
                let shard =
                    shard_of(run.workflow.namespace, &run.workflow.workflow, self.lags.shards.local.shard_count());
                if let Loaded::Run(None) = self.store.load(shard, Load::Run(run.clone())).await {
                    self.top_runs.forget(&run);
                }
            }
            let database_bytes = if self.is_internal { None } else { self.store.size().await.ok().flatten() };
            Ok(Response::new(Usage { database_bytes, ..self.usage().await }))
        })
    }

    fn list_failovers(&self, _: Request<ListFailoversRequest>) -> Reply<'_, FailoverLog> {
        Box::pin(async move { Ok(Response::new(FailoverLog::clone(&self.log.get()))) })
    }
}

/// Samples of equal intervals over a period, in seconds.
struct Series {
    interval: i64,
    period: i64,
    /// Each with the number of measurements that it stands for.
    samples: VecDeque<(Sample, f64)>,
}

impl Series {
    fn new(interval: i64, period: i64) -> Self {
        Self { interval, period, samples: VecDeque::new() }
    }

    fn add(&mut self, measured: &Sample) {
        let time = measured.time - measured.time.rem_euclid(self.interval);
        // The clock may have been set back.
        self.samples.retain(|(sample, _)| (0..self.period).contains(&(time - sample.time)));
        let Some((last, weight)) = self.samples.back_mut().filter(|(last, _)| last.time == time) else {
            return self.samples.push_back((Sample { time, ..measured.clone() }, 1.0));
        };
        *weight += 1.0;
        last.requests_per_second += (measured.requests_per_second - last.requests_per_second) / *weight;
        last.applied_per_second += (measured.applied_per_second - last.applied_per_second) / *weight;
        last.replication_backlog = last.replication_backlog.max(measured.replication_backlog);
        last.task_backlog = last.task_backlog.max(measured.task_backlog);
        raise_lags(last, measured);
    }

    fn list(&self) -> Samples {
        Samples {
            samples: self.samples.iter().map(|(sample, _)| sample.clone()).collect(),
            interval_seconds: self.interval,
            ..Samples::default()
        }
    }
}

fn raise_lags(sample: &mut Sample, other: &Sample) {
    for (peer, lag) in &other.lag_seconds {
        let known = sample.lag_seconds.entry(peer.clone()).or_default();
        *known = known.max(*lag);
    }
}

/// The sum of a counter's series. A request that passes through several services counts in the frontend.
fn total(counter: &IntCounterVec) -> f64 {
    let is_internal = |name: &str, value: &str| name == "service_name" && value != Service::Frontend.as_str();
    let families = counter.collect();
    let series = families.iter().flat_map(|family| family.get_metric());
    series
        .filter(|it| !it.get_label().iter().any(|label| is_internal(label.name(), label.value())))
        .map(|it| it.get_counter().get_value())
        .sum()
}

const DOCUMENT: &str = "timeline";
const MIN_STORE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_STORE_INTERVAL: Duration = Duration::from_secs(60);

const HOUR_SECONDS: i64 = 3_600;
const DAY_SECONDS: i64 = 86_400;
const SAMPLE_SECONDS: i64 = 5;
/// Without requests or a backlog, the lag is measured for one of so many samples.
const IDLE_SAMPLES: u8 = 24;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_has_the_mean_rate_and_the_highest_lag_and_old_ones_are_dropped() {
        let sample = |time, requests_per_second, lag| Sample {
            time,
            requests_per_second,
            lag_seconds: [("b".into(), lag)].into(),
            ..Sample::default()
        };
        let mut series = Series::new(10, 20);
        [sample(1, 9.0, 9.0), sample(12, 1.0, 5.0), sample(17, 3.0, 2.0), sample(21, 7.0, 0.0)]
            .iter()
            .for_each(|it| series.add(it));
        assert_eq!(series.list().samples, [sample(10, 2.0, 5.0), sample(20, 7.0, 0.0)]);
        series.add(&sample(3, 1.0, 1.0));
        assert_eq!(series.list().samples, [sample(0, 1.0, 1.0)]);
    }
}
