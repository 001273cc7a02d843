//! `deployment`: the clusters, witnesses and policies that the servers set up by themselves.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use crate::{
    address,
    policies::{self, Durability, Mode, Policy},
    report::Report,
    section::Section,
};

/// A deployment. Every cluster has the same section.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Deployment {
    /// All clusters, including this one. The first founds the quorum and registers the namespaces.
    pub clusters: Vec<Place>,
    /// The quorum's other members.
    pub witnesses: Vec<Place>,
    /// The namespaces that all clusters have, with their policies.
    pub policies: Vec<Policy>,
    /// A file with more of them, as for `meridian apply`. It may change while the server runs.
    pub policy_file: Option<PathBuf>,
    /// The retention of a namespace that has to be registered.
    pub retention: Duration,
    /// Whether a namespace that has to be registered is protected from deletion.
    pub protects_namespaces: bool,
    /// Whether the server creates its tables in an empty SQL database.
    pub creates_schema: bool,
}

/// A cluster or a witness.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Place {
    /// Its name.
    pub name: String,
    /// Its gRPC address, as this cluster reaches it.
    pub address: String,
}

impl Deployment {
    /// Whether the places form a quorum.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        3 <= self.clusters.len() + self.witnesses.len()
            && !(self.witnesses.is_empty() && self.policies.is_empty() && self.policy_file.is_none())
    }

    pub(crate) fn read(mut section: Section<'_>, own: Option<&str>, report: &mut Report) -> Option<Self> {
        let mut names = BTreeSet::new();
        let [clusters, witnesses] = ["clusters", "witnesses"].map(|key| {
            let places = Vec::from_iter(
                section.sections(key, report)?.into_iter().map(|it| Place::read(it, &mut names, report)),
            );
            places.into_iter().collect::<Option<Vec<_>>>()
        });
        let policies = section.section("policies", report).and_then(|it| policies::read_each(it, report));
        let retention =
            section.duration("retention", report).map(|it| if it.is_zero() { DEFAULT_RETENTION } else { it });
        let policy_file = section.text("policyFile", report).map(|it| (!it.is_empty()).then(|| it.into()));
        let protects_namespaces = section.boolean("protectNamespaces", report);
        let creates_schema = section.boolean("createSchema", report);
        section.finish_strictly(report);
        let deployment = Self {
            clusters: clusters?,
            witnesses: witnesses?,
            policies: policies?,
            policy_file: policy_file?,
            retention: retention?,
            protects_namespaces: protects_namespaces?,
            creates_schema: creates_schema?,
        };
        deployment.check(own?, report);
        Some(deployment)
    }

    fn check(&self, own: &str, report: &mut Report) {
        let is_cluster = |name: &str| self.clusters.iter().any(|it| it.name == name);
        if !is_cluster(own) {
            report.problem("deployment.clusters".into(), format!("lacks this cluster, {own}"));
        }
        if self.clusters.len() < 2 && !self.witnesses.is_empty() {
            report.problem("deployment.witnesses".into(), "need at least two clusters");
        }
        for policy in &self.policies {
            let path = |key| format!("deployment.policies.{}.{key}", policy.namespace);
            if let Some(unknown) = policy.order.iter().find(|name| !is_cluster(name)) {
                report.problem(path("order"), format!("has {unknown}, which is not in deployment.clusters"));
            }
            if policy.mode != Mode::Manual && !self.has_quorum() {
                report.problem(path("mode"), "needs a quorum: three clusters, or two and a witness");
            }
            if policy.mode != Mode::Automatic && policy.durability != Durability::Local {
                report.problem(path("durability"), "needs mode automatic");
            }
        }
    }
}

impl Place {
    fn read(mut section: Section<'_>, names: &mut BTreeSet<String>, report: &mut Report) -> Option<Self> {
        let name = section.required_text("name", "the name of the cluster or witness", report);
        let address = section.required_text("address", "its gRPC address", report);
        if let Some(name) = name.as_ref().filter(|name| !names.insert((*name).clone())) {
            report.problem(section.path("name"), format!("is {name:?} a second time; each place needs its own"));
        }
        if let Some(wrong) = address.as_ref().filter(|it| address::host_and_port(it).is_none()) {
            report.problem(section.path("address"), format!("is {wrong:?}; host:port is required"));
        }
        section.finish_strictly(report);
        Some(Self { name: name?, address: address? })
    }
}

const DEFAULT_RETENTION: Duration = Duration::from_secs(72 * 3_600);
