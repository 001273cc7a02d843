//! What `meridian init` was given, and what later commands have added. It has no secret, and so not the URLs of the databases.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    haproxy::ProxyOptions,
    place::{Place, is_label},
};

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    pub(super) regions: Vec<Place>,
    pub(super) witnesses: Vec<Place>,
    pub(super) clients: Vec<Client>,
    /// The highest `initialFailoverVersion` so far. That of a retired region is never used again.
    pub(super) last_failover_version: i64,
    pub(super) namespaces: Vec<String>,
    /// The policy of each namespace, in YAML.
    pub(super) policy: String,
    pub(super) retention_seconds: u64,
    pub(super) protect: bool,
    pub(super) authorization: bool,
    /// Where the servers serve their metrics; `None` for loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) metrics_ip: Option<IpAddr>,
    pub(super) shards: u32,
    /// Where a server finds its certificates; empty for its working directory.
    pub(super) config_dir: PathBuf,
    pub(super) proxy: ProxyOptions,
    /// The certificate of the CA that issues certificates now, as PEM.
    pub(super) authority: String,
    pub(super) rotation: Option<Rotation>,
}

/// An application or an operator.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Client {
    pub(super) name: String,
    pub(super) role: Role,
}

/// Whose permissions a client's certificate has.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    /// Those of the certificate `application`.
    Application,
    /// Those of the certificate `operator`.
    Operator,
    /// Only those that `certificatePermissions` gives to its own name.
    Custom,
}

/// A rotation of the CA that has begun. Both CAs are trusted. The certificates are PEM.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase")]
pub(super) enum Rotation {
    Trusted { next: String },
    Reissued { previous: String },
}

impl Client {
    /// The clients that every deployment has.
    pub(super) fn initial() -> Vec<Self> {
        vec![
            Self { name: APPLICATION.into(), role: Role::Application },
            Self { name: OPERATOR.into(), role: Role::Operator },
        ]
    }
}

impl Record {
    pub(super) fn places(&self) -> impl Iterator<Item = &Place> {
        self.regions.iter().chain(&self.witnesses)
    }

    /// The names of the folders that have a certificate.
    pub(super) fn holders(&self) -> impl Iterator<Item = &str> {
        self.places().map(|it| it.name.as_str()).chain(self.clients.iter().map(|it| it.name.as_str()))
    }

    pub(super) fn is_region(&self, name: &str) -> bool {
        self.regions.iter().any(|it| it.name == name)
    }

    pub(super) fn retention(&self) -> Duration {
        Duration::from_secs(self.retention_seconds)
    }

    /// The content of every `ca.crt`.
    pub(super) fn trusted(&self) -> String {
        match &self.rotation {
            None => self.authority.clone(),
            Some(Rotation::Trusted { next }) => format!("{}\n{next}", self.authority.trim_end()),
            Some(Rotation::Reissued { previous }) => format!("{}\n{}", previous.trim_end(), self.authority),
        }
    }

    /// Where a place serves its metrics. A witness has none if that port is needed for something else.
    pub(super) fn metrics(&self, own: &Place) -> Option<SocketAddr> {
        let proxy = self.proxy.listen;
        let earlier_witnesses = self.witnesses.iter().take_while(|it| it.name != own.name);
        let is_taken = self
            .sockets()
            .chain(earlier_witnesses.map(|it| (it, it.metrics_port)))
            .any(|(place, port)| port == own.metrics_port && place.shares_host_with(own))
            || (proxy.port() == own.metrics_port && own.ip() == Some(proxy.ip()));
        let loopback = own.ip().filter(IpAddr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST.into());
        (self.is_region(&own.name) || !is_taken).then(|| (self.metrics_ip.unwrap_or(loopback), own.metrics_port).into())
    }

    /// The ports that the places cannot do without.
    fn sockets(&self) -> impl Iterator<Item = (&Place, u16)> {
        let regions = self.regions.iter().flat_map(|it| [(it, it.port), (it, it.http_port), (it, it.metrics_port)]);
        regions.chain(self.witnesses.iter().map(|it| (it, it.port)))
    }

    /// The names become folders and names in certificates, so each must be a plain word of its own.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.regions.is_empty() || self.namespaces.is_empty() {
            return Err("a region and a namespace are required".into());
        }
        let option = |place: &Place| if self.is_region(&place.name) { "--region" } else { "--witness" };
        let clients = self.clients.iter().filter(|it| ![APPLICATION, OPERATOR].contains(&it.name.as_str()));
        let named = (self.regions.iter().map(|it| ("--region", &it.name)))
            .chain(self.witnesses.iter().map(|it| ("--witness", &it.name)))
            .chain(clients.map(|it| ("client", &it.name)));
        let mut names = BTreeSet::from(RESERVED.map(String::from));
        for (option, name) in named {
            if !is_label(name) || !name.starts_with(|it: char| it.is_ascii_alphabetic()) {
                return Err(format!(
                    "{option} {name:?}: a name begins with a letter, and has up to 63 letters, digits, - and _"
                ));
            }
            if !names.insert(name.to_lowercase()) {
                return Err(format!("{option} {name}: the name is given twice, or is one of {}", RESERVED.join(", ")));
            }
        }
        let mut sockets = BTreeSet::new();
        match self.sockets().find(|(place, port)| !sockets.insert((&place.host, *port))) {
            Some((place, port)) => {
                Err(format!("{} {}: port {port} of {} is used twice", option(place), place.name, place.host))
            }
            None => Ok(()),
        }
    }
}

/// The record's file, beside the folders.
pub(super) const FILE: &str = "deployment.json";

pub(super) const APPLICATION: &str = "application";
pub(super) const OPERATOR: &str = "operator";
pub(super) const AUTHORITY: &str = "ca";

/// The name that the certificates of all clusters have.
pub(super) const SERVER_NAME: &str = "meridian";

/// The names of other folders, certificates and profiles.
const RESERVED: [&str; 6] = [APPLICATION, OPERATOR, AUTHORITY, SERVER_NAME, "default", "localhost"];
