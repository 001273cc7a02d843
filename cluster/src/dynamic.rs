//! Dynamic configuration: limits that change while a cluster runs. The file is polled, and an invalid file is ignored.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use config::{Change, Config, Dynamic, DynamicFile, Notice, Problem, RetryTarget, Setting};
use environment::Spawner;
use frontend::{AllowedDestinations, Limits};
use history::History;
use matching::Matching;
use metadata::service::IsProtected;
use observability::metrics::Metrics;
use os::Failed;
use replicator::workflow::transaction::{
    limits,
    limits::{HistoryLimit, RetryDefaults, RunLimits},
};
use tokio::time::sleep;
use tracing::{error, info, warn};

/// The latest valid contents of the file.
#[derive(Clone, Default)]
pub(crate) struct DynamicConfig {
    file: Option<DynamicFile>,
    current: Arc<Mutex<Dynamic>>,
    /// Keys that have no effect, or a different effect than the file specifies.
    pub(crate) notices: Vec<Notice>,
}

impl DynamicConfig {
    /// Reads the dynamic configuration file, if the configuration names one.
    ///
    /// # Errors
    ///
    /// Every problem in the file.
    pub(crate) fn load(config: &Config) -> Result<Self, Vec<Problem>> {
        let Some(file) = config.dynamic.clone() else { return Ok(Self::default()) };
        let (dynamic, notices) = Dynamic::load(&file.path)?;
        Ok(Self { file: Some(file), current: Arc::new(Mutex::new(dynamic)), notices })
    }

    /// Like `load`, for process startup: logs the notices and combines the problems into one error.
    pub(crate) fn load_at_startup(config: &Config) -> Result<Self, Failed> {
        let loaded = Self::load(config).map_err(|problems| {
            let file = config.dynamic.as_ref().map(|file| file.path.display().to_string()).unwrap_or_default();
            let lines: Vec<_> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
            let cluster = &config.cluster.name;
            Failed(format!("{file}: the dynamic configuration of cluster {cluster} is invalid{}", lines.concat()))
        })?;
        if let Some(file) = &loaded.file {
            log_new_notices(&file.path, &[], &loaded.notices);
        }
        Ok(loaded)
    }

    /// Uses these settings if there is no file.
    pub(crate) fn or(self, settings: &Dynamic) -> Self {
        if self.file.is_some() { self } else { Self { current: Arc::new(Mutex::new(settings.clone())), ..self } }
    }

    /// Returns a function that looks up the current limits.
    pub(crate) fn limits(&self) -> Limits {
        let current = self.current.clone();
        Arc::new(move |setting, namespace| {
            let value = lock(&current).get(setting, namespace)?;
            Some(u32::try_from(value).unwrap_or(u32::MAX))
        })
    }

    /// Returns a function that checks whether the HTTP API currently accepts a `Host` header.
    pub(crate) fn host_filter(&self, config: &Config) -> Box<dyn Fn(&str) -> bool + Send + Sync> {
        let (current, default) = (self.current.clone(), config.default_hosts());
        Box::new(move |host| lock(&current).allows_host(host, &default))
    }

    /// Returns a function that gives the currently allowed destinations of callbacks and Nexus requests.
    pub(crate) fn allowed(&self) -> AllowedDestinations {
        let current = self.current.clone();
        Arc::new(move || lock(&current).destinations())
    }

    /// Returns a function that checks whether a namespace is currently protected from deletion.
    pub(crate) fn protection(&self) -> IsProtected {
        let current = self.current.clone();
        Arc::new(move |namespace| lock(&current).protects(namespace))
    }

    /// The current settings by key, apart from those that depend on a cluster's addresses or machines.
    pub(crate) fn portable_settings(&self) -> BTreeMap<String, String> {
        let is_portable = |it: &Change| it.key != Setting::HistoryCacheBytes.key() && it.key != Dynamic::HTTP_HOSTS_KEY;
        let entry = |Change { key, namespace, after, .. }| {
            Some((namespace.map_or_else(|| key.to_string(), |name| format!("{key} of namespace {name}")), after?))
        };
        Dynamic::default().changes(&lock(&self.current)).into_iter().filter(is_portable).filter_map(entry).collect()
    }

    /// The current limits for runs.
    pub(crate) fn run_limits(&self) -> limits::Limits {
        run_limits(&lock(&self.current))
    }

    /// Starts polling the file, and applies its limits to the shards and task queues of this host.
    pub(crate) fn watch(&self, spawn: &Spawner, metrics: &Metrics, history: History, matching: Matching) {
        let (current, metrics) = (self.current.clone(), metrics.clone());
        apply_limits(&history, &lock(&current));
        let Some(file) = self.file.clone() else { return };
        let mut logged_notices = self.notices.clone();
        spawn(Box::pin(async move {
            let mut logged_problems = Vec::new();
            loop {
                sleep(file.poll_interval).await;
                let is_bad = match Dynamic::load(&file.path) {
                    Ok((dynamic, notices)) => {
                        logged_problems.clear();
                        log_new_notices(&file.path, &logged_notices, &notices);
                        logged_notices = notices;
                        let mut current = lock(&current);
                        let changes = current.changes(&dynamic);
                        if !changes.is_empty() {
                            changes.iter().for_each(log_change);
                            *current = dynamic;
                            apply_limits(&history, &current);
                            // The partitions of a queue may have moved to other hosts.
                            matching.reannounce_demand();
                        }
                        false
                    }
                    Err(problems) => {
                        // Log the same problems only once.
                        if logged_problems != problems {
                            let file = file.path.display();
                            for problem in &problems {
                                error!(%file, %problem, "invalid dynamic configuration; keeping the previous one");
                            }
                            logged_problems = problems;
                        }
                        true
                    }
                };
                metrics.families().dynamic_config_update_failure.set(is_bad.into());
            }
        }));
    }
}

/// Logs the notices that were not logged before. A key that only moved to another line is not logged again.
fn log_new_notices(file: &Path, logged_notices: &[Notice], notices: &[Notice]) {
    let is_logged =
        |notice: &Notice| logged_notices.iter().any(|old| (&old.path, &old.text) == (&notice.path, &notice.text));
    for notice in notices.iter().filter(|notice| !is_logged(notice)) {
        warn!(file = %file.display(), %notice, "dynamic configuration");
    }
}

fn log_change(Change { key, namespace, before, after }: &Change) {
    let [before, after] = [before, after].map(|value| value.as_deref().unwrap_or("unset"));
    match namespace {
        Some(namespace) => info!(key, namespace, before, after, "a dynamic setting has changed"),
        None => info!(key, before, after, "a dynamic setting has changed"),
    }
}

/// The run limits in the file: the defaults, and the overrides per namespace.
fn run_limits(dynamic: &Dynamic) -> limits::Limits {
    let of = |namespace: &str| {
        let defaults = RunLimits::default();
        let configured = |setting| dynamic.get(setting, namespace);
        let long =
            |setting, defaults| configured(setting).map_or(defaults, |value| i64::try_from(value).unwrap_or(i64::MAX));
        let history = |defaults: HistoryLimit, max, warning, suggestion| HistoryLimit {
            max: long(max, defaults.max),
            warning: long(warning, defaults.warning),
            suggest_continue_as_new: long(suggestion, defaults.suggest_continue_as_new),
        };
        let count =
            |setting, defaults| configured(setting).map_or(defaults, |max| usize::try_from(max).unwrap_or(usize::MAX));
        let retries = |retried| match dynamic.retries(retried, namespace) {
            None => RetryDefaults::default(),
            Some(config::RetryDefaults { initial, maximum_factor, coefficient, attempts }) => {
                RetryDefaults { initial: Duration::from_secs_f64(initial), maximum_factor, coefficient, attempts }
            }
        };
        RunLimits {
            signals: count(Setting::Signals, defaults.signals),
            updates: count(Setting::Updates, defaults.updates),
            open_updates: count(Setting::InFlightUpdates, defaults.open_updates),
            task_timeout: configured(Setting::TaskTimeout)
                .filter(|it| *it > 0)
                .map_or(defaults.task_timeout, Duration::from_millis),
            activity_retries: retries(RetryTarget::Activity),
            workflow_retries: retries(RetryTarget::Workflow),
            history_size: history(
                defaults.history_size,
                Setting::HistorySize,
                Setting::HistorySizeWarning,
                Setting::HistorySizeSuggestion,
            ),
            history_count: history(
                defaults.history_count,
                Setting::HistoryCount,
                Setting::HistoryCountWarning,
                Setting::HistoryCountSuggestion,
            ),
            pending_activities: count(Setting::PendingActivities, defaults.pending_activities),
            pending_children: count(Setting::PendingChildren, defaults.pending_children),
            pending_operations: count(Setting::PendingOperations, defaults.pending_operations),
            callbacks: count(Setting::Callbacks, defaults.callbacks),
            pending_signals: count(Setting::PendingSignals, defaults.pending_signals),
            pending_cancels: count(Setting::PendingCancels, defaults.pending_cancels),
            blob_size: count(Setting::BlobSize, defaults.blob_size),
            memo_size: count(Setting::MemoSize, defaults.memo_size),
            state_size: count(Setting::StateSize, defaults.state_size),
            state_size_warning: count(Setting::StateSizeWarning, defaults.state_size_warning),
            failed_tasks_to_report: count(Setting::FailedTasksToReport, defaults.failed_tasks_to_report),
            eager_activities: configured(Setting::EagerActivities)
                .map_or(defaults.eager_activities, |value| value != 0),
            cross_namespace_commands: configured(Setting::CrossNamespaceCommands)
                .map_or(defaults.cross_namespace_commands, |value| value != 0),
        }
    };
    let named = dynamic.namespaces().into_iter().map(|namespace| (namespace.to_owned(), of(namespace)));
    limits::Limits { defaults: of(""), by_namespace: named.collect() }
}

fn lock(current: &Mutex<Dynamic>) -> MutexGuard<'_, Dynamic> {
    // A panic cannot leave the value partially updated.
    current.lock().unwrap_or_else(PoisonError::into_inner)
}

fn apply_limits(history: &History, dynamic: &Dynamic) {
    history.limit_runs(run_limits(dynamic));
    let bytes = dynamic.get(Setting::HistoryCacheBytes, "");
    history.limit_cache(bytes.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)));
    history.limit_tasks(dynamic.get(Setting::HistoryTasks, "").and_then(|tasks| tasks.try_into().ok()));
    history.limit_bandwidth(dynamic.get(Setting::ReplicationBandwidth, ""));
    history.limit_scrubbing(dynamic.get(Setting::ScrubRps, "").and_then(|runs| runs.try_into().ok()));
    history.set_automatic_repair(dynamic.get(Setting::RepairDamage, "") != Some(0));
    history.limit_scans(dynamic.get(Setting::ScanRps, "").and_then(|runs| runs.try_into().ok()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_runs_by_namespace() {
        let text = "
limit.historyCount.error: [{value: 100}, {value: 7, constraints: {namespace: small}}]
limit.historySize.suggestContinueAsNew: [{value: 5000, constraints: {namespace: small}}]
limit.numPendingActivities.error: [{value: 3}]
limit.blobSize.error: [{value: 9, constraints: {namespace: small}}]
limit.memoSize.error: [{value: 8, constraints: {namespace: small}}]
frontend.namespaceRPS: [{value: 3, constraints: {namespace: slow}}]
";
        let limits = run_limits(&Dynamic::parse(text).expect("it reads").0);
        let (defaults, mut all) = (RunLimits::default(), RunLimits::default());
        all.history_count.max = 100;
        all.pending_activities = 3;
        let history_count = HistoryLimit { max: 7, ..defaults.history_count };
        let history_size = HistoryLimit { suggest_continue_as_new: 5000, ..defaults.history_size };
        let small =
            RunLimits { history_count, history_size, pending_activities: 3, blob_size: 9, memo_size: 8, ..defaults };
        assert_eq!(
            [limits.for_namespace("small"), limits.for_namespace("slow"), limits.for_namespace("other")],
            [&small, &all, &all]
        );
        assert_eq!(run_limits(&Dynamic::default()), limits::Limits::default());
    }
}
