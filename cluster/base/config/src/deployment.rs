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
    /// What a namespace gets that a caller registers. `None`: see [`Self::defaults`].
    pub written_defaults: Option<Defaults>,
    /// The retention of a namespace that has to be registered.
    pub retention: Duration,
    /// Whether a namespace that has to be registered is protected from deletion.
    pub protects_namespaces: bool,
    /// Whether the server creates its tables in an empty SQL database.
    pub creates_schema: bool,
}

/// What a namespace gets that a caller registers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Defaults {
    /// Its clusters, unless the caller names some. Empty: all.
    pub clusters: Vec<String>,
    /// Its policy, if it is replicated. The policy names no namespace.
    pub policy: Policy,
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

    /// What a namespace gets that a caller registers: all clusters, and automatic failover with zero RPO if there is a quorum.
    #[must_use]
    pub fn defaults(&self) -> Defaults {
        let unwritten = || Defaults { clusters: Vec::new(), policy: Policy::of_mode("", self.default_mode()) };
        self.written_defaults.clone().unwrap_or_else(unwritten)
    }

    fn default_mode(&self) -> Mode {
        if self.has_quorum() { Mode::Automatic } else { Mode::Manual }
    }

    fn read_defaults(&self, mut section: Section<'_>, report: &mut Report) -> Option<Defaults> {
        let clusters = section.texts("clusters", report);
        let policy = Policy::read("", section, Some(self.default_mode()), report);
        Some(Defaults { clusters: clusters?.into_iter().map(|(_, name)| name).collect(), policy: policy? })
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
        let defaults = section.has("defaults").then(|| section.section("defaults", report));
        section.finish_strictly(report);
        let mut deployment = Self {
            clusters: clusters?,
            witnesses: witnesses?,
            policies: policies?,
            policy_file: policy_file?,
            written_defaults: None,
            retention: retention?,
            protects_namespaces: protects_namespaces?,
            creates_schema: creates_schema?,
        };
        if let Some(defaults) = defaults {
            deployment.written_defaults = Some(deployment.read_defaults(defaults?, report)?);
        }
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
        let defaults = self.defaults();
        if let Some(unknown) = defaults.clusters.iter().find(|name| !is_cluster(name)) {
            report.problem(
                "deployment.defaults.clusters".into(),
                format!("has {unknown}, which is not in deployment.clusters"),
            );
        }
        let declared = self.policies.iter().map(|policy| (format!("policies.{}", policy.namespace), policy));
        for (section, policy) in declared.chain([("defaults".into(), &defaults.policy)]) {
            let path = |key| format!("deployment.{section}.{key}");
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    /// The clusters, the mode and the durability of new namespaces, or the problems.
    fn defaults(more: &str) -> String {
        let text = format!("{{clusters: [{{name: a, address: 'a:1'}}, {{name: b, address: 'b:1'}}], {more}}}");
        match read("deployment", &text, |section, report| Deployment::read(section, Some("a"), report)) {
            (Some(deployment), problems) if problems.is_empty() => {
                let Defaults { clusters, policy } = deployment.defaults();
                format!("{clusters:?} {:?} {:?}", policy.mode, policy.durability)
            }
            (_, problems) => problems.join("; "),
        }
    }

    #[test]
    fn new_namespaces_get_all_the_protection_that_the_deployment_has() {
        let with_witness = |more: &str| defaults(&format!("witnesses: [{{name: w, address: 'w:1'}}], {more}"));
        assert_eq!(defaults(""), "[] Manual Local");
        assert_eq!(with_witness(""), "[] Automatic Remote");
        assert_eq!(with_witness("defaults: {clusters: [b]}"), "[\"b\"] Automatic Remote");
        assert_eq!(with_witness("defaults: {durability: local}"), "[] Automatic Local");
        assert_eq!(with_witness("defaults: {mode: manual}"), "[] Manual Local");
        assert!(with_witness("defaults: {clusters: [c]}").contains("deployment.defaults.clusters: has c"));
        assert!(defaults("defaults: {mode: automatic}").contains("deployment.defaults.mode: needs a quorum"));
    }
}
