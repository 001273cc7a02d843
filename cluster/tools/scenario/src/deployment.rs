//! The clusters, witnesses, links and namespaces of a scenario.

use std::{collections::BTreeMap, fmt, path::Path, time::Duration};

use config::{Config, Durability, Mode, Place, Policy};

use crate::{
    fields::{Fields, choose},
    notation::{flag, list, option, text, time},
};

/// What runs. A *member* is a cluster or a witness.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Deployment {
    /// In the order in which the load balancer prefers them.
    pub clusters: Vec<Cluster>,
    /// The names of the witnesses.
    pub witnesses: Vec<String>,
    /// The round-trip time between two members, unless `links` has one.
    pub rtt: Duration,
    /// The round-trip times of single links.
    pub links: BTreeMap<[String; 2], Duration>,
    /// Each is replicated to all clusters but the spare ones.
    pub namespaces: Vec<Policy>,
    /// How long the namespaces retain closed runs, if that is short enough to end during a scenario.
    pub retention: Option<Duration>,
    /// The most events that a run may have, if that is not the default.
    pub max_events: Option<u64>,
}

/// A cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// How many processes it has. Each runs all services.
    pub processes: usize,
    /// How many history shards it has.
    pub shards: u32,
    /// Whether it runs alone until a step adds it to the deployment.
    pub is_spare: bool,
}

impl Cluster {
    /// The most processes that a scenario can give it.
    pub const MAX_PROCESSES: usize = 16;

    /// A cluster of the default size.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self { name: name.into(), processes: 1, shards: 4, is_spare: false }
    }

    fn read(name: &str, fields: &mut Fields<'_, '_>) -> Self {
        let default = Self::new(name);
        Self {
            processes: fields
                .number("processes", 1..=Self::MAX_PROCESSES as u64)
                .map_or(default.processes, |it| it as usize),
            shards: fields
                .number("shards", 1..=config::MAX_HISTORY_SHARDS.into())
                .map_or(default.shards, |it| it as u32),
            is_spare: fields.flag("spare"),
            ..default
        }
    }
}

/// The policy of a namespace for which none was set.
#[must_use]
pub fn manual_policy(namespace: &str) -> Policy {
    Policy {
        namespace: namespace.into(),
        mode: Mode::Manual,
        order: Vec::new(),
        is_fast: false,
        minimum_stay: Policy::MINIMUM_STAY,
        returns: false,
        durability: Durability::Local,
        has_default_durability: true,
        allows_data_loss: false,
        replica_timeout: Duration::ZERO,
        max_lag: Duration::ZERO,
        retries_activities: false,
        borrows_workers: true,
        placements: Vec::new(),
    }
}

impl Deployment {
    /// The default of `rtt`.
    pub const RTT: Duration = Duration::from_millis(20);

    /// How long the namespaces retain closed runs.
    #[must_use]
    pub fn retention(&self) -> Duration {
        self.retention.unwrap_or(Duration::from_secs(3 * 86_400))
    }

    /// The names of the clusters.
    pub fn cluster_names(&self) -> impl Iterator<Item = &str> {
        self.clusters.iter().map(|it| it.name.as_str())
    }

    /// The names of the clusters with which the deployment begins.
    pub fn initial_clusters(&self) -> impl Iterator<Item = &str> {
        self.clusters.iter().filter(|it| !it.is_spare).map(|it| it.name.as_str())
    }

    /// How many members the deployment begins with.
    #[must_use]
    pub fn initial_member_count(&self) -> usize {
        self.initial_clusters().count() + self.witnesses.len()
    }

    /// The names of the clusters, and then those of the witnesses.
    pub fn members(&self) -> impl Iterator<Item = &str> {
        self.cluster_names().chain(self.witnesses.iter().map(String::as_str))
    }

    /// Every two members, in both orders.
    pub fn pairs(&self) -> impl Iterator<Item = [&str; 2]> {
        self.members().flat_map(|from| self.members().map(move |to| [from, to])).filter(|[from, to]| from != to)
    }

    /// The names of the namespaces.
    pub fn namespace_names(&self) -> impl Iterator<Item = &str> {
        self.namespaces.iter().map(|it| it.namespace.as_str())
    }

    /// How many processes a member has.
    #[must_use]
    pub fn processes(&self, member: &str) -> usize {
        self.clusters.iter().find(|it| it.name == member).map_or(1, |it| it.processes)
    }

    /// The time that a message takes from one member to another.
    #[must_use]
    pub fn latency(&self, from: &str, to: &str) -> Duration {
        let link = self.links.iter().find(|(ends, _)| **ends == [from, to] || **ends == [to, from]);
        link.map_or(self.rtt, |(_, rtt)| *rtt) / 2
    }

    /// Makes `config` that of the cluster with this index, which then sets the deployment up together with the others.
    pub fn configure(&self, config: &mut Config, index: usize, address: impl Fn(&str) -> String) {
        let (own, place) = (&self.clusters[index], |name: &str| Place { name: name.into(), address: address(name) });
        config.persistence.num_history_shards = own.shards;
        (config.cluster.name, config.cluster.master) = (own.name.clone(), self.clusters[0].name.clone());
        if own.is_spare {
            (config.cluster.peers, config.deployment) = Default::default();
            return;
        }
        config.cluster.peers =
            self.initial_clusters().filter(|it| *it != own.name).map(|it| (it.into(), address(it))).collect();
        config.deployment = Some(config::Deployment {
            clusters: self.initial_clusters().map(place).collect(),
            witnesses: self.witnesses.iter().map(|name| place(name)).collect(),
            policies: self.namespaces.clone(),
            policy_file: None,
            written_defaults: None,
            retention: self.retention(),
            protects_namespaces: false,
            creates_schema: false,
        });
    }

    /// `policyFile` is relative to `folder`.
    pub(crate) fn read(fields: &mut Fields<'_, '_>, folder: &Path) -> Self {
        let clusters =
            if fields.require("clusters", "[a, b]").section.is_list("clusters") || fields.is_scalar("clusters") {
                fields.list("clusters", |name| Ok(Cluster::new(name))).unwrap_or_default()
            } else {
                fields.entries("clusters", |map, name| map.map(name, |cluster| Cluster::read(name, cluster)))
            };
        let witnesses = fields.list("witnesses", |name| Ok(name.to_owned())).unwrap_or_default();
        let mut deployment =
            Self { clusters, witnesses, rtt: fields.duration("rtt").unwrap_or(Self::RTT), ..Self::default() };
        if deployment.check_members(fields) {
            deployment.links =
                fields.entries("links", |links, name| deployment.read_link(links, name)).into_iter().collect();
        } else {
            fields.has("links");
        }
        deployment.namespaces = deployment.read_namespaces(fields, folder);
        deployment.retention = fields.duration("retention").map(|it| it.max(Duration::from_secs(1)));
        deployment.max_events = fields.number("maxEvents", 10..=50_000);
        deployment
    }

    /// Returns whether their number is within bounds.
    fn check_members(&self, fields: &mut Fields<'_, '_>) -> bool {
        if self.clusters.is_empty() || MAX_MEMBERS < self.members().count() {
            if fields.has("clusters") {
                fields.problem(
                    "clusters",
                    format!("must have at least one name, and at most {MAX_MEMBERS} with the witnesses"),
                );
            }
            return false;
        }
        for (index, name) in self.members().enumerate() {
            let key = if index < self.clusters.len() { "clusters" } else { "witnesses" };
            let is_plain = name.starts_with(|it: char| it.is_ascii_alphanumeric())
                && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
            if !is_plain || 63 < name.len() || name == "all" {
                fields.problem(
                    key,
                    format!("has {name:?}; a name has up to 63 letters, digits, -, _ and ., and is not \"all\""),
                );
            } else if self.members().take(index).any(|other| other.eq_ignore_ascii_case(name)) {
                fields.problem(key, format!("has {name} a second time; each member needs its own name"));
            }
        }
        if self.clusters[0].is_spare {
            fields.problem(&format!("clusters.{}.spare", self.clusters[0].name), "cannot be set for the first cluster");
        }
        if self.initial_clusters().count() == 1 && !self.witnesses.is_empty() {
            fields.problem("witnesses", "need at least two clusters");
        }
        let fits = |one: &Cluster| {
            self.clusters.iter().all(|other| one.shards < other.shards || one.shards.is_multiple_of(other.shards))
        };
        if let Some(odd) = self.clusters.iter().find(|it| !fits(it)) {
            fields.problem(
                &format!("clusters.{}.shards", odd.name),
                "must be a multiple or a divisor of each other cluster's",
            );
        }
        true
    }

    fn read_link<'a>(&self, links: &mut Fields<'a, '_>, name: &'a str) -> Option<([String; 2], Duration)> {
        let rtt = links.map(name, |link| link.require("rtt", "80ms").duration("rtt"))??;
        let known = BTreeMap::from_iter(self.pairs().map(|ends| (ends.join("-"), ends)));
        let name = choose(name, known.keys().map(String::as_str))
            .map_err(|advice| links.problem(name, format!("is not a link; {advice}")))
            .ok()?;
        let [from, to] = known[&name];
        if to < from && links.section.names().any(|other| other == format!("{to}-{from}")) {
            links.problem(&name, format!("is given as {to}-{from} as well; keep one"));
        }
        Some(([from.into(), to.into()], rtt))
    }

    fn read_namespaces(&self, fields: &mut Fields<'_, '_>, folder: &Path) -> Vec<Policy> {
        let mut all = if fields.section.is_list("namespaces") {
            fields.list("namespaces", |name| Ok(manual_policy(name))).unwrap_or_default()
        } else {
            fields.section.section("namespaces", fields.report).map_or_else(Vec::new, |section| {
                // A mistake in a policy must not make its namespace unknown to the steps.
                let names = section.names();
                config::strict::read_policies(section, fields.report)
                    .unwrap_or_else(|| names.map(manual_policy).collect())
            })
        };
        let own = all.len();
        let file =
            fields.parsed("policyFile", |file| config::load_policies(&folder.join(file)).map_err(|it| it.to_string()));
        all.extend(file.into_iter().flat_map(|(policies, _)| policies));
        for (index, policy) in all.iter().enumerate() {
            let path = format!("{}.{}", if index < own { "namespaces" } else { "policyFile" }, policy.namespace);
            if all[..index].iter().any(|other| other.namespace == policy.namespace) {
                fields.problem(&path, "is given twice; keep one");
            }
            self.check_policy(policy, &path, fields);
        }
        if all.is_empty() { vec![manual_policy("default")] } else { all }
    }

    fn check_policy(&self, policy: &Policy, path: &str, fields: &mut Fields<'_, '_>) {
        for name in &policy.order {
            if let Err(advice) = choose(name, self.initial_clusters()) {
                fields.problem(&format!("{path}.order"), format!("has {name:?}; {advice}"));
            }
        }
        if policy.mode != Mode::Manual && self.initial_member_count() < 3 {
            fields.problem(&format!("{path}.mode"), "needs a quorum: three clusters, or two and `witnesses: [w]`");
        }
        if policy.mode != Mode::Automatic && policy.durability != Durability::Local {
            fields.problem(&format!("{path}.durability"), "needs `mode: automatic`");
        }
    }

    pub(crate) fn cluster<'a>(&self, fields: &mut Fields<'a, '_>, key: &'a str) -> Option<String> {
        fields.parsed(key, |name| choose(name, self.cluster_names()))
    }

    /// The key `namespace`; by default the first.
    pub(crate) fn namespace(&self, fields: &mut Fields<'_, '_>) -> String {
        let named = fields.parsed("namespace", |name| choose(name, self.namespace_names()));
        named.unwrap_or_else(|| self.namespaces[0].namespace.clone())
    }
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.clusters.iter().all(|it| *it == Cluster::new(&it.name)) {
            writeln!(f, "clusters: {}", list(self.cluster_names()))?;
        } else {
            writeln!(f, "clusters:")?;
            for Cluster { name, processes, shards, is_spare } in &self.clusters {
                writeln!(
                    f,
                    "  {}: {{processes: {processes}, shards: {shards}{}}}",
                    text(name),
                    flag("spare", *is_spare)
                )?;
            }
        }
        if !self.witnesses.is_empty() {
            writeln!(f, "witnesses: {}", list(&self.witnesses))?;
        }
        if self.rtt != Self::RTT {
            writeln!(f, "rtt: {}", time(self.rtt))?;
        }
        if !self.links.is_empty() {
            writeln!(f, "links:")?;
        }
        for (ends, rtt) in &self.links {
            writeln!(f, "  {}: {{rtt: {}}}", text(&ends.join("-")), time(*rtt))?;
        }
        self.retention.iter().try_for_each(|it| writeln!(f, "retention: {}", time(*it)))?;
        self.max_events.iter().try_for_each(|it| writeln!(f, "maxEvents: {it}"))?;
        if !self.namespaces.is_empty() {
            writeln!(f, "namespaces:")?;
        }
        self.namespaces.iter().try_for_each(|it| writeln!(f, "  {}: {{{}}}", text(&it.namespace), policy_keys(it)))
    }
}

fn policy_keys(policy: &Policy) -> String {
    let mode = match policy.mode {
        Mode::Manual => "manual",
        Mode::Recommend => "recommend",
        Mode::Automatic => "automatic",
    };
    let durability = match policy.durability {
        Durability::Local => (policy.mode == Mode::Automatic).then_some("local"),
        Durability::Remote => Some("remote"),
        Durability::RemoteOrWait => Some("remote-or-wait"),
    };
    let unless = |default, value| (value != default).then(|| time(value));
    [
        format!("mode: {mode}"),
        option("order", (!policy.order.is_empty()).then(|| list(&policy.order))),
        option("detection", policy.is_fast.then_some("fast")),
        option("durability", durability),
        option("minimumStay", unless(Policy::MINIMUM_STAY, policy.minimum_stay)),
        flag("returns", policy.returns),
        flag("allowDataLoss", policy.allows_data_loss),
        option("replicaTimeout", unless(Duration::ZERO, policy.replica_timeout)),
        option("maxLag", unless(Duration::ZERO, policy.max_lag)),
        flag("retryActivities", policy.retries_activities),
    ]
    .concat()
}

/// Initial failover versions must be below their increment, which is 10.
const MAX_MEMBERS: usize = 9;
