//! The metrics of a witness.

use prometheus::TextEncoder;

use crate::metrics::Metrics;

/// Renders the metrics that apply to a witness. The others are left out: a gauge such as `quorum_lease_seconds` would be
/// zero forever, which looks like a fault.
#[must_use]
pub fn render(metrics: &Metrics) -> String {
    let mut families = metrics.registry().gather();
    families.retain(|family| PREFIXES.iter().any(|prefix| family.name().starts_with(prefix)));
    TextEncoder::new().encode_to_string(&families).expect("writing to memory cannot fail")
}

const PREFIXES: [&str; 6] =
    ["build_information", "certificate", "process_", "quorum_leader", "quorum_spare_members", "tls_"];
