//! The file of failover policies, which control automatic failover of namespaces.

use std::time::Duration;

use crate::{
    report::{Notice, Problem, Report},
    section::Section,
    yaml,
};

/// The failover policy of a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Policy {
    /// The namespace.
    pub namespace: String,
    /// Who initiates failovers.
    pub mode: Mode,
    /// Clusters that may be active, most preferred first. If empty: the active cluster, then the others.
    pub order: Vec<String>,
    /// Whether faults are detected within two seconds.
    pub is_fast: bool,
    /// Minimum time before the namespace leaves a cluster that still responds.
    pub minimum_stay: Duration,
    /// Whether the namespace fails back to the first cluster once that is healthy again.
    pub returns: bool,
    /// Which clusters have a write when it is acknowledged to the caller.
    pub durability: Durability,
    /// Whether the file names no durability, so that the mode has decided it.
    pub has_default_durability: bool,
    /// Whether the quorum may promote a cluster that lacks acknowledged writes of a synchronous namespace.
    pub allows_data_loss: bool,
    /// How long a write waits before the synchronous replica counts as missing; zero for the default.
    pub replica_timeout: Duration,
    /// The largest lag at which a cluster is promoted; zero for any.
    pub max_lag: Duration,
    /// Whether a failover retries the activity attempts that a lost cluster had started.
    pub retries_activities: bool,
    /// Whether a cluster that has a share and no workers borrows those of other clusters.
    pub borrows_workers: bool,
    /// The named placements.
    pub placements: Vec<Placement>,
}

/// Some workflow IDs of a namespace, and where they should be active.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Placement {
    /// Its name.
    pub name: String,
    /// The IDs begin with this.
    pub prefix: String,
    /// The percentage of those IDs that it has.
    pub percent: u32,
    /// The preferred clusters, best first.
    pub order: Vec<String>,
}

/// Who initiates the failovers of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// Operators.
    Manual,
    /// Operators, who are notified when a failover is recommended.
    Recommend,
    /// The quorum.
    Automatic,
}

/// Which clusters have a write when it is acknowledged to the caller.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Durability {
    /// The cluster that accepted the write.
    Local,
    /// Also a second cluster, as long as one confirms writes.
    Remote,
    /// Always also a second cluster.
    RemoteOrWait,
}

impl Durability {
    /// The durability of a policy that names none. Automatic failover loses no write unless somebody says so.
    #[must_use]
    pub fn default_of(mode: Mode) -> Self {
        match mode {
            Mode::Automatic => Self::Remote,
            Mode::Manual | Mode::Recommend => Self::Local,
        }
    }
}

/// Parses the text of a policy file.
///
/// # Errors
///
/// Every problem in the text; never empty.
pub fn parse_policies(text: &str) -> Result<(Vec<Policy>, Vec<Notice>), Vec<Problem>> {
    let mut report = Report::default();
    let root = yaml::parse(text, &mut report);
    let root = root.as_ref().and_then(|root| Section::root(root, &mut report));
    let policies = root.and_then(|mut root| {
        let section = root.section("policies", &mut report);
        root.finish_strictly(&mut report);
        section.and_then(|section| read_all(section, &mut report))
    });
    report.into_result(policies)
}

fn read_all(section: Section<'_>, report: &mut Report) -> Option<Vec<Policy>> {
    if section.names().next().is_none() {
        report.problem("policies".to_owned(), "is missing; a policy for each namespace is required");
        return None;
    }
    read_each(section, report)
}

/// Reads a map from namespaces to policies.
pub fn read_each(mut section: Section<'_>, report: &mut Report) -> Option<Vec<Policy>> {
    let all =
        Vec::from_iter(section.names().map(|name| Policy::read(name, section.section(name, report)?, None, report)));
    all.into_iter().collect()
}

impl Policy {
    /// The default of `minimumStay`.
    pub const MINIMUM_STAY: Duration = Duration::from_secs(300);

    /// The policy that a mode gives when nothing else is said.
    #[must_use]
    pub fn of_mode(namespace: &str, mode: Mode) -> Self {
        Self {
            namespace: namespace.into(),
            mode,
            order: Vec::new(),
            is_fast: false,
            minimum_stay: Self::MINIMUM_STAY,
            returns: false,
            durability: Durability::default_of(mode),
            has_default_durability: true,
            allows_data_loss: false,
            replica_timeout: Duration::ZERO,
            max_lag: Duration::ZERO,
            retries_activities: false,
            borrows_workers: true,
            placements: Vec::new(),
        }
    }

    /// Without `default_mode`, the mode is required.
    pub(crate) fn read(
        namespace: &str,
        mut section: Section<'_>,
        default_mode: Option<Mode>,
        report: &mut Report,
    ) -> Option<Self> {
        let modes = [("manual", Mode::Manual), ("recommend", Mode::Recommend), ("automatic", Mode::Automatic)];
        // An empty mode must not turn automatic failover off.
        let mode = default_mode.filter(|_| !section.has("mode")).or_else(|| {
            section.required_text("mode", "manual, recommend or automatic", report)?;
            section.choice("mode", &modes, report)
        });
        let order = section.texts("order", report);
        let is_fast = section.choice("detection", &[("normal", false), ("fast", true)], report);
        let is_given = section.has("minimumStay");
        let minimum_stay = if is_given { section.duration("minimumStay", report) } else { Some(Self::MINIMUM_STAY) };
        let returns = section.boolean("returns", report);
        let durabilities = [
            ("local", Durability::Local),
            ("remote", Durability::Remote),
            ("remote-or-wait", Durability::RemoteOrWait),
        ];
        let has_default_durability = !section.is_set("durability");
        let written = section.choice("durability", &durabilities, report);
        let durability = if has_default_durability { written.and(mode).map(Durability::default_of) } else { written };
        let allows_data_loss = section.boolean("allowDataLoss", report);
        let replica_timeout = section.duration("replicaTimeout", report);
        let max_lag = section.duration("maxLag", report);
        let retries_activities = section.boolean("retryActivities", report);
        let borrows_workers =
            if section.has("borrowWorkers") { section.boolean("borrowWorkers", report) } else { Some(true) };
        let placements = section.section("placements", report).and_then(|mut all| {
            let read =
                Vec::from_iter(all.names().map(|name| Placement::read(name, all.section(name, report)?, report)));
            read.into_iter().collect()
        });
        section.finish_strictly(report);
        Some(Self {
            namespace: namespace.to_owned(),
            mode: mode?,
            order: order?.into_iter().map(|(_, cluster)| cluster).collect(),
            is_fast: is_fast?,
            minimum_stay: minimum_stay?,
            returns: returns?,
            durability: durability?,
            has_default_durability,
            allows_data_loss: allows_data_loss?,
            replica_timeout: replica_timeout?,
            max_lag: max_lag?,
            retries_activities: retries_activities?,
            borrows_workers: borrows_workers?,
            placements: placements?,
        })
    }
}

impl Placement {
    fn read(name: &str, mut section: Section<'_>, report: &mut Report) -> Option<Self> {
        if !section.has("prefix") && !section.has("percent") {
            report.problem(section.path("prefix"), "is missing; a prefix or a percent is required");
        }
        let (prefix, order) = (section.scalar("prefix", report), section.texts("order", report));
        let percent = section.scalar("percent", report).and_then(|text| {
            let percent =
                if text.is_empty() { Some(100) } else { text.parse().ok().filter(|it| (1..=100).contains(it)) };
            if percent.is_none() {
                report.problem(section.path("percent"), format!("is {text:?}; a number from 1 to 100 is required"));
            }
            percent
        });
        section.finish_strictly(report);
        let order = order?.into_iter().map(|(_, cluster)| cluster).collect();
        Some(Self { name: name.to_owned(), prefix: prefix?, percent: percent?, order })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::without_lines;

    #[test]
    fn automatic_means_zero_rpo_unless_local_is_written_out() {
        let durability = |keys| parse_policies(&format!("policies: {{shop: {{{keys}}}}}")).unwrap().0[0].durability;
        assert_eq!(durability("mode: automatic"), Durability::Remote);
        assert_eq!(durability("mode: automatic, durability: ''"), Durability::Remote);
        assert_eq!(durability("mode: automatic, durability: local"), Durability::Local);
        assert_eq!(durability("mode: recommend"), Durability::Local);
    }

    #[test]
    fn a_policy_for_each_namespace() {
        let text = "policies:\n  shop: {mode: automatic, order: [a, b], detection: fast, minimumStay: 10m, returns: true, \
                    allowDataLoss: true, replicaTimeout: 1s, maxLag: 30s, \
                    durability: remote}\n  reports: {mode: manual}\n";
        let (policies, notices) = parse_policies(text).unwrap();
        let shop = Policy {
            namespace: "shop".into(),
            mode: Mode::Automatic,
            order: vec!["a".into(), "b".into()],
            is_fast: true,
            minimum_stay: Duration::from_secs(600),
            returns: true,
            durability: Durability::Remote,
            has_default_durability: false,
            allows_data_loss: true,
            replica_timeout: Duration::from_secs(1),
            max_lag: Duration::from_secs(30),
            retries_activities: false,
            borrows_workers: true,
            placements: Vec::new(),
        };
        let reports = Policy {
            namespace: "reports".into(),
            mode: Mode::Manual,
            order: vec![],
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
        };
        assert_eq!((policies, notices), (vec![shop, reports], vec![]));
    }

    #[test]
    fn mistakes() {
        let check = |text: &str, expected: &str| assert_eq!(without_lines(parse_policies(text)), expected, "{text}");
        check("{}", "! policies: is missing; a policy for each namespace is required");
        let mode = "! policies.shop.mode: is \"auto\"; allowed are: manual, recommend, automatic";
        check("policies: {shop: {mode: auto}}", mode);
        check(
            "policies: {shop: {mode: manual, ordre: [a]}}",
            "! policies.shop.ordre: is not a known key; is order meant?",
        );
        for text in ["policies: {shop: }", "policies: {shop: {mode: , order: [a, b]}}"] {
            check(text, "! policies.shop.mode: is missing; manual, recommend or automatic is required");
        }
    }

    #[test]
    fn placements_select_ids() {
        let text =
            |placement: &str| format!("policies: {{shop: {{mode: manual, placements: {{europe: {placement}}}}}}}");
        let (policies, _) = parse_policies(&text("{prefix: eu-, order: [b]}")).unwrap();
        let europe = Placement { name: "europe".into(), prefix: "eu-".into(), percent: 100, order: vec!["b".into()] };
        assert_eq!(policies[0].placements, [europe]);
        for (placement, expected) in [
            ("{order: [b]}", "prefix: is missing; a prefix or a percent is required"),
            ("{percent: 0}", "percent: is \"0\"; a number from 1 to 100 is required"),
        ] {
            let found = without_lines(parse_policies(&text(placement)));
            assert_eq!(found, format!("! policies.shop.placements.europe.{expected}"));
        }
    }

    #[test]
    fn a_minimum_stay_may_be_none() {
        let (policies, _) = parse_policies("policies: {shop: {mode: automatic, minimumStay: 0s}}").unwrap();
        assert_eq!(policies[0].minimum_stay, Duration::ZERO);
    }
}
