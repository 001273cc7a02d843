//! The record of a deployment that has none, from the files in its folders.

use std::{fs, net::IpAddr, path::Path};

use config::{Config, Durability, Mode, PemSource, Policy};
use os::Failed;

use super::{
    files::read,
    haproxy::ProxyOptions,
    place::{Place, host_and_port},
    record::{APPLICATION, Client, Record},
};

pub(super) fn reconstruct(root: &Path) -> Result<Record, Failed> {
    let load = |folder: &Path| {
        config::load(&folder.join("cluster.yaml"), None).map(|it| it.0).map_err(|error| Failed(error.to_string()))
    };
    let folders = fs::read_dir(root).map_err(|error| Failed(error.to_string()))?.flatten().map(|it| it.path());
    let folder = folders.filter(|it| it.join("cluster.yaml").exists()).min();
    let folder =
        folder.ok_or_else(|| Failed("no folder has a cluster.yaml; name the FOLDER of `meridian init`".into()))?;
    let first = load(&folder)?;
    let lacks = |what: &str| Failed(format!("{} lacks {what}", folder.join("cluster.yaml").display()));
    let declared = first.deployment.as_ref().ok_or_else(|| lacks("the section deployment"))?;
    let policy = declared.policies.first().ok_or_else(|| lacks("deployment.policies"))?;
    let Some(PemSource::File(certificate)) = first.tls.frontend.as_ref().map(|it| &it.identity.certificate.source)
    else {
        return Err(lacks("global.tls.frontend.server.certFile"));
    };

    let parse = |it: &config::Place| Place::parse(&format!("{}={}", it.name, it.address)).map_err(Failed);
    let (mut regions, mut last_failover_version) = (Vec::new(), 0);
    for cluster in &declared.clusters {
        let config = load(&root.join(&cluster.name))?;
        last_failover_version = last_failover_version.max(config.cluster.initial_failover_version);
        regions.push(with_ports(parse(cluster)?, &config));
    }
    let (listen, namespace) = application(root)?;
    let mut namespaces = Vec::from_iter(declared.policies.iter().map(|it| it.namespace.clone()));
    namespaces.sort_by_key(|it| *it != namespace);
    let has_resolver = |it: &Place| {
        read(&root.join(APPLICATION).join(format!("haproxy-{}.cfg", it.name))).map(|it| it.contains("resolvers"))
    };
    let resolve_once = regions.iter().any(|it| it.ip().is_none() && matches!(has_resolver(it), Ok(false)));
    Ok(Record {
        regions,
        witnesses: declared.witnesses.iter().map(parse).collect::<Result<_, _>>()?,
        clients: Client::initial(),
        last_failover_version,
        namespaces,
        policy: policy_text(policy),
        retention_seconds: declared.retention.as_secs(),
        protect: declared.protects_namespaces,
        authorization: first.authorization.is_some(),
        metrics_ip: first.metrics.map(|it| it.ip()).filter(IpAddr::is_unspecified),
        shards: first.persistence.num_history_shards,
        config_dir: certificate.parent().map(Path::to_owned).unwrap_or_default(),
        proxy: ProxyOptions { listen, resolve_once },
        authority: read(&folder.join("ca.crt"))?,
        rotation: None,
    })
}

fn with_ports(place: Place, config: &Config) -> Place {
    let http_port = config.cluster.http_address.as_deref().and_then(|it| host_and_port(it).ok()).map(|(_, port)| port);
    Place {
        http_port: http_port.unwrap_or(place.http_port),
        metrics_port: config.metrics.map_or(place.metrics_port, |it| it.port()),
        ..place
    }
}

/// The proxy's address and the namespace, from the application's profile.
fn application(root: &Path) -> Result<(std::net::SocketAddr, String), Failed> {
    let file = root.join(APPLICATION).join("temporal.toml");
    // The parser's message would quote a line, which may have the private key.
    let profiles = read(&file)?.parse::<toml::Table>().ok();
    let value = |key: &str| profiles.as_ref()?.get("profile")?.get("default")?.get(key)?.as_str();
    let found = value("address").and_then(|it| it.parse().ok()).zip(value("namespace").map(str::to_owned));
    found.ok_or_else(|| Failed(format!("{} lacks a default profile with IP:PORT and a namespace", file.display())))
}

fn policy_text(policy: &Policy) -> String {
    let detection = if policy.is_fast { "fast" } else { "normal" };
    let durability = match policy.durability {
        Durability::Local => "local",
        Durability::Remote => "remote",
        Durability::RemoteOrWait => "remote-or-wait",
    };
    let mode = match policy.mode {
        Mode::Automatic => format!("automatic, detection: {detection}, durability: {durability}"),
        _ => "manual".into(),
    };
    format!("{{mode: {mode}, retryActivities: {}}}", policy.retries_activities)
}
