//! What the report reads from, and the bounds of a page.

use std::{sync::Arc, time::Duration};

use environment::Clock;
use history::History;
use host_calls::Hosts;
use metadata::Metadata;
use multi_host::AllShards;
use store::Store;

/// Implements the services of the report. Clones share all state.
#[derive(Clone)]
pub struct ConflictReport {
    /// The shards of this host.
    pub history: History,
    /// The shards that a call covers: those of all hosts, or only this host's if another host has forwarded the call.
    pub shards: AllShards,
    /// The other hosts, even if `shards` has only those of this host; `None` in a cluster of one host.
    pub hosts: Option<Hosts>,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// The wall clock.
    pub now: Clock,
}

/// A page of the report ends with the run with which it reaches this size,
pub(crate) const PAGE_BYTES: usize = 1 << 20;
/// or after which it has taken this long.
pub(crate) const PAGE_TIME: Duration = Duration::from_secs(3);
/// The time for all lookups of one run. Together with `PAGE_TIME` it is below the CLI's timeout.
pub(crate) const LOOKUP_TIME: Duration = Duration::from_secs(3);
