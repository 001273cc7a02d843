//! A routing record, indexed for routing tasks.

use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};

use proto::{
    meridian::routing::v1::{Build, BuildIds, Deployment, Record, Rule},
    temporal::api::{deployment::v1::RoutingConfig, enums::v1::TaskQueueType, taskqueue::v1::TaskQueueConfig},
};

use super::{Affinity, Entry, Version, build_ids, queues_of};
use crate::{fingerprint::fingerprint32, ids::NamespaceId, time::Timestamp};

/// The routing of every namespace that has a record.
pub type Routings = BTreeMap<NamespaceId, Arc<Routing>>;

/// The worker deployments of a namespace, and the settings of its task queues.
#[derive(Debug, Default, PartialEq)]
pub struct Routing {
    record: Record,
    /// For each task queue of a current or ramping version.
    splits: BTreeMap<TaskQueueType, BTreeMap<String, Split>>,
    /// The workflow rules that were not deleted.
    rules: Vec<Rule>,
}

/// How the new work of a task queue is split between versions. A version of `None` means unversioned workers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Split {
    /// The current version, which gets the remainder.
    pub current: Option<Version>,
    /// The ramping version and its percentage.
    pub ramp: Option<(Option<Version>, f32)>,
    /// When the split last changed.
    pub since: Timestamp,
}

impl Routing {
    /// The routing of a namespace without a record.
    pub const NONE: &'static Self = &Self {
        record: Record {
            deployments: BTreeMap::new(),
            queues: BTreeMap::new(),
            rules: BTreeMap::new(),
            fields: BTreeMap::new(),
            merged: BTreeMap::new(),
        },
        splits: BTreeMap::new(),
        rules: Vec::new(),
    };

    /// Returns the routing of a namespace.
    #[must_use]
    pub fn of(all: &Routings, namespace: NamespaceId) -> &Self {
        all.get(&namespace).map_or(Self::NONE, Arc::as_ref)
    }

    /// If several deployments have a task queue, the one whose routing changed last wins.
    #[must_use]
    pub fn new(record: Record) -> Self {
        let rules = record.rules.values().filter(|entry| entry.rule.is_some()).cloned().collect();
        let this = Self { record, splits: BTreeMap::new(), rules };
        let mut splits = BTreeMap::<_, BTreeMap<String, Split>>::new();
        for config in this.record.deployments.values().filter_map(|deployment| deployment.routing.as_ref()) {
            let active = config.current_deployment_version.iter().chain(&config.ramping_deployment_version);
            for (kind, queue) in active.filter_map(|version| this.build(&version.into())).flat_map(queues_of) {
                let split = this.compute_split(config, kind, queue);
                let known = splits.entry(kind).or_default().entry(queue.into()).or_default();
                if known.since <= split.since {
                    // A deployment that only ramps takes its share from the deployment that has the queue.
                    *known = Split { current: split.current.or(known.current.take()), ..split };
                } else if known.current.is_none() {
                    known.current = split.current;
                }
            }
        }
        Self { splits, ..this }
    }

    fn compute_split(&self, config: &RoutingConfig, kind: TaskQueueType, queue: &str) -> Split {
        let polls = |version: &Version| self.polls(version, kind, queue);
        let percentage = config.ramping_version_percentage;
        let ramping = config.ramping_deployment_version.as_ref().map(Version::from);
        let times = [config.current_version_changed_time, config.ramping_version_percentage_changed_time];
        Split {
            current: config.current_deployment_version.as_ref().map(Version::from).filter(polls),
            ramp: ramping.as_ref().map_or(0.0 < percentage, polls).then_some((ramping, percentage)),
            since: times.into_iter().flatten().map(Timestamp::from).max().unwrap_or_default(),
        }
    }

    /// The underlying record.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The deployment of this name, if it exists.
    #[must_use]
    pub fn deployment(&self, name: &str) -> Option<&Deployment> {
        self.record.deployments.get(name).filter(|deployment| deployment.exists())
    }

    /// A version, if it exists.
    #[must_use]
    pub fn build(&self, version: &Version) -> Option<&Build> {
        self.deployment(version.deployment())?.builds.get(version.build()).filter(|build| build.exists())
    }

    /// Whether workers of a version have polled a task queue.
    #[must_use]
    pub fn polls(&self, version: &Version, kind: TaskQueueType, queue: &str) -> bool {
        self.build(version).and_then(|build| build.queues.get(queue)).is_some_and(|bits| bits & 1 << kind as u32 != 0)
    }

    /// The split of a task queue's new work, if a deployment defines one.
    #[must_use]
    pub fn split(&self, kind: TaskQueueType, queue: &str) -> Option<&Split> {
        self.splits.get(&kind)?.get(queue)
    }

    /// The operator's configuration of a task queue.
    #[must_use]
    pub fn config(&self, kind: TaskQueueType, queue: &str) -> Option<&TaskQueueConfig> {
        self.record.queues.get(queue)?.types.get(&kind.into())?.config.as_ref()
    }

    /// The build-id rules and sets of a task queue.
    #[must_use]
    pub fn build_ids(&self, queue: &str) -> Option<&BuildIds> {
        self.record.queues.get(queue)?.build_ids.as_ref()
    }

    /// The workflow rules that are in force, by id.
    pub fn rules(&self, now: Timestamp) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |entry| is_in_force(entry, now))
    }

    /// The version whose workers get a task of a workflow; `None`: unversioned workers.
    ///
    /// A workflow has the same percentile in every cluster and at all times, so a growing ramp never loses a workflow.
    #[must_use]
    pub fn version_for(
        &self,
        kind: TaskQueueType,
        queue: &str,
        workflow: &str,
        affinity: &Affinity,
    ) -> Option<Version> {
        // An activity on a queue of other workers is not bound to the version of its workflow.
        if let Affinity::Pinned(version) = affinity
            && (kind == TaskQueueType::Workflow || self.polls(version, kind, queue))
        {
            return Some(version.clone());
        }
        let ids = self.build_ids(queue);
        if let Affinity::Build(Some(own)) = affinity {
            return Version::from_build_id(ids.map_or(own.build(), |ids| build_ids::successor(ids, own.build())));
        }
        let percentile = || percentile(workflow);
        let deployed = self.split(kind, queue).and_then(|split| match &split.ramp {
            Some((version, percentage)) if *affinity == Affinity::Ramp || percentile() < f64::from(*percentage) => {
                version.clone()
            }
            _ => split.current.clone(),
        });
        let ids = ids.filter(|_| *affinity != Affinity::Build(None));
        deployed.or_else(|| Version::from_build_id(build_ids::assigned(ids?, percentile())))
    }

    /// The percentages at which ramps split the workflows of a task queue. Tasks with the same affinity go to the same
    /// version, unless one of these lies between the [`percentile`]s of their workflows.
    #[must_use]
    pub fn ramp_percentages(&self, kind: TaskQueueType, queue: &str) -> Vec<f32> {
        let deployed = self.split(kind, queue).and_then(|split| split.ramp.as_ref()).map(|(_, percentage)| *percentage);
        let assigned = self.build_ids(queue).into_iter().flat_map(build_ids::percentages);
        deployed.into_iter().chain(assigned).filter(|percentage| 0.0 < *percentage && *percentage < 100.0).collect()
    }
}

/// The position of a workflow among all workflows, from 0 to below 100, with which ramps are compared.
#[must_use]
pub fn percentile(workflow: &str) -> f64 {
    // The fingerprint supports only keys that are at least as long as an id.
    f64::from(fingerprint32(format!("{workflow:40}").as_bytes())) * 100.0 / (f64::from(u32::MAX) + 1.0)
}

/// Whether a workflow rule is neither deleted nor expired.
#[must_use]
pub fn is_in_force(entry: &Rule, now: Timestamp) -> bool {
    let spec = entry.rule.as_ref().and_then(|rule| rule.spec.as_ref());
    spec.is_some_and(|spec| spec.expiration_time.is_none_or(|end| now < Timestamp::from(end)))
}

impl Version {
    /// Records that a worker of this version polls a task queue.
    pub fn register_poller(&self, record: &mut Record, kind: TaskQueueType, queue: &str, now: Timestamp) {
        let deployment = record.deployments.entry(self.deployment().into()).or_default().create(now);
        let build = deployment.builds.entry(self.build().into()).or_default().create(now);
        *build.queues.entry(queue.into()).or_default() |= 1 << kind as u32;
    }
}
