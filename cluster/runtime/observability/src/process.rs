//! The CPU time, memory, threads and file descriptors of this process, under the names of Prometheus's client libraries.

use crate::metrics::Metrics;

/// Adds the metrics of this process. They are read from `/proc` at each scrape, so only Linux has them.
///
/// # Panics
///
/// If they were added before.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "there is nothing to add"))]
pub fn register(metrics: &Metrics) {
    #[cfg(target_os = "linux")]
    {
        let collector = prometheus::process_collector::ProcessCollector::for_self();
        metrics.registry().register(Box::new(collector)).expect("they are added once");
    }
}
