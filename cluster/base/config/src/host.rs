//! A process of a multi-process cluster: its services, its addresses, and how it finds the other processes.
//!
//! A process listens for the others on one port, whatever services it runs: the port of its first service that has one.
//! A frontend's public port does not count, so a frontend-only process uses `internal-frontend` for this.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use crate::{frontend::Ports, report::Report, section::Section, service::Services};

/// A process of a multi-process cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Host {
    /// The services that the process runs; never empty.
    pub services: Services,
    /// The listen address for the other processes of the cluster.
    pub internal: SocketAddr,
    /// The listen address for gossip.
    pub gossip: SocketAddr,
    /// The listen address for health checks if the process runs no frontend, if any.
    pub http: Option<SocketAddr>,
    /// The IP address advertised to the other processes.
    pub broadcast: IpAddr,
    /// How long the process waits at startup for other processes that appear to be running; `None` for the default.
    pub max_join: Option<Duration>,
    /// The approximate time until a dead process is detected; `None` for the default.
    pub failure_detection: Option<Duration>,
    /// Whether the operator accepts that callers without a certificate reach the internal port.
    pub allows_open_internode: bool,
}

/// `global.membership`: how processes find each other.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Membership {
    broadcast: Option<IpAddr>,
    max_join: Option<Duration>,
    failure_detection: Option<Duration>,
    /// The file with the gossip keys.
    pub(crate) gossip_keys: Option<PathBuf>,
    /// `global.allowOpenInternode`.
    allows_open_internode: bool,
}

impl Membership {
    pub(crate) fn with_open_internode(self, allows_open_internode: bool) -> Self {
        Self { allows_open_internode, ..self }
    }

    pub(crate) fn read(mut membership: Section<'_>, services: Option<Services>, report: &mut Report) -> Option<Self> {
        let max_join = membership.duration("maxJoinDuration", report);
        let failure_detection = membership.duration("failureDetection", report);
        let broadcast = membership.text("broadcastAddress", report);
        let keys = membership.text("gossipKeyFile", report);
        if services.is_none() {
            for key in ["maxJoinDuration", "broadcastAddress", "failureDetection", "gossipKeyFile"] {
                membership.inert(key, "one process is the whole cluster, there is nothing to join", report);
            }
            membership.finish(report);
            return Some(Self::default());
        }
        let failure_detection = failure_detection.map(|time| Some(time).filter(|time| !time.is_zero()));
        if let Some(Some(time)) = failure_detection
            && !FAILURE_DETECTION_RANGE.contains(&time)
        {
            let problem =
                "is not from 200ms to 1m: with a shorter time a process would be declared dead whenever it is slow";
            report.problem(membership.path("failureDetection"), problem);
        }
        let broadcast = broadcast.and_then(|text| match text.as_str() {
            "" => Some(None),
            text => match text.parse::<IpAddr>() {
                Ok(ip) if !ip.is_unspecified() => Some(Some(ip)),
                _ => {
                    let problem =
                        format!("is {text:?}; the IP address at which the others reach this host is required");
                    report.problem(membership.path("broadcastAddress"), problem);
                    None
                }
            },
        });
        membership.finish(report);
        Some(Self {
            broadcast: broadcast?,
            max_join: max_join.map(|time| Some(time).filter(|time| !time.is_zero()))?,
            failure_detection: failure_detection?,
            gossip_keys: Some(keys?).filter(|name| !name.is_empty()).map(PathBuf::from),
            allows_open_internode: false,
        })
    }
}

impl Host {
    /// Combines a process's listen addresses and its membership settings.
    pub(crate) fn new(services: Services, ports: Ports, membership: Membership, report: &mut Report) -> Option<Self> {
        let Ports { service, internal, gossip, http } = ports;
        let Some(broadcast) = membership.broadcast.or(Some(internal.ip()).filter(|ip| !ip.is_unspecified())) else {
            let problem = format!(
                "is missing; the IP address at which the others reach this host is required, because \
                 services.{service}.rpc listens on every interface"
            );
            report.problem("global.membership.broadcastAddress".to_owned(), problem);
            return None;
        };
        let Membership { max_join, failure_detection, allows_open_internode, .. } = membership;
        Some(Self { services, internal, gossip, http, broadcast, max_join, failure_detection, allows_open_internode })
    }

    /// The advertised RPC address: `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        SocketAddr::new(self.broadcast, self.internal.port()).to_string()
    }

    /// The advertised gossip address.
    #[must_use]
    pub fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.broadcast, self.gossip.port())
    }
}

/// The allowed range of `failureDetection`.
const FAILURE_DETECTION_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(200)..=Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{parse, report::without_lines, service::Service};

    /// A file for a multi-process cluster, without the sections that follow `services`.
    const FILE: &str = "
persistence: {numHistoryShards: 1, defaultStore: d, datastores: {d: {sql: {pluginName: postgres12, databaseName: m, \
        connectAddr: 'db:5432', user: m}}}}
clusterMetadata:
  failoverVersionIncrement: 10
  masterClusterName: a
  currentClusterName: a
  clusterInformation: {a: {initialFailoverVersion: 1, rpcAddress: 'a:7233'}}
services:
  frontend: {rpc: {grpcPort: 7233, membershipPort: 6933, bindOnIP: 10.0.0.1, httpPort: 7243}}
  internal-frontend: {rpc: {grpcPort: 7236, bindOnIP: 10.0.0.1}}
  history: {rpc: {grpcPort: 7234, membershipPort: 6934, bindOnIP: 10.0.0.1, httpPort: 7244}}
  matching: {rpc: {grpcPort: 7235, membershipPort: 6935, bindOnIP: 0.0.0.0}}
";

    fn services(names: &str) -> Services {
        names.split(',').map(|name| Service::from_name(name).expect("a service")).collect()
    }

    /// Checks the addresses of a process with these services, and the problems and notices reported.
    #[track_caller]
    fn check(names: &str, more: &str, expected: &str) {
        let read = parse(&format!("{FILE}{more}"), Some(services(names)));
        let place = read.as_ref().map(|(config, _)| {
            let host = config.host.as_ref().expect("one of several");
            assert_eq!(host.services, services(names));
            let http = host.http.map(|http| format!(" http {http}")).unwrap_or_default();
            format!("{} on {} gossip {}{http}\n", host.address(), host.internal, host.gossip_address())
        });
        let lines = place.unwrap_or_default() + &without_lines(read);
        assert_eq!(lines.trim_end(), expected, "{names}: {more}");
    }

    #[test]
    fn a_process_listens_at_the_ports_of_its_first_service() {
        let why = "has no effect: a process listens for its peers at the ports of the first of its services";
        check(
            "history",
            "",
            &format!(
                "10.0.0.1:7234 on 10.0.0.1:7234 gossip 10.0.0.1:6934 http 10.0.0.1:7244\n\
             ~ services.frontend.rpc.membershipPort: {why}"
            ),
        );
        check("frontend", "", "10.0.0.1:7236 on 10.0.0.1:7236 gossip 10.0.0.1:6933");
        check(
            "frontend,history",
            "",
            &format!(
                "10.0.0.1:7234 on 10.0.0.1:7234 gossip 10.0.0.1:6934\n\
             ~ services.frontend.rpc.membershipPort: {why}\n\
             ~ services.history.rpc.httpPort: has no effect: HTTP is at services.frontend.rpc.httpPort"
            ),
        );
    }

    #[test]
    fn a_process_says_how_it_is_reached() {
        let quiet = "~ services.frontend.rpc.membershipPort: has no effect: a process listens for its peers at the ports of \
                     the first of its services";
        check(
            "matching",
            "",
            "! global.membership.broadcastAddress: is missing; the IP address at which the others reach this host is \
             required, because services.matching.rpc listens on every interface",
        );
        let global = |membership: &str| format!("global: {{membership: {{{membership}}}}}");
        check(
            "matching",
            &global("broadcastAddress: 10.0.0.9"),
            &format!("10.0.0.9:7235 on 0.0.0.0:7235 gossip 10.0.0.9:6935\n{quiet}"),
        );
        for address in ["0.0.0.0", "host-1"] {
            check(
                "history",
                &global(&format!("broadcastAddress: {address}")),
                &format!(
                    "! global.membership.broadcastAddress: is {address:?}; the IP address at which the others reach this \
                     host is required"
                ),
            );
        }
    }

    #[test]
    fn with_tls_between_processes_gossip_has_a_key() {
        let pair = "server: {certFile: c.pem, keyFile: c.key, clientCaFiles: [ca.pem], requireClientAuth: true}";
        let global = |more: &str| format!("global: {{tls: {{internode: {{{pair}}}}}{more}}}");
        let place = "10.0.0.1:7236 on 10.0.0.1:7236 gossip 10.0.0.1:6933";
        check("frontend", &global(", membership: {gossipKeyFile: gossip.key}"), place);
        check("frontend", "global: {membership: {gossipKeyFile: gossip.key}}", place);
        check(
            "frontend",
            &global(""),
            "! global.membership.gossipKeyFile: is missing; with global.tls.internode a key file is required, or \
             anyone who can reach the gossip port can send gossip",
        );
    }

    #[test]
    fn times() {
        let check = |membership: &str, expected: Result<(Option<u64>, Option<u64>), &str>| {
            let text = format!("{FILE}global: {{membership: {{{membership}}}}}");
            let times = match parse(&text, Some(services("history"))) {
                Ok((config, _)) => {
                    let host = config.host.expect("one of several");
                    let millis = |time: Option<Duration>| time.map(|time| time.as_millis() as u64);
                    Ok((millis(host.max_join), millis(host.failure_detection)))
                }
                Err(problems) => Err(problems[0].path.clone()),
            };
            assert_eq!(times, expected.map_err(str::to_owned), "{membership}");
        };
        check("", Ok((None, None)));
        check("maxJoinDuration: 30s, failureDetection: 500ms", Ok((Some(30_000), Some(500))));
        check("failureDetection: 100ms", Err("global.membership.failureDetection"));
        check("maxJoinDuration: soon", Err("global.membership.maxJoinDuration"));
    }

    #[test]
    fn what_several_processes_need_and_one_does_not() {
        let check = |from: &str, to: &str, expected: &str| {
            let text = FILE.replace(from, to);
            assert_eq!(without_lines(parse(&text, Some(services("history")))), format!("! {expected}"));
        };
        check(
            "membershipPort: 6934, ",
            "",
            "services.history.rpc.membershipPort: is missing; a whole number from 1 to 65535 is required",
        );
        check(
            "grpcPort: 7234",
            "grpcPort: 7244",
            "services.history.rpc.httpPort: is the port of services.history.rpc.grpcPort; each needs its own",
        );
        check(
            "pluginName: postgres12, databaseName: m, connectAddr: 'db:5432', user: m",
            "pluginName: sqlite, databaseName: a.db",
            "persistence.defaultStore: is SQLite, which only one process can use; several processes need a shared \
             PostgreSQL (pluginName: postgres12) or MariaDB (pluginName: mysql8) database",
        );
    }

    #[test]
    fn a_process_that_is_the_whole_cluster_is_no_host() {
        let (config, notices) = parse(FILE, None).expect("it is enough");
        assert_eq!(config.host, None);
        assert!(notices.iter().any(|notice| notice.path == "services.history.rpc.grpcPort"), "{notices:?}");
    }
}
