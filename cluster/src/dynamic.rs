//! Dynamic configuration: limits that change while a cluster runs. The file is polled, and an invalid file is ignored.

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use config::{Change, Config, Dynamic, DynamicFile, Notice, Problem, Retried, Setting};
use frontend::{Allowed, Limits};
use history::History;
use matching::Matching;
use replicator::workflow::transaction::limits::{self, HistoryLimit, RetryDefaults, RunLimits};
use system::Failed;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::{observability::metrics::Metrics, ports::Spawner};

/// The latest valid contents of the file.
#[derive(Clone, Default)]
pub(crate) struct DynamicConfig {
    file: Option<DynamicFile>,
    now: Arc<Mutex<Dynamic>>,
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
        Ok(Self { file: Some(file), now: Arc::new(Mutex::new(dynamic)), notices })
    }

    /// Like `load`, for process startup: logs the notices and combines the problems into one error.
    pub(crate) fn begin(config: &Config) -> Result<Self, Failed> {
        let loaded = Self::load(config).map_err(|problems| {
            let file = config.dynamic.as_ref().map(|file| file.path.display().to_string()).unwrap_or_default();
            let lines: Vec<_> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
            let cluster = &config.cluster.name;
            Failed(format!("{file}: the dynamic configuration of cluster {cluster} is invalid{}", lines.concat()))
        })?;
        if let Some(file) = &loaded.file {
            say_what_has_no_effect(&file.path, &[], &loaded.notices);
        }
        Ok(loaded)
    }

    /// Returns a function that looks up the current limits.
    pub(crate) fn limits(&self) -> Limits {
        let now = self.now.clone();
        Arc::new(move |setting, namespace| {
            let value = lock(&now).get(setting, namespace)?;
            Some(u32::try_from(value).unwrap_or(u32::MAX))
        })
    }

    /// Returns a function that checks whether the HTTP API currently accepts a `Host` header.
    pub(crate) fn hosts(&self) -> Box<dyn Fn(&str) -> bool + Send + Sync> {
        let now = self.now.clone();
        Box::new(move |host| lock(&now).allows_host(host))
    }

    /// Returns a function that gives the currently allowed destinations of callbacks and Nexus requests.
    pub(crate) fn allowed(&self) -> Allowed {
        let now = self.now.clone();
        Arc::new(move || lock(&now).destinations())
    }

    /// The current limits for runs.
    pub(crate) fn run_limits(&self) -> limits::Limits {
        run_limits(&lock(&self.now))
    }

    /// Starts polling the file, and applies its limits to the shards and task queues of this host.
    pub(crate) fn watch(&self, spawn: &Spawner, metrics: &Metrics, history: History, matching: Matching) {
        let Some(file) = self.file.clone() else { return };
        let (now, metrics) = (self.now.clone(), metrics.clone());
        tell(&history, &lock(&now));
        let mut named = self.notices.clone();
        spawn(Box::pin(async move {
            let mut said = Vec::new();
            loop {
                sleep(file.poll).await;
                let is_bad = match Dynamic::load(&file.path) {
                    Ok((dynamic, notices)) => {
                        said.clear();
                        say_what_has_no_effect(&file.path, &named, &notices);
                        named = notices;
                        let mut now = lock(&now);
                        let changes = now.changes(&dynamic);
                        if !changes.is_empty() {
                            changes.iter().for_each(say_what_changed);
                            *now = dynamic;
                            tell(&history, &now);
                            // The partitions of a queue may have moved to other hosts.
                            matching.tell_again();
                        }
                        false
                    }
                    Err(problems) => {
                        // Log the same problems only once.
                        if said != problems {
                            let file = file.path.display();
                            for problem in &problems {
                                error!(%file, %problem, "invalid dynamic configuration; keeping the previous one");
                            }
                            said = problems;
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
fn say_what_has_no_effect(file: &Path, named: &[Notice], notices: &[Notice]) {
    let is_named = |notice: &Notice| named.iter().any(|old| (&old.path, &old.text) == (&notice.path, &notice.text));
    for notice in notices.iter().filter(|notice| !is_named(notice)) {
        warn!(file = %file.display(), %notice, "dynamic configuration");
    }
}

fn say_what_changed(Change { key, namespace, before, after }: &Change) {
    let [before, after] = [before, after].map(|value| value.as_deref().unwrap_or("unset"));
    match namespace {
        Some(namespace) => info!(key, namespace, before, after, "a dynamic setting has changed"),
        None => info!(key, before, after, "a dynamic setting has changed"),
    }
}

/// The run limits in the file: the defaults, and the overrides per namespace.
fn run_limits(dynamic: &Dynamic) -> limits::Limits {
    let of = |namespace: &str| {
        let usual = RunLimits::default();
        let said = |setting| dynamic.get(setting, namespace);
        let long = |setting, usual| said(setting).map_or(usual, |value| i64::try_from(value).unwrap_or(i64::MAX));
        let history = |usual: HistoryLimit, most, warning, suggestion| HistoryLimit {
            most: long(most, usual.most),
            warning: long(warning, usual.warning),
            suggestion: long(suggestion, usual.suggestion),
        };
        let count = |setting, usual| said(setting).map_or(usual, |most| usize::try_from(most).unwrap_or(usize::MAX));
        let retries = |retried| match dynamic.retries(retried, namespace) {
            None => RetryDefaults::default(),
            Some(config::RetryDefaults { initial, maximum_factor, coefficient, attempts }) => {
                RetryDefaults { initial: Duration::from_secs_f64(initial), maximum_factor, coefficient, attempts }
            }
        };
        RunLimits {
            signals: count(Setting::Signals, usual.signals),
            updates: count(Setting::Updates, usual.updates),
            open_updates: count(Setting::OpenUpdates, usual.open_updates),
            task_timeout: said(Setting::TaskTimeout)
                .filter(|it| *it > 0)
                .map_or(usual.task_timeout, Duration::from_millis),
            activity_retries: retries(Retried::Activity),
            workflow_retries: retries(Retried::Workflow),
            history_size: history(
                usual.history_size,
                Setting::HistorySize,
                Setting::HistorySizeWarning,
                Setting::HistorySizeSuggestion,
            ),
            history_count: history(
                usual.history_count,
                Setting::HistoryCount,
                Setting::HistoryCountWarning,
                Setting::HistoryCountSuggestion,
            ),
            pending_activities: count(Setting::PendingActivities, usual.pending_activities),
            pending_children: count(Setting::PendingChildren, usual.pending_children),
            pending_operations: count(Setting::PendingOperations, usual.pending_operations),
            callbacks: count(Setting::Callbacks, usual.callbacks),
            pending_signals: count(Setting::PendingSignals, usual.pending_signals),
            pending_cancels: count(Setting::PendingCancels, usual.pending_cancels),
            blob: count(Setting::BlobSize, usual.blob),
            memo: count(Setting::MemoSize, usual.memo),
            eager_activities: said(Setting::EagerActivities).map_or(usual.eager_activities, |value| value != 0),
            other_namespaces: said(Setting::OtherNamespaces).map_or(usual.other_namespaces, |value| value != 0),
        }
    };
    let named = dynamic.namespaces().into_iter().map(|namespace| (namespace.to_owned(), of(namespace)));
    limits::Limits { usual: of(""), by_namespace: named.collect() }
}

fn lock(now: &Mutex<Dynamic>) -> MutexGuard<'_, Dynamic> {
    // A panic cannot leave the value partially updated.
    now.lock().unwrap_or_else(PoisonError::into_inner)
}

fn tell(history: &History, dynamic: &Dynamic) {
    history.limit_runs(run_limits(dynamic));
    let bytes = dynamic.get(Setting::HistoryCacheBytes, "");
    history.limit_cache(bytes.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)));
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
        let (usual, mut all) = (RunLimits::default(), RunLimits::default());
        all.history_count.most = 100;
        all.pending_activities = 3;
        let history_count = HistoryLimit { most: 7, ..usual.history_count };
        let history_size = HistoryLimit { suggestion: 5000, ..usual.history_size };
        let small = RunLimits { history_count, history_size, pending_activities: 3, blob: 9, memo: 8, ..usual };
        assert_eq!([limits.of("small"), limits.of("slow"), limits.of("other")], [&small, &all, &all]);
        assert_eq!(run_limits(&Dynamic::default()), limits::Limits::default());
    }
}
