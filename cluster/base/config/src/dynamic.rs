//! Dynamic configuration: settings that change while a server runs, in a file of their own. The layout is Temporal's:
//! each key has a list of values, each for one namespace or for all.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    allowed_hosts::{AllowedHosts, DefaultHosts, HOSTS},
    destinations::Destinations,
    encoding::decode_text,
    file,
    report::{Notice, Problem, Report},
    retries::{RetryDefaults, RetryTarget},
    section::Section,
    spelling::nearest,
    text_list, yaml,
};

/// `dynamicConfigClient`: the location of the dynamic configuration file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DynamicFile {
    /// The file's path.
    pub path: PathBuf,
    /// How often the file is polled.
    pub poll_interval: Duration,
}

impl DynamicFile {
    pub(crate) fn read(mut section: Section<'_>, report: &mut Report) -> Option<Option<Self>> {
        let path = section.text("filepath", report);
        let poll = section.duration("pollInterval", report);
        let (has_interval, at) =
            (section.is_set("pollInterval"), [section.path("filepath"), section.path("pollInterval")]);
        section.finish(report);
        let (path, poll) = (path?, poll?);
        if path.is_empty() {
            if has_interval {
                let [at, _] = at;
                report.problem(at, "is missing; the file to poll is required");
                return None;
            }
            return Some(None);
        }
        if has_interval && poll < MIN_POLL_INTERVAL {
            let [_, at] = at;
            report.problem(at, "is less than 100ms");
            return None;
        }
        Some(Some(Self { path: path.into(), poll_interval: if has_interval { poll } else { DEFAULT_POLL_INTERVAL } }))
    }
}

/// A dynamic setting.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Setting {
    /// Requests per second that a host serves.
    Rps,
    /// Requests per second that a host serves for a namespace.
    NamespaceRps,
    /// Visibility list and count requests per second of a namespace. By default they count as ordinary requests.
    VisibilityRps,
    /// Concurrent long polls per method and namespace.
    NamespaceCount,
    /// Maximum length of ids and names, in bytes.
    IdLength,
    /// Payload bytes of one call beyond which it is refused.
    BlobSize,
    /// Payload bytes of one call beyond which a warning is logged.
    BlobWarning,
    /// Bytes of payloads in a run's state beyond which more are refused.
    StateSize,
    /// Bytes of payloads in a run's state beyond which a warning is logged.
    StateSizeWarning,
    /// Memo bytes beyond which the memo is refused.
    MemoSize,
    /// Memo bytes beyond which a warning is logged.
    MemoWarning,
    /// Bytes of workflow state that a host caches in memory.
    HistoryCacheBytes,
    /// Tasks of each kind that a host holds in memory.
    HistoryTasks,
    /// Runs per second that a host scans for resyncs and verifications.
    ScanRps,
    /// Runs per second that the scrubber reads.
    ScrubRps,
    /// Whether damaged runs are repaired without an operator's command.
    RepairDamage,
    /// Bytes per second that the replication streams of a host send to each peer.
    ReplicationBandwidth,
    /// Bytes of history beyond which a run is terminated.
    HistorySize,
    /// Bytes of history beyond which operators get a warning.
    HistorySizeWarning,
    /// Bytes of history at which continue-as-new is suggested to workers.
    HistorySizeSuggestion,
    /// Number of history events beyond which a run is terminated.
    HistoryCount,
    /// Number of history events beyond which operators get a warning.
    HistoryCountWarning,
    /// Number of history events at which continue-as-new is suggested to workers.
    HistoryCountSuggestion,
    /// Maximum pending activities of a run; 0 is unlimited.
    PendingActivities,
    /// Maximum pending child workflows of a run; 0 is unlimited.
    PendingChildren,
    /// Maximum pending signals from a run to other workflows; 0 is unlimited.
    PendingSignals,
    /// Maximum pending cancel requests from a run to other workflows; 0 is unlimited.
    PendingCancels,
    /// Maximum pending Nexus operations of a run.
    PendingOperations,
    /// Maximum callbacks of a run.
    Callbacks,
    /// Whether workflows may target workflows in other namespaces.
    CrossNamespaceCommands,
    /// Requests per second that the task queues of a host serve.
    MatchingRps,
    /// Number of task queue partitions at which pollers wait.
    ReadPartitions,
    /// Number of task queue partitions to which tasks are offered.
    WritePartitions,
    /// Minimum time for which a worker version drains, in milliseconds.
    DrainageGrace,
    /// Whether a worker's polls are canceled when it announces its shutdown.
    CancelPollsOnShutdown,
    /// Whether a worker may receive activities eagerly, in the response to the completion that schedules them.
    EagerActivities,
    /// From how many failed workflow tasks in a row a run has the search attribute `TemporalReportedProblems`.
    FailedTasksToReport,
    /// Whether the workflow rule APIs are enabled.
    WorkflowRules,
    /// Whether the build-id rule APIs are enabled.
    BuildIdRules,
    /// Whether the build-id set APIs are enabled.
    BuildIdSets,
    /// Milliseconds for which a build counts as reachable after its last new run.
    ReachabilityGrace,
    /// Workflow task timeout if the start request sets none, in milliseconds.
    TaskTimeout,
    /// Maximum signals that a run may receive; 0 is unlimited.
    Signals,
    /// Maximum in-flight updates of a run; 0 is unlimited.
    InFlightUpdates,
    /// Maximum total updates of a run; 0 is unlimited.
    Updates,
    /// Requests per second that all frontends serve together; with 0, each has its own limit.
    GlobalRps,
    /// The same, per namespace.
    GlobalNamespaceRps,
    /// Requests per second that the shards of a host serve.
    HistoryRps,
    /// Store reads and writes per second by the shards of a host; 0 is unlimited.
    HistoryQps,
    /// Visibility list and count queries per second from a host to its store; 0 is unlimited.
    FrontendQps,
    /// The same for task queues. They store nothing, so any limit is met.
    MatchingQps,
    /// Whether a namespace's calls are forwarded according to `dcRedirectionPolicy`.
    Forwarding,
    /// Milliseconds after which a long poll returns without a task.
    LongPollTimeout,
    /// Connection age at which a client is asked to reconnect, in milliseconds; 0 means never.
    ConnectionAge,
    /// Milliseconds for which a stopping frontend fails its health checks but still serves requests.
    DrainTime,
    /// Minimum retention of a global namespace, in milliseconds.
    MinGlobalRetention,
    /// Minimum retention of a local namespace, in milliseconds.
    MinLocalRetention,
    /// Worker deployments of a namespace.
    Deployments,
    /// Versions of a worker deployment.
    DeploymentVersions,
    /// Task queues of a deployment version.
    VersionQueues,
    /// Build ID assignment rules of a task queue.
    AssignmentRules,
    /// Build ID redirect rules of a task queue.
    RedirectRules,
    /// Build IDs in the version sets of a task queue.
    BuildsInSets,
    /// Build IDs in a query for reachability.
    ReachabilityBuilds,
    /// Task queues that a query for reachability examines for each build ID.
    ReachabilityQueues,
    /// Fairness weight overrides of a task queue.
    WeightOverrides,
    /// Workflow rules of a namespace.
    WorkflowRuleCount,
    /// Batch jobs that a namespace runs at a time.
    OpenBatchJobs,
    /// Events in a page of a history, if the caller asks for no fewer.
    HistoryPageSize,
    /// Links of a request.
    Links,
    /// Bytes of a link.
    LinkSize,
    /// Bytes of a callback's URL.
    CallbackUrlLength,
    /// Bytes of a callback's headers.
    CallbackHeaderSize,
}

impl Setting {
    /// Whether the setting can be set per namespace.
    fn is_by_namespace(self) -> bool {
        match self {
            Self::Rps | Self::MatchingRps | Self::IdLength | Self::HistoryCacheBytes | Self::CrossNamespaceCommands => {
                false
            }
            Self::NamespaceRps | Self::VisibilityRps | Self::NamespaceCount => true,
            Self::Forwarding | Self::LongPollTimeout => true,
            Self::ConnectionAge | Self::DrainTime | Self::HistoryTasks | Self::ScanRps | Self::ScrubRps => false,
            Self::ReplicationBandwidth | Self::MinGlobalRetention | Self::MinLocalRetention => false,
            Self::RepairDamage | Self::ReachabilityBuilds | Self::ReachabilityQueues => false,
            Self::Deployments | Self::DeploymentVersions | Self::VersionQueues | Self::AssignmentRules => true,
            Self::RedirectRules | Self::BuildsInSets | Self::WeightOverrides | Self::WorkflowRuleCount => true,
            Self::OpenBatchJobs | Self::HistoryPageSize | Self::Links | Self::LinkSize => true,
            Self::CallbackUrlLength | Self::CallbackHeaderSize => true,
            Self::GlobalNamespaceRps => true,
            Self::GlobalRps | Self::HistoryRps | Self::HistoryQps | Self::FrontendQps | Self::MatchingQps => false,
            Self::TaskTimeout | Self::Signals | Self::InFlightUpdates | Self::Updates => true,
            Self::ReadPartitions | Self::WritePartitions | Self::PendingOperations | Self::Callbacks => true,
            Self::DrainageGrace | Self::CancelPollsOnShutdown | Self::EagerActivities | Self::WorkflowRules => true,
            Self::BuildIdRules | Self::BuildIdSets | Self::ReachabilityGrace => true,
            Self::BlobSize | Self::BlobWarning | Self::MemoSize | Self::MemoWarning => true,
            Self::StateSize | Self::StateSizeWarning | Self::FailedTasksToReport => true,
            Self::HistorySize | Self::HistorySizeWarning | Self::HistorySizeSuggestion => true,
            Self::HistoryCount | Self::HistoryCountWarning | Self::HistoryCountSuggestion => true,
            Self::PendingActivities | Self::PendingChildren | Self::PendingSignals | Self::PendingCancels => true,
        }
    }

    fn range(self) -> RangeInclusive<i64> {
        match self {
            Self::HistoryCacheBytes => 0..=1 << 40,
            Self::ReplicationBandwidth => 100_000..=1 << 40,
            Self::HistoryTasks | Self::ScanRps | Self::ScrubRps => 1..=1_000_000_000,
            Self::PendingActivities | Self::PendingChildren | Self::PendingSignals | Self::PendingCancels => {
                0..=1_000_000_000
            }
            Self::ReadPartitions | Self::WritePartitions => 1..=100,
            Self::PendingOperations | Self::Callbacks => 0..=1_000_000_000,
            Self::Signals | Self::InFlightUpdates | Self::Updates | Self::FailedTasksToReport => 0..=1_000_000_000,
            Self::GlobalRps | Self::GlobalNamespaceRps => 0..=1_000_000_000,
            Self::HistoryQps | Self::FrontendQps | Self::MatchingQps => 0..=1_000_000_000,
            _ => 1..=1_000_000_000,
        }
    }

    /// The cap of the setting, if any. Greater values are clamped to it.
    fn cap(self) -> Option<i64> {
        (self == Self::IdLength).then_some(MAX_ID_LENGTH)
    }

    /// The setting's key in the file.
    #[must_use]
    pub fn key(self) -> &'static str {
        SETTINGS.iter().find(|(_, setting)| *setting == self).map_or("", |(key, _)| key)
    }
}

/// The settings in the file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dynamic {
    /// Keyed by setting, and by namespace unless the value applies to all.
    values: BTreeMap<(Setting, Option<String>), u64>,
    retries: BTreeMap<(RetryTarget, Option<String>), RetryDefaults>,
    /// The `Host` headers that the HTTP API accepts; `None` accepts any.
    hosts: Option<AllowedHosts>,
    /// The names of the namespaces that cannot be deleted.
    protected: Option<Vec<String>>,
    destinations: Arc<Destinations>,
}

impl Dynamic {
    /// The key of the `Host` headers that the HTTP API accepts.
    pub const HTTP_HOSTS_KEY: &str = HOSTS;
    /// The key of the namespaces that cannot be deleted.
    const PROTECTED_KEY: &str = "worker.protectedNamespaces";

    /// Reads a dynamic configuration file.
    ///
    /// # Errors
    ///
    /// Every problem in the file.
    pub fn load(path: &Path) -> Result<(Self, Vec<Notice>), Vec<Problem>> {
        let whole = |text: String| vec![Problem::new("", text)];
        let bytes = file::read(path).map_err(|error| whole(format!("cannot be read: {error}")))?;
        if file::MAX_FILE_BYTES < bytes.len() {
            return Err(whole(format!("is longer than {} bytes", file::MAX_FILE_BYTES)));
        }
        Self::parse(&decode_text(bytes).map_err(whole)?)
    }

    /// Parses the text of a dynamic configuration file.
    ///
    /// # Errors
    ///
    /// Every problem in the text.
    pub fn parse(text: &str) -> Result<(Self, Vec<Notice>), Vec<Problem>> {
        let mut report = Report::default();
        let root = yaml::parse(text, &mut report);
        let root = root.as_ref().and_then(|root| Section::root(root, &mut report));
        let dynamic = root.and_then(|root| Self::read(root, &mut report));
        report.into_result(dynamic)
    }

    fn read(mut root: Section<'_>, report: &mut Report) -> Option<Self> {
        let (mut values, mut retries, mut hosts) = (BTreeMap::new(), BTreeMap::new(), None);
        let mut protected = None;
        let mut destinations = Destinations::default();
        for name in root.names().collect::<Vec<_>>() {
            let entries = root.sections(name, report);
            if name.eq_ignore_ascii_case(HOSTS) {
                for entry in entries? {
                    let found = AllowedHosts::read(entry, report)?;
                    hosts = hosts.or(found);
                }
                continue;
            }
            if name.eq_ignore_ascii_case(Self::PROTECTED_KEY) {
                for entry in entries? {
                    let found = text_list::read(entry, report)?;
                    protected = protected.or(found);
                }
                continue;
            }
            if let Some(key) = Destinations::KEYS.iter().find(|key| key.eq_ignore_ascii_case(name)) {
                for entry in entries? {
                    destinations.read(key, entry, report)?;
                }
                continue;
            }
            if let Some(target) = RetryTarget::ALL.into_iter().find(|it| it.key().eq_ignore_ascii_case(name)) {
                for entry in entries? {
                    let mut entry = entry.case_insensitive(report);
                    let value = entry.section("value", report).and_then(|value| RetryDefaults::read(value, report));
                    let namespace = read_constraints(&mut entry, true, report);
                    entry.finish_strictly(report);
                    if let (value, Some(namespace)) = (value?, namespace?) {
                        retries.entry((target, namespace)).or_insert(value);
                    }
                }
                continue;
            }
            let Some((_, setting)) = SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
                let known = SETTINGS
                    .iter()
                    .map(|(known, _)| *known)
                    .chain([HOSTS, Self::PROTECTED_KEY])
                    .chain(Destinations::KEYS);
                let known = known.chain(RetryTarget::ALL.map(RetryTarget::key));
                let text = match nearest(name, known) {
                    Some(known) => format!("has no effect here; is {known} meant?"),
                    None => "has no effect here".to_owned(),
                };
                report.notice(root.path(name), text);
                continue;
            };
            for entry in entries? {
                if let Some((namespace, value)) = read_value(entry, *setting, report)? {
                    // If several values are for the same namespace, the first one wins.
                    values.entry((*setting, namespace)).or_insert(value);
                }
            }
        }
        root.finish(report);
        Some(Self { values, retries, hosts, protected, destinations: Arc::new(destinations) })
    }

    /// Namespaces with settings of their own.
    #[must_use]
    pub fn namespaces(&self) -> BTreeSet<&str> {
        let of_retries = self.retries.keys().filter_map(|(_, namespace)| namespace.as_deref());
        self.values.keys().filter_map(|(_, namespace)| namespace.as_deref()).chain(of_retries).collect()
    }

    /// The settings that differ in `next`.
    #[must_use]
    pub fn changes(&self, next: &Self) -> Vec<Change> {
        let all: BTreeSet<_> = self.values.keys().chain(next.values.keys()).collect();
        let change = all.into_iter().map(|key| {
            let value_text = |dynamic: &Self| dynamic.values.get(key).map(u64::to_string);
            Change { key: key.0.key(), namespace: key.1.clone(), before: value_text(self), after: value_text(next) }
        });
        let value_text = |dynamic: &Self| dynamic.hosts.as_ref().map(ToString::to_string);
        let of_hosts = Change { key: HOSTS, namespace: None, before: value_text(self), after: value_text(next) };
        let names = |dynamic: &Self| dynamic.protected.as_ref().map(|names| format!("[{}]", names.join(", ")));
        let of_protected =
            Change { key: Self::PROTECTED_KEY, namespace: None, before: names(self), after: names(next) };
        let outward = self.destinations.log_values().into_iter().zip(next.destinations.log_values());
        let outward = outward.map(|((key, before), (_, after))| Change { key, namespace: None, before, after });
        let retries: BTreeSet<_> = self.retries.keys().chain(next.retries.keys()).collect();
        let retries = retries.into_iter().map(|key| {
            let value_text = |dynamic: &Self| dynamic.retries.get(key).map(ToString::to_string);
            Change { key: key.0.key(), namespace: key.1.clone(), before: value_text(self), after: value_text(next) }
        });
        change
            .chain(retries)
            .chain([of_hosts, of_protected])
            .chain(outward)
            .filter(|change| change.before != change.after)
            .collect()
    }

    /// Whether the HTTP API accepts this `Host` header.
    #[must_use]
    pub fn allows_host(&self, host: &str, default: &DefaultHosts) -> bool {
        self.hosts.as_ref().map_or_else(|| default.allow(host), |hosts| hosts.allow(host))
    }

    /// Whether the file protects a namespace from deletion.
    #[must_use]
    pub fn protects(&self, namespace: &str) -> bool {
        self.protected.iter().flatten().any(|name| name == namespace)
    }

    /// The allowed destinations of callbacks and Nexus operation requests.
    #[must_use]
    pub fn destinations(&self) -> Arc<Destinations> {
        self.destinations.clone()
    }

    /// The defaults of retry policies in a namespace, if the file has them.
    #[must_use]
    pub fn retries(&self, target: RetryTarget, namespace: &str) -> Option<RetryDefaults> {
        let own = self.retries.get(&(target, Some(namespace.to_owned())));
        own.or_else(|| self.retries.get(&(target, None))).copied()
    }

    /// A setting for a namespace, if the file has it.
    #[must_use]
    pub fn get(&self, setting: Setting, namespace: &str) -> Option<u64> {
        let own = self.values.get(&(setting, Some(namespace.to_owned())));
        own.or_else(|| self.values.get(&(setting, None))).copied()
    }
}

/// A setting that has changed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// The key of the setting.
    pub key: &'static str,
    /// The namespace that the value applies to; `None` for all.
    pub namespace: Option<String>,
    /// The old value, if there was one.
    pub before: Option<String>,
    /// The new value, if there is one.
    pub after: Option<String>,
}

/// Reads a value and its namespace. The inner `None` means that its constraints never apply here.
fn read_value(entry: Section<'_>, setting: Setting, report: &mut Report) -> Option<Option<(Option<String>, u64)>> {
    let mut entry = entry.case_insensitive(report);
    let mut value = match setting {
        Setting::CrossNamespaceCommands
        | Setting::Forwarding
        | Setting::CancelPollsOnShutdown
        | Setting::EagerActivities
        | Setting::WorkflowRules
        | Setting::RepairDamage
        | Setting::BuildIdRules
        | Setting::BuildIdSets => entry.boolean("value", report).map(i64::from),
        Setting::DrainageGrace
        | Setting::ReachabilityGrace
        | Setting::TaskTimeout
        | Setting::LongPollTimeout
        | Setting::ConnectionAge
        | Setting::MinGlobalRetention
        | Setting::MinLocalRetention
        | Setting::DrainTime => entry.duration("value", report).map(|time| time.as_millis().min(1_000_000_000) as i64),
        setting => entry.integer("value", setting.range(), report),
    };
    if let Some((value, cap)) = value.as_mut().zip(setting.cap()).filter(|(value, cap)| cap < *value) {
        report.notice(entry.path("value"), format!("is {value} and is clamped to the maximum, {cap}"));
        *value = cap;
    }
    let constraints = read_constraints(&mut entry, setting.is_by_namespace(), report);
    entry.finish_strictly(report);
    let value = u64::try_from(value?).expect("in range");
    Some(constraints?.map(|namespace| (namespace, value)))
}

/// Reads the namespace that a value is constrained to, if any. The inner `None` means that its constraints never apply
/// here.
fn read_constraints(
    entry: &mut Section<'_>,
    is_by_namespace: bool,
    report: &mut Report,
) -> Option<Option<Option<String>>> {
    entry.section("constraints", report).and_then(|constraints| {
        let mut constraints = constraints.case_insensitive(report);
        let namespace = constraints.text("namespace", report);
        let mut is_foreign = false;
        for key in CONSTRAINTS {
            is_foreign |= constraints.is_set(key);
        }
        let path = constraints.path("");
        // If a constraint were ignored, the value would apply to all namespaces.
        constraints.finish_strictly(report);
        let namespace = namespace.map(|name| Some(name).filter(|name| !name.is_empty()))?;
        if is_foreign || namespace.is_some() && !is_by_namespace {
            let by = if is_by_namespace { "by namespace alone" } else { "without constraints" };
            report
                .notice(path.trim_end_matches('.').to_owned(), format!("has no effect: the setting is looked up {by}"));
            return Some(None);
        }
        Some(Some(namespace))
    })
}

/// The keys of the settings. They are case-insensitive.
const SETTINGS: [(&str, Setting); 73] = [
    ("frontend.rps", Setting::Rps),
    ("frontend.namespaceRPS", Setting::NamespaceRps),
    ("frontend.namespaceRPS.visibility", Setting::VisibilityRps),
    ("frontend.namespaceCount", Setting::NamespaceCount),
    ("limit.maxIDLength", Setting::IdLength),
    ("limit.blobSize.error", Setting::BlobSize),
    ("limit.blobSize.warn", Setting::BlobWarning),
    ("limit.memoSize.error", Setting::MemoSize),
    ("limit.memoSize.warn", Setting::MemoWarning),
    ("limit.mutableStateSize.error", Setting::StateSize),
    ("limit.mutableStateSize.warn", Setting::StateSizeWarning),
    ("history.hostLevelCacheMaxSizeBytes", Setting::HistoryCacheBytes),
    ("history.hostLevelTaskWindowSize", Setting::HistoryTasks),
    ("history.scanRunsPerSecond", Setting::ScanRps),
    ("history.scrubRunsPerSecond", Setting::ScrubRps),
    ("history.repairDamagedRuns", Setting::RepairDamage),
    ("history.replicationBytesPerSecond", Setting::ReplicationBandwidth),
    ("limit.historySize.error", Setting::HistorySize),
    ("limit.historySize.warn", Setting::HistorySizeWarning),
    ("limit.historySize.suggestContinueAsNew", Setting::HistorySizeSuggestion),
    ("limit.historyCount.error", Setting::HistoryCount),
    ("limit.historyCount.warn", Setting::HistoryCountWarning),
    ("limit.historyCount.suggestContinueAsNew", Setting::HistoryCountSuggestion),
    ("limit.numPendingActivities.error", Setting::PendingActivities),
    ("limit.numPendingChildExecutions.error", Setting::PendingChildren),
    ("limit.numPendingSignals.error", Setting::PendingSignals),
    ("limit.numPendingCancelRequests.error", Setting::PendingCancels),
    ("component.nexusoperations.limit.operation.concurrency", Setting::PendingOperations),
    ("system.maxCallbacksPerWorkflow", Setting::Callbacks),
    ("system.enableCrossNamespaceCommands", Setting::CrossNamespaceCommands),
    ("frontend.enableCancelWorkerPollsOnShutdown", Setting::CancelPollsOnShutdown),
    ("matching.wv.VersionDrainageStatusVisibilityGracePeriod", Setting::DrainageGrace),
    ("matching.wv.ReachabilityBuildIdVisibilityGracePeriod", Setting::ReachabilityGrace),
    ("system.enableActivityEagerExecution", Setting::EagerActivities),
    ("frontend.workflowRulesAPIsEnabled", Setting::WorkflowRules),
    ("frontend.workerVersioningRuleAPIs", Setting::BuildIdRules),
    ("frontend.workerVersioningDataAPIs", Setting::BuildIdSets),
    ("matching.rps", Setting::MatchingRps),
    ("matching.numTaskqueueReadPartitions", Setting::ReadPartitions),
    ("matching.numTaskqueueWritePartitions", Setting::WritePartitions),
    ("history.defaultWorkflowTaskTimeout", Setting::TaskTimeout),
    ("history.maximumSignalsPerExecution", Setting::Signals),
    ("system.numConsecutiveWorkflowTaskProblemsToTriggerSearchAttribute", Setting::FailedTasksToReport),
    ("history.maxInFlightUpdates", Setting::InFlightUpdates),
    ("history.maxTotalUpdates", Setting::Updates),
    ("frontend.globalRPS", Setting::GlobalRps),
    ("frontend.globalNamespaceRPS", Setting::GlobalNamespaceRps),
    ("history.rps", Setting::HistoryRps),
    ("history.persistenceMaxQPS", Setting::HistoryQps),
    ("frontend.persistenceMaxQPS", Setting::FrontendQps),
    ("matching.persistenceMaxQPS", Setting::MatchingQps),
    ("system.enableNamespaceNotActiveAutoForwarding", Setting::Forwarding),
    ("matching.longPollExpirationInterval", Setting::LongPollTimeout),
    ("frontend.keepAliveMaxConnectionAge", Setting::ConnectionAge),
    ("frontend.shutdownDrainDuration", Setting::DrainTime),
    ("system.namespaceMinRetentionGlobal", Setting::MinGlobalRetention),
    ("system.namespaceMinRetentionLocal", Setting::MinLocalRetention),
    ("matching.maxDeployments", Setting::Deployments),
    ("matching.maxVersionsInDeployment", Setting::DeploymentVersions),
    ("matching.maxTaskQueuesInDeploymentVersion", Setting::VersionQueues),
    ("limit.wv.AssignmentRuleLimitPerQueue", Setting::AssignmentRules),
    ("limit.wv.RedirectRuleLimitPerQueue", Setting::RedirectRules),
    ("limit.versionBuildIdLimitPerQueue", Setting::BuildsInSets),
    ("limit.reachabilityQueryBuildIds", Setting::ReachabilityBuilds),
    ("limit.reachabilityTaskQueueScan", Setting::ReachabilityQueues),
    ("matching.maxFairnessKeyWeightOverrides", Setting::WeightOverrides),
    ("frontend.maxWorkflowRulesPerNamespace", Setting::WorkflowRuleCount),
    ("frontend.MaxConcurrentBatchOperationPerNamespace", Setting::OpenBatchJobs),
    ("frontend.historyMaxPageSize", Setting::HistoryPageSize),
    ("frontend.maxlinksPerRequest", Setting::Links),
    ("frontend.linkMaxSize", Setting::LinkSize),
    ("frontend.callbackURLMaxLength", Setting::CallbackUrlLength),
    ("frontend.callbackHeaderMaxLength", Setting::CallbackHeaderSize),
];

/// The longest id that every database can store, in bytes. The limit is the same for all, because namespaces are
/// replicated to clusters with other databases.
const MAX_ID_LENGTH: i64 = 1000;

/// Temporal's other constraints.
const CONSTRAINTS: [&str; 7] =
    ["namespaceId", "taskQueueName", "taskType", "historyTaskType", "shardId", "destination", "chasmTaskType"];

/// Default of `pollInterval`.
const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum of `pollInterval`.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::without_lines;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(without_lines(Dynamic::parse(text)), expected, "{text}");
    }

    #[test]
    fn values_by_namespace() {
        let text = "
frontend.rps: [{value: 100}]
Frontend.NamespaceRps:
  - value: 5
    constraints: {namespace: slow}
  - value: 50
    constraints: {}
  - value: 70
frontend.namespacecount:
  - {value: 3, constraints: {namespace: slow}}
limit.blobSize.error: [{value: 9, constraints: {namespace: slow}}]
limit.maxIDLength: [{value: 255}]
history.hostLevelCacheMaxSizeBytes: [{value: 8589934592}]
matching.numTaskqueueReadPartitions: [{value: 8, constraints: {namespace: slow}}]
";
        let (dynamic, notices) = Dynamic::parse(text).expect("it reads");
        assert_eq!(notices, []);
        let get = |setting, namespace| dynamic.get(setting, namespace);
        assert_eq!((get(Setting::Rps, ""), get(Setting::Rps, "slow")), (Some(100), Some(100)));
        assert_eq!(get(Setting::HistoryCacheBytes, ""), Some(8 << 30));
        assert_eq!((get(Setting::ReadPartitions, "slow"), get(Setting::WritePartitions, "slow")), (Some(8), None));
        assert_eq!((get(Setting::NamespaceRps, "slow"), get(Setting::NamespaceRps, "other")), (Some(5), Some(50)));
        assert_eq!((get(Setting::NamespaceCount, "slow"), get(Setting::NamespaceCount, "other")), (Some(3), None));
        assert_eq!((get(Setting::BlobSize, "slow"), get(Setting::BlobSize, "other")), (Some(9), None));
        assert_eq!((get(Setting::IdLength, "slow"), get(Setting::BlobWarning, "slow")), (Some(255), None));
    }

    #[test]
    fn every_setting_has_one_key() {
        let settings: BTreeSet<_> = SETTINGS.iter().map(|(_, setting)| *setting).collect();
        let keys: BTreeSet<_> = SETTINGS.iter().map(|(key, _)| key.to_ascii_lowercase()).collect();
        assert_eq!((settings.len(), keys.len()), (SETTINGS.len(), SETTINGS.len()));
    }

    #[test]
    fn what_changed() {
        let parse = |text| Dynamic::parse(text).expect("it reads").0;
        let before = parse("frontend.rps: [{value: 5}]\nlimit.historyCount.error: [{value: 9}]");
        let after = parse(
            "frontend.rps: [{value: 6}]
limit.historyCount.error: [{value: 9}, {value: 7, constraints: {namespace: small}}]",
        );
        let change = |key, namespace: Option<&str>, before: Option<u64>, after: Option<u64>| {
            let (namespace, value_text) =
                (namespace.map(str::to_owned), |value: Option<u64>| value.map(|it| it.to_string()));
            Change { key, namespace, before: value_text(before), after: value_text(after) }
        };
        let count = "limit.historyCount.error";
        let new = change(count, Some("small"), None, Some(7));
        assert_eq!(before.changes(&after), [change("frontend.rps", None, Some(5), Some(6)), new]);
        assert_eq!(after.changes(&before)[1], change(count, Some("small"), Some(7), None));
        assert_eq!(before.changes(&before), []);
        assert_eq!(after.namespaces(), BTreeSet::from(["small"]));
    }

    #[test]
    fn names_of_the_layout() {
        let text = "frontend.namespaceRPS: [{Value: 5, Constraints: {Namespace: slow}}, {VALUE: 7}]";
        let (dynamic, notices) = Dynamic::parse(text).expect("it reads");
        let get = |namespace| dynamic.get(Setting::NamespaceRps, namespace);
        assert_eq!((get("slow"), get("other"), notices), (Some(5), Some(7), vec![]));
        check(
            "frontend.namespaceRPS: [{value: 5, constraint: {namespace: slow}}]",
            "! frontend.namespaceRPS[0].constraint: is not a known key; is constraints meant?",
        );
        check(
            "frontend.namespaceRPS: [{value: 5, constraints: {namespaces: slow}}]",
            "! frontend.namespaceRPS[0].constraints.namespaces: is not a known key; is namespace meant?",
        );
        check(
            "frontend.rps: [{value: 5, when: noon}]",
            "! frontend.rps[0].when: is not a known key; allowed are: constraints, value",
        );
    }

    #[test]
    fn findings_name_their_lines() {
        let text =
            "frontend.rps:\n- value: 5\n\nfrontend.namespaceRPS:\n- value: 7\n- constraints:\n    namespace: a\n";
        let problems = Dynamic::parse(text).unwrap_err();
        let [problem] = problems.as_slice() else { panic!("{problems:?}") };
        assert_eq!((problem.path.as_str(), problem.line), ("frontend.namespaceRPS[1].value", Some(6)));
        assert!(problem.to_string().starts_with("line 6: frontend.namespaceRPS[1].value: is missing"), "{problem}");
        let (_, notices) = Dynamic::parse("# One\nfrontend.rps: []\n'other': []\n").expect("it reads");
        assert_eq!(notices[0].to_string(), "line 3: other: has no effect here");
    }

    #[test]
    fn too_long_ids_are_cut() {
        let text = "limit.maxIDLength: [{value: 1001}]";
        check(text, "~ limit.maxIDLength[0].value: is 1001 and is clamped to the maximum, 1000");
        assert_eq!(Dynamic::parse(text).expect("it reads").0.get(Setting::IdLength, ""), Some(1000));
        check("limit.maxIDLength: [{value: 1000}]", "");
    }

    #[test]
    fn what_is_wrong() {
        for text in ["", "# nothing", "{}"] {
            assert_eq!(Dynamic::parse(text), Ok((Dynamic::default(), vec![])), "{text}");
        }
        check("frontend.rps: 5", "! frontend.rps: is a whole number; a list of sections is required");
        check(
            "frontend.rps: [{value: many}]",
            "! frontend.rps[0].value: is text; a whole number from 1 to 1000000000 is required",
        );
        check(
            "frontend.rps: [{}]",
            "! frontend.rps[0].value: is missing; a whole number from 1 to 1000000000 is required",
        );
        check(
            "history.hostLevelCacheMaxSizeBytes: [{value: -1}]",
            "! history.hostLevelCacheMaxSizeBytes[0].value: is -1; a whole number from 0 to 1099511627776 is required",
        );
        check("history.eventsCacheTTL: [{value: 5}]", "~ history.eventsCacheTTL: has no effect here");
        check(
            "history.defaultActivityRetryPolicy: [{value: {BackoffCoefficient: 0.5}}]",
            "! history.defaultActivityRetryPolicy[0].value.BackoffCoefficient: is not a number from 1 to 1000000",
        );
        check("frontend.rsp: [{value: 5}]", "~ frontend.rsp: has no effect here; is frontend.rps meant?");
        check(
            "frontend.rps: [{value: 5, constraints: {namespace: a}}]",
            "~ frontend.rps[0].constraints: has no effect: the setting is looked up without constraints",
        );
        check(
            "limit.maxIDLength: [{value: 5, constraints: {namespace: a}}]",
            "~ limit.maxIDLength[0].constraints: has no effect: the setting is looked up without constraints",
        );
        check(
            "frontend.namespaceRPS: [{value: 5, constraints: {namespace: a, taskQueueName: q}}]",
            "~ frontend.namespaceRPS[0].constraints: has no effect: the setting is looked up by namespace alone",
        );
    }
}
