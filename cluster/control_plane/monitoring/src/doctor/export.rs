//! The findings as metrics. One process of a cluster exports them.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use observability::metrics::Metrics;
use proto::meridian::doctor::v1::{Availability, Finding, Severity};
use tokio::time::{Instant, timeout};

use crate::doctor::{DEFAULT_DRILL_AGE, Doctor};

/// The findings that need calls to the peers, and when they are renewed. Clones share them.
#[derive(Clone)]
pub struct SlowFindings(Arc<Mutex<(Vec<Finding>, Instant)>>);

impl Default for SlowFindings {
    fn default() -> Self {
        Self(Arc::new(Mutex::new((Vec::new(), Instant::now() + FIRST_DELAY))))
    }
}

impl Doctor {
    /// Sets the gauges for a scrape.
    pub async fn measure(&self, metrics: &Metrics) {
        let (findings, namespaces) = (&metrics.families().health_findings, &metrics.families().health_namespaces);
        let backup_time = &metrics.families().last_backup_timestamp_seconds;
        if self.hosts.as_ref().is_some_and(|hosts| !hosts.is_my_singleton("findings")) {
            findings.reset();
            backup_time.reset();
            return namespaces.reset();
        }
        // While the store does not tell, the gauge keeps its value.
        match self.last_backup().await.map(|backup| backup.time) {
            Some(Some(time)) => backup_time.with_label_values::<&str>(&[]).set(time.seconds),
            Some(None) => backup_time.reset(),
            None => {}
        }
        let seen = match timeout(SCRAPE_TIMEOUT, self.observe_locally()).await {
            Ok(seen) => seen,
            Err(_) => self.monitor.observe().await,
        };
        let diagnosis = health::diagnose(&seen);
        findings.reset();
        for finding in diagnosis.findings.iter().chain(&self.slow_findings()) {
            let level = if finding.severity() == Severity::Critical { "critical" } else { "warning" };
            findings.with_label_values(&[&finding.check, level, &finding.cluster]).inc();
        }
        for (availability, state) in [
            (Availability::Served, "served"),
            (Availability::NotServed, "not_served"),
            (Availability::Unspecified, "unknown"),
        ] {
            let count = diagnosis.namespaces.iter().filter(|it| it.availability() == availability).count();
            namespaces.with_label_values(&[state]).set(count.try_into().unwrap_or(i64::MAX));
        }
    }

    /// The last ones. Renews them in the background if that is due.
    fn slow_findings(&self) -> Vec<Finding> {
        let (findings, due) = &mut *self.slow_findings.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *due <= Instant::now() {
            *due = Instant::now() + RENEWAL_INTERVAL;
            let doctor = self.clone();
            (self.ports.spawn)(Box::pin(async move {
                let mut seen = doctor.observe_locally().await;
                let brief = health::diagnose(&seen).findings;
                if doctor.observe_all(&mut seen, DEFAULT_DRILL_AGE).await.is_ok() {
                    let is_new = |it: &Finding| {
                        brief.iter().all(|known| (&known.check, &known.cluster) != (&it.check, &it.cluster))
                    };
                    let more = health::diagnose(&seen).findings.into_iter().filter(is_new).collect();
                    doctor.slow_findings.0.lock().unwrap_or_else(PoisonError::into_inner).0 = more;
                }
            }));
        }
        findings.clone()
    }
}

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);

/// Workers have reconnected by then.
const FIRST_DELAY: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(300);
