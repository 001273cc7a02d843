//! The frontend's limits on counts and sizes that an operator may change, with their defaults.

use config::Setting;

use crate::rates::Limits;

/// A limit that is a dynamic setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota {
    setting: Setting,
    pub(crate) default: usize,
}

impl Quota {
    /// The present value for a namespace.
    pub(crate) fn of(self, limits: &Limits, namespace: &str) -> usize {
        limits(self.setting, namespace).map_or(self.default, |value| value as usize)
    }
}

pub(crate) const DEPLOYMENTS: Quota = Quota { setting: Setting::Deployments, default: 100 };
pub(crate) const DEPLOYMENT_VERSIONS: Quota = Quota { setting: Setting::DeploymentVersions, default: 100 };
pub(crate) const VERSION_QUEUES: Quota = Quota { setting: Setting::VersionQueues, default: 100 };
pub(crate) const ASSIGNMENT_RULES: Quota = Quota { setting: Setting::AssignmentRules, default: 100 };
pub(crate) const REDIRECT_RULES: Quota = Quota { setting: Setting::RedirectRules, default: 500 };
pub(crate) const BUILDS_IN_SETS: Quota = Quota { setting: Setting::BuildsInSets, default: 1000 };
pub(crate) const REACHABILITY_BUILDS: Quota = Quota { setting: Setting::ReachabilityBuilds, default: 5 };
pub(crate) const REACHABILITY_QUEUES: Quota = Quota { setting: Setting::ReachabilityQueues, default: 20 };
pub(crate) const WEIGHT_OVERRIDES: Quota = Quota { setting: Setting::WeightOverrides, default: 1000 };
pub(crate) const WORKFLOW_RULES: Quota = Quota { setting: Setting::WorkflowRuleCount, default: 10 };
pub(crate) const OPEN_BATCH_JOBS: Quota = Quota { setting: Setting::OpenBatchJobs, default: 1 };
pub(crate) const HISTORY_PAGE_SIZE: Quota = Quota { setting: Setting::HistoryPageSize, default: 256 };
pub(crate) const LINKS: Quota = Quota { setting: Setting::Links, default: 10 };
pub(crate) const LINK_SIZE: Quota = Quota { setting: Setting::LinkSize, default: 4000 };
pub(crate) const CALLBACK_URL_LENGTH: Quota = Quota { setting: Setting::CallbackUrlLength, default: 1000 };
pub(crate) const CALLBACK_HEADER_SIZE: Quota = Quota { setting: Setting::CallbackHeaderSize, default: 8192 };
