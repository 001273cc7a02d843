//! The top level of the configuration file.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use crate::{
    address,
    archival::Archival,
    audit::Audit,
    authorization::Authorization,
    cluster::Cluster,
    deployment::Deployment,
    dynamic::DynamicFile,
    frontend,
    frontend::{Frontend, Ports},
    global::Global,
    host::Host,
    log::Log,
    notifications::NotificationTarget,
    persistence::{Persistence, VisibilityLocation},
    redirection::Redirection,
    report::{Notice, Problem, Report},
    section::Section,
    service::{Service, Services},
    template,
    tls::Tls,
    yaml,
};

/// Everything a cluster needs to know to start. Every value has been checked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// Logging settings.
    pub log: Log,
    /// The cluster's datastores.
    pub persistence: Persistence,
    /// Where closed runs may be archived.
    pub archival: Archival,
    /// Where the frontend listens, if this process runs one. No two addresses of one file collide.
    pub frontend: Frontend,
    /// This process's settings in a multi-process cluster; `None` if it is the whole cluster.
    pub host: Option<Host>,
    /// Where metrics are served, if anywhere.
    pub metrics: Option<SocketAddr>,
    /// The file with the gossip keys, one per line. The first is used, and all are accepted.
    pub gossip_keys: Option<PathBuf>,
    /// The bytes of memory that the process may use; `None`: the limit of its cgroup, or else the machine's memory.
    pub memory_limit: Option<usize>,
    /// How connections are encrypted, if they are.
    pub tls: Tls,
    /// Authorization settings; `None` allows every call.
    pub authorization: Option<Authorization>,
    /// The audit log, if there is one.
    pub audit: Option<Audit>,
    /// Files with the secrets shared with other clusters, by cluster name.
    pub cluster_tokens: BTreeMap<String, PathBuf>,
    /// Files with the API keys of Temporal clusters, by address.
    pub temporal_api_keys: BTreeMap<String, PathBuf>,
    /// The targets that are notified of failovers.
    pub notifications: Vec<NotificationTarget>,
    /// This cluster's identity.
    pub cluster: Cluster,
    /// The deployment that the servers set up by themselves, if one is declared.
    pub deployment: Option<Deployment>,
    /// The dynamic configuration file, if there is one.
    pub dynamic: Option<DynamicFile>,
    /// Which calls are forwarded to the cluster where a namespace is active.
    pub redirection: Redirection,
}

/// Parses the text of a configuration file. `services` are the services of this process in a multi-process cluster;
/// `None` means that it is the whole cluster.
///
/// # Errors
///
/// Every problem in the text, in the order in which its parts are read; never empty. Nothing was opened or changed.
pub fn parse(text: &str, services: Option<Services>) -> Result<(Config, Vec<Notice>), Vec<Problem>> {
    let mut report = Report::default();
    if template::is_marked(text) {
        report.problem(String::new(), template::MARKED);
        return report.into_result(None);
    }
    let root = yaml::parse(text, &mut report);
    let root = root.as_ref().and_then(|root| Section::root(root, &mut report));
    let config = root.and_then(|root| Config::read(root, services, &mut report));
    report.into_result(config)
}

impl Config {
    fn read(mut root: Section<'_>, services: Option<Services>, report: &mut Report) -> Option<Self> {
        let log = root.section("log", report).and_then(|log| Log::read(log, report));
        let persistence = root.section("persistence", report).and_then(|section| Persistence::read(section, report));
        let global = root.section("global", report).and_then(|section| Global::read(section, services, report));
        let sections = root.section("services", report);
        let listening = sections.and_then(|section| frontend::read(section, services, report));
        let cluster = root.section("clusterMetadata", report).and_then(|section| Cluster::read(section, report));
        let redirection =
            root.section("dcRedirectionPolicy", report).and_then(|section| Redirection::read(section, report));
        let dynamic = root.section("dynamicConfigClient", report);
        let dynamic = dynamic.and_then(|section| DynamicFile::read(section, report));
        let own = cluster.as_ref().map(|it| it.name.as_str());
        let deployment = match root.is_set("deployment") {
            true => root.section("deployment", report).and_then(|it| Deployment::read(it, own, report)).map(Some),
            false => Some(None),
        };
        let archival = Archival::read(&mut root, report);
        for (key, why) in WITHOUT_EFFECT {
            root.inert(key, why, report);
        }
        root.finish(report);
        let (
            (frontend, ports),
            Global {
                metrics,
                membership,
                tls,
                authorization,
                audit,
                cluster_tokens,
                temporal_api_keys,
                notifications,
                memory_limit,
            },
        ) = (listening?, global?);
        let gossip_keys = membership.gossip_keys.clone();
        let host = match services.zip(ports) {
            Some((services, ports)) => Some(Host::new(services, ports, membership, report)?),
            None => None,
        };
        if host.is_some() && tls.internode.is_some() && gossip_keys.is_none() {
            report.problem("global.membership.gossipKeyFile".to_owned(), NO_GOSSIP_KEY);
        }
        report_collisions(&frontend, host.as_ref(), metrics, report);
        if host.is_some()
            && let Some(persistence) = &persistence
            && !persistence.location.is_shared()
        {
            report.problem("persistence.defaultStore".to_owned(), SQLITE_NOT_SHARED);
        }
        for visibility_store in persistence.iter().flat_map(|persistence| &persistence.visibility_stores) {
            if host.is_some()
                && matches!(&visibility_store.location, VisibilityLocation::Sql(location) if !location.is_shared())
            {
                report.problem(format!("persistence.datastores.{}", visibility_store.name), SQLITE_NOT_SHARED);
            }
        }
        Some(Self {
            log: log?,
            persistence: persistence?,
            archival: archival?,
            frontend,
            host,
            metrics,
            gossip_keys,
            memory_limit,
            tls,
            authorization,
            audit,
            cluster_tokens,
            temporal_api_keys,
            notifications,
            cluster: cluster?,
            deployment: deployment?,
            dynamic: dynamic?,
            redirection: redirection?,
        })
    }
}

fn report_collisions(frontend: &Frontend, host: Option<&Host>, metrics: Option<SocketAddr>, report: &mut Report) {
    let is_frontend = host.is_none_or(|host| host.services.contains(Service::Frontend));
    let rpc = |service: &str, key: &str| format!("services.{service}.rpc.{key}");
    let mut all = vec![("global.metrics.prometheus.listenAddress".to_owned(), metrics)];
    if let Some(host) = host {
        let service = Ports::service_of(host.services);
        all.insert(0, (rpc(service, "httpPort"), host.http));
        all.insert(0, (rpc(service, "grpcPort"), Some(host.internal)));
    }
    if is_frontend {
        all.insert(0, (rpc("frontend", "httpPort"), frontend.http));
        all.insert(0, (rpc("frontend", "grpcPort"), Some(frontend.grpc)));
    }
    for (index, (path, address)) in all.iter().enumerate() {
        let earlier = all[..index].iter().find_map(|(path, other)| {
            let taken = address::collide((*address)?, (*other)?);
            taken.then_some(path)
        });
        if let Some(earlier) = earlier {
            report.problem(path.clone(), format!("is the port of {earlier}; each needs its own"));
        }
    }
}

const NO_GOSSIP_KEY: &str = "is missing; with global.tls.internode a key file is required, or anyone who can reach the gossip port can send \
     gossip";

const SQLITE_NOT_SHARED: &str = "is SQLite, which only one process can use; several processes need a shared PostgreSQL (pluginName: postgres12) \
     or MariaDB (pluginName: mysql8) database";

/// Parts of Temporal's configuration that this server does not have.
const WITHOUT_EFFECT: [(&str, &str); 3] = [
    ("publicClient", "the server's own workers share its process"),
    ("otel", "spans are exported to OTEL_EXPORTER_OTLP_ENDPOINT; metrics are served to Prometheus"),
    ("visibility", "search attributes are added at run time"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::without_lines;

    /// The minimal valid file.
    const MINIMAL: &str = "
persistence: {numHistoryShards: 1, defaultStore: d, datastores: {d: {sql: {pluginName: sqlite, databaseName: a.db}}}}
services: {frontend: {rpc: {grpcPort: 7233, bindOnLocalHost: true}}}
clusterMetadata:
  failoverVersionIncrement: 10
  masterClusterName: a
  currentClusterName: a
  clusterInformation: {a: {initialFailoverVersion: 1, rpcAddress: 'a:7233'}}
";

    #[test]
    fn minimal() {
        let (config, notices) = parse(MINIMAL, None).unwrap();
        assert_eq!(notices, []);
        assert_eq!((config.metrics, config.frontend.http, config.redirection), (None, None, Redirection::Noop));
    }

    #[test]
    fn nothing_at_all() {
        for text in ["", "# nothing", "{}", "---\n"] {
            check(
                text,
                "! persistence.numHistoryShards: is missing; a whole number from 1 to 16384 is required\n\
                 ! persistence.defaultStore: is missing; the name of one of the datastores is required\n\
                 ! services.frontend.rpc.bindOnIP: is missing; the IP address to listen on is required, or \
                 bindOnLocalHost: true\n\
                 ! services.frontend.rpc.grpcPort: is missing; a whole number from 1 to 65535 is required\n\
                 ! clusterMetadata.failoverVersionIncrement: is missing; a whole number from 2 to 2147483647 is \
                 required\n\
                 ! clusterMetadata.masterClusterName: is missing; the name of a cluster in clusterInformation is \
                 required\n\
                 ! clusterMetadata.currentClusterName: is missing; the name of this cluster is required",
            );
        }
        check("- 1", "! is a list; a section of keys is required");
    }

    #[test]
    fn parts_without_effect() {
        check(
            &format!("{MINIMAL}\notel: {{exporters: [a]}}\narchival:\npublicclient: {{}}\n"),
            "~ otel: has no effect: spans are exported to OTEL_EXPORTER_OTLP_ENDPOINT; metrics are \
             served to Prometheus\n\
             ~ publicclient: is not a known key and is ignored; is publicClient meant?",
        );
    }

    #[test]
    fn dynamic_configuration() {
        let read =
            |text: &str| parse(&format!("{MINIMAL}\ndynamicConfigClient: {{{text}}}"), None).map(|read| read.0.dynamic);
        let file =
            |poll| Some(DynamicFile { path: "a.yaml".into(), poll_interval: std::time::Duration::from_secs(poll) });
        assert_eq!(read(""), Ok(None));
        assert_eq!(read("filepath: a.yaml"), Ok(file(10)));
        assert_eq!(read("filepath: a.yaml, pollInterval: 60s"), Ok(file(60)));
        assert_eq!(read("pollInterval: 60s").unwrap_err()[0].path, "dynamicConfigClient.filepath");
        assert_eq!(read("filepath: a, pollInterval: 1ms").unwrap_err()[0].path, "dynamicConfigClient.pollInterval");
    }

    #[test]
    fn problems_of_every_part_at_once() {
        check(
            &format!(
                "{MINIMAL}\nlog: {{level: loud}}\nglobal: {{tls: on}}\ndcRedirectionPolicy: {{policy: all}}\notel: \
                 1\notel: 1"
            ),
            "! otel: given more than once; keep one\n\
             ! log.level: is \"loud\"; allowed are: info, debug, warn, error\n\
             ! global.tls: is text; a section of keys is required\n\
             ! dcRedirectionPolicy.policy: is \"all\"; allowed are: noop, selected-apis-forwarding, \
             all-apis-forwarding",
        );
    }

    #[test]
    fn ports_collide() {
        let check = |http: &str, metrics: &str, expected: &str| {
            let text = MINIMAL.replace("grpcPort: 7233", &format!("grpcPort: 7233, httpPort: {http}"));
            let metrics = format!("global: {{metrics: {{prometheus: {{listenAddress: '{metrics}'}}}}}}");
            tests::check(&format!("{text}{metrics}"), expected);
        };
        check("7243", "127.0.0.1:7253", "");
        check("7243", "127.0.0.2:7243", "");
        check(
            "7233",
            "127.0.0.1:7253",
            "! services.frontend.rpc.httpPort: is the port of services.frontend.rpc.grpcPort; each needs its own",
        );
        check(
            "7243",
            ":7243",
            "! global.metrics.prometheus.listenAddress: is the port of services.frontend.rpc.httpPort; each needs \
             its own",
        );
    }

    #[test]
    fn templates_are_refused() {
        let refused = format!("! {}", template::MARKED);
        check(&format!("# enable-template\n{MINIMAL}"), &refused);
        check("log:\n  ##  enable-template\n  level: {{ env \"LOG_LEVEL\" }}", &refused);
        check(&format!("# do not enable-template\n{MINIMAL}"), "");
        check(&format!("{MINIMAL}# {}\n# enable-template", "é".repeat(512)), "");
        let unmarked = MINIMAL.replace("grpcPort: 7233", "grpcPort: {{ default .Env.PORT \"7233\" }}");
        check(&unmarked, &format!("! {}", template::unrendered(3)));
        check(
            &format!("{MINIMAL}log: {{level: info}} # {{{{ .Env.LEVEL }}}}\notel: {{a: '{{{{ .Env.A }}}}'}}"),
            "~ otel.a: contains {{ ... }}, and templates are not rendered: it is used literally\n\
             ~ otel: has no effect: spans are exported to OTEL_EXPORTER_OTLP_ENDPOINT; metrics are \
             served to Prometheus",
        );
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(without_lines(parse(text, None)), expected, "{text}");
    }
}
