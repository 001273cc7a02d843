//! The pages for probes, load balancers and Prometheus.

use std::{collections::BTreeSet, future::ready, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use health::Route;
use http::StatusCode;
use observability::metrics::Metrics;
use percent_encoding::percent_decode_str;
use quorum_driver::Quorum;
use replicator::version::ClusterName;

use crate::{
    cluster::{Cluster, STOPPING},
    http_server::{Page, Pages, TEXT},
};

/// `is_guarded`: callers need tokens, so these pages do not reveal which namespaces exist.
pub(crate) fn health_pages(cluster: &Arc<Cluster>, is_guarded: bool) -> Pages {
    let cluster = Arc::clone(cluster);
    Arc::new(move |path| {
        if let Some(subpath) = path.strip_prefix("/namespaces/") {
            return namespace_page(&cluster, subpath, is_guarded);
        }
        let (is_healthy, problem) = match path {
            "/healthz" => (cluster.is_serving(), "stopping\n"),
            "/readyz" => (cluster.is_ready(), "draining\n"),
            "/routable" => return Some(routable_page(Arc::clone(&cluster), None, is_guarded).boxed()),
            _ => return None,
        };
        if !is_healthy {
            return Some(ready((StatusCode::SERVICE_UNAVAILABLE, TEXT, problem.to_owned())).boxed());
        }
        // Readiness is unaffected: without this process, its other shards would be unreachable too.
        if let Some(problem) = cluster.fault().filter(|_| path == "/healthz") {
            return Some(ready((StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{problem}\n"))).boxed());
        }
        let (cluster, is_readiness) = (Arc::clone(&cluster), path == "/readyz");
        let page = async move {
            let more = if is_readiness { catching_up_lines(&cluster).await } else { String::new() };
            (StatusCode::OK, TEXT, format!("ok\n{more}"))
        };
        Some(page.boxed())
    })
}

/// `NAME/active`, `NAME/served` and `NAME/routable`.
fn namespace_page(cluster: &Arc<Cluster>, subpath: &str, is_guarded: bool) -> Option<BoxFuture<'static, Page>> {
    let (name, check) = subpath.rsplit_once('/')?;
    let (cluster, name) = (Arc::clone(cluster), percent_decode_str(name).decode_utf8().ok()?.into_owned());
    let accepts_forwarding = match check {
        "active" => false,
        "served" => true,
        "routable" => return Some(routable_page(cluster, Some(name), is_guarded).boxed()),
        _ => return None,
    };
    Some(Box::pin(async move {
        let seen = cluster.doctor.monitor.observe().await;
        // A split namespace is active here if any share is, and served if all are.
        let is_decisive = |route| match route {
            Route::Local => !accepts_forwarding,
            Route::Forwarded(_) => false,
            _ => accepts_forwarding,
        };
        let namespace = seen
            .all_namespaces()
            .filter(|it| it.name == name)
            .max_by_key(|share| is_decisive(seen.route(share)))
            .cloned()
            .or_else(|| cluster.metadata.namespaces().get(&name));
        let outage = match cluster.is_ready() {
            true => seen.partial_outage(&name).filter(|_| accepts_forwarding),
            false => Some(STOPPING.into()),
        };
        let route = namespace.map(|it| outage.map_or_else(|| seen.route(&it), Route::Unavailable));
        match route {
            Some(Route::Local) => (StatusCode::OK, TEXT, "active here\n".into()),
            Some(Route::Forwarded(active)) if accepts_forwarding => {
                (StatusCode::OK, TEXT, format!("passes on to {active}\n"))
            }
            Some(Route::Forwarded(active)) => refusal(&format!("passes on to {active}"), is_guarded),
            Some(Route::NotForwarded(active)) => {
                refusal(&format!("not now: it is active in cluster {active}, and calls are not forwarded"), is_guarded)
            }
            Some(Route::FailingOver(why) | Route::Unavailable(why)) => refusal(&format!("not now: {why}"), is_guarded),
            None if is_guarded => refusal("", is_guarded),
            None => (StatusCode::NOT_FOUND, TEXT, "there is no such namespace\n".into()),
        }
    }))
}

/// Whether a proxy should send applications here.
async fn routable_page(cluster: Arc<Cluster>, namespace: Option<String>, is_guarded: bool) -> Page {
    match cluster.check_routable(namespace.as_deref()).await {
        Ok(()) => (StatusCode::OK, TEXT, "ok\n".into()),
        Err(why) => refusal(&format!("not now: {why}"), is_guarded),
    }
}

fn refusal(text: &str, is_guarded: bool) -> Page {
    (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{}\n", if is_guarded { "not here" } else { text }))
}

/// The namespaces that are catching up after a restore, one per line. The process still counts as ready, because
/// operators and the clusters that it waits for must be able to reach it.
async fn catching_up_lines(cluster: &Cluster) -> String {
    let line = |(namespace, others): (String, BTreeSet<ClusterName>)| {
        let others: Vec<&str> = others.iter().map(ClusterName::as_str).collect();
        let others = if others.is_empty() { String::new() } else { format!(", waits for {}", others.join(", ")) };
        format!("catching up after a restore: namespace {namespace}{others}\n")
    };
    cluster.catching_up().await.into_iter().map(line).collect()
}

pub(crate) fn metrics_pages(cluster: &Arc<Cluster>) -> Pages {
    let cluster = Arc::clone(cluster);
    Arc::new(move |path| {
        let cluster = Arc::clone(&cluster);
        let page = async move { (StatusCode::OK, PROMETHEUS_TEXT, cluster.metrics().await) };
        (path == "/metrics").then(|| page.boxed())
    })
}

/// The metrics and the health checks of a witness. A witness is ready without a quorum, because the other members must
/// reach the witness to form one.
pub(crate) fn witness_pages(metrics: &Metrics, quorum: Quorum) -> Pages {
    let metrics = metrics.clone();
    Arc::new(move |path| match path {
        "/health/live" | "/health/ready" | "/healthz" | "/readyz" => {
            Some(ready((StatusCode::OK, TEXT, "ok\n".to_owned())).boxed())
        }
        "/metrics" => Some(witness_metrics_page(metrics.clone(), quorum.clone()).boxed()),
        _ => None,
    })
}

async fn witness_metrics_page(metrics: Metrics, quorum: Quorum) -> Page {
    let (has_leader, spare) = quorum.status().await.map_or((false, 0), |status| (status.has_leader, status.spare));
    metrics.families().quorum_leader.set(has_leader.into());
    metrics.families().quorum_spare_members.set(i64::try_from(spare).unwrap_or(i64::MAX));
    (StatusCode::OK, PROMETHEUS_TEXT, observability::witness::render(&metrics))
}

const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4";
