//! `global`: metrics, TLS, authorization, the audit log, and how hosts find each other.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use crate::{
    address,
    audit::Audit,
    authorization::{Audience, Authorization},
    host::Membership,
    notifications::NotificationTarget,
    report::Report,
    section::Section,
    service::Services,
    tls::Tls,
};

/// The contents of the section.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Global {
    /// Where metrics are served, if anywhere.
    pub(crate) metrics: Option<SocketAddr>,
    pub(crate) membership: Membership,
    pub(crate) tls: Tls,
    /// Authorization settings; `None` allows every call.
    pub(crate) authorization: Option<Authorization>,
    /// The audit log, if there is one.
    pub(crate) audit: Option<Audit>,
    /// Files with the secrets shared with other clusters, by cluster name.
    pub(crate) cluster_tokens: BTreeMap<String, PathBuf>,
    /// Files with the API keys of Temporal clusters, by address.
    pub(crate) temporal_api_keys: BTreeMap<String, PathBuf>,
    /// The targets that are notified of failovers.
    pub(crate) notifications: Vec<NotificationTarget>,
    /// The bytes of memory that the process may use, if they are configured.
    pub(crate) memory_limit: Option<usize>,
}

impl Global {
    pub(crate) fn read(mut global: Section<'_>, services: Option<Services>, report: &mut Report) -> Option<Self> {
        let tls = global.section("tls", report).and_then(|section| Tls::read(section, services, report));
        // Release 0.5 refuses unknown keys in `tls` and `authorization`, and has to start with these two during an upgrade.
        let allows_open_internode = global.boolean("allowOpenInternode", report);
        let fallback = match global.boolean("allowAnyAudience", report) {
            Some(true) => Audience::Any,
            Some(false) | None => Audience::Unnamed,
        };
        let authorization = global.section("authorization", report);
        let authorization = authorization.and_then(|section| Authorization::read(section, fallback, report));
        let audit = global.section("audit", report).and_then(|section| Audit::read(section, report));
        let tokens = global.section("clusterTokens", report);
        let tokens = tokens.and_then(|it| read_files(it, "the file with the secrets that both clusters have", report));
        let api_keys = global.section("temporalAPIKeys", report).and_then(|section| read_api_keys(section, report));
        let notifications = NotificationTarget::read_all(&mut global, report);
        let membership = global.section("membership", report);
        let membership = membership.and_then(|section| Membership::read(section, services, report));
        let pprof = global.section("pprof", report).map(|section| read_pprof(section, report));
        let metrics = global.section("metrics", report).and_then(|section| read_metrics(section, report));
        let memory_limit = match global.is_set(MEMORY_LIMIT) {
            true => global.integer(MEMORY_LIMIT, 256 << 20..=1 << 44, report).map(|bytes| usize::try_from(bytes).ok()),
            false => Some(None),
        };
        global.finish(report);
        pprof?;
        Some(Self {
            metrics: metrics?,
            membership: membership?.with_open_internode(allows_open_internode?),
            tls: tls?,
            authorization: authorization?,
            audit: audit?,
            cluster_tokens: tokens?,
            temporal_api_keys: api_keys?,
            notifications: notifications?,
            memory_limit: memory_limit?,
        })
    }
}

const MEMORY_LIMIT: &str = "memoryLimitBytes";

fn read_api_keys(section: Section<'_>, report: &mut Report) -> Option<BTreeMap<String, PathBuf>> {
    if let Some(invalid) = section.names().find(|name| !address::can_be_dialled(name)) {
        report.problem(section.path(invalid), "is not an address; host:port is required");
        return None;
    }
    read_files(section, "the file with the API key", report)
}

/// Reads a section in which each key names a file. `what` describes the file.
fn read_files(mut section: Section<'_>, what: &str, report: &mut Report) -> Option<BTreeMap<String, PathBuf>> {
    let (names, mut all) = (section.names().collect::<Vec<_>>(), Some(BTreeMap::new()));
    for name in names {
        let file = section.required_text(name, what, report);
        match (file, &mut all) {
            (Some(file), Some(all)) => _ = all.insert(name.to_owned(), file.into()),
            _ => all = None,
        }
    }
    all
}

fn read_pprof(mut pprof: Section<'_>, report: &mut Report) {
    pprof.port("port", report);
    for key in ["port", "host"] {
        pprof.inert(key, "there is no profiling endpoint", report);
    }
    pprof.finish(report);
}

fn read_metrics(mut metrics: Section<'_>, report: &mut Report) -> Option<Option<SocketAddr>> {
    let listen = metrics.section("prometheus", report).and_then(|mut prometheus| {
        let listen = read_listen_address(&mut prometheus, report);
        for key in ["framework", "timerType", "handlerPath", "loggerRPS"] {
            prometheus.inert(key, FIXED_METRICS, report);
        }
        prometheus.finish(report);
        listen
    });
    metrics.inert("statsd", "metrics are served to Prometheus only", report);
    for key in ["tags", "excludeTags", "prefix", "perUnitHistogramBoundaries"] {
        metrics.inert(key, FIXED_METRICS, report);
    }
    for key in ["withoutUnitSuffix", "withoutCounterSuffix", "recordTimerInSeconds"] {
        metrics.inert(key, FIXED_METRICS, report);
    }
    metrics.finish(report);
    listen
}

fn read_listen_address(prometheus: &mut Section<'_>, report: &mut Report) -> Option<Option<SocketAddr>> {
    let text = prometheus.text("listenAddress", report)?;
    if text.is_empty() {
        return Some(None);
    }
    let address = address::listen(&text);
    if address.is_none() {
        let problem =
            format!("is {text:?}; an address such as 127.0.0.1:9090, or :9090 for every interface, is required");
        report.problem(prometheus.path("listenAddress"), problem);
    }
    address.map(Some)
}

const FIXED_METRICS: &str = "names, tags and buckets of metrics are fixed";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn metrics_are_optional() {
        for text in ["", "{metrics: }", "{metrics: {prometheus: {listenAddress: ''}}}"] {
            assert_eq!(read("global", text, read_single_process), (Some(global(None)), vec![]));
        }
        let metrics = Some("127.0.0.1:7253".parse().unwrap());
        let text = "{metrics: {prometheus: {listenAddress: '127.0.0.1:7253'}}}";
        assert_eq!(read("global", text, read_single_process), (Some(global(metrics)), vec![]));
    }

    #[test]
    fn secrets_of_clusters() {
        let (global, lines) = read("global", "{clusterTokens: {b: /etc/meridian/b.secrets}}", read_single_process);
        assert_eq!((global.unwrap().cluster_tokens["b"].to_str(), lines), (Some("/etc/meridian/b.secrets"), vec![]));
        let missing = "is missing; the file with the secrets that both clusters have is required";
        check("{clusterTokens: {b: ''}}", &format!("! global.clusterTokens.b: {missing}"));
    }

    #[test]
    fn api_keys_are_by_address() {
        let (global, lines) = read("global", "{temporalAPIKeys: {'t.example:7233': t.key}}", read_single_process);
        assert_eq!((global.unwrap().temporal_api_keys["t.example:7233"].to_str(), lines), (Some("t.key"), vec![]));
        check(
            "{temporalAPIKeys: {active: t.key}}",
            "! global.temporalAPIKeys.active: is not an address; host:port is required",
        );
    }

    #[test]
    fn listen_address() {
        check(
            "{metrics: {prometheus: {listenAddress: 9090}}}",
            "! global.metrics.prometheus.listenAddress: is \"9090\"; an address such as 127.0.0.1:9090, or :9090 for \
             every interface, is required",
        );
        check(
            "{metrics: {statsd: {hostPort: 'a:1'}, prometheus: {timerType: histogram}}}",
            "~ global.metrics.prometheus.timerType: has no effect: names, tags and buckets of metrics are fixed\n\
             ~ global.metrics.statsd: has no effect: metrics are served to Prometheus only",
        );
    }

    #[test]
    fn membership() {
        check(
            "{membership: {maxJoinDuration: 30s, broadcastAddress: 127.0.0.1, port: 1}}",
            "~ global.membership.maxJoinDuration: has no effect: one process is the whole cluster, there is nothing \
             to join\n\
             ~ global.membership.broadcastAddress: has no effect: one process is the whole cluster, there is nothing \
             to join\n\
             ~ global.membership.port: is not a known key and is ignored",
        );
        check("{membership: {maxJoinDuration: 0s}}", "");
        check("{pprof: {port: 7936}}", "~ global.pprof.port: has no effect: there is no profiling endpoint");
        check("{pprof: 1}", "! global.pprof: is a whole number; a section of keys is required");
    }

    fn global(metrics: Option<SocketAddr>) -> Global {
        Global {
            metrics,
            membership: Membership::default(),
            tls: Tls::default(),
            authorization: None,
            audit: None,
            cluster_tokens: BTreeMap::new(),
            temporal_api_keys: BTreeMap::new(),
            notifications: Vec::new(),
            memory_limit: None,
        }
    }

    /// Reads the section as a single-process cluster does.
    fn read_single_process(section: Section<'_>, report: &mut Report) -> Option<Global> {
        Global::read(section, None, report)
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(read("global", text, read_single_process).1.join("\n"), expected, "{text}");
    }
}
