//! The part of a host that depends on the other hosts of its cluster. It tracks the membership, offers tasks to the
//! hosts that own their queues, and serves calls from other hosts.
//!
//! The services for operators also reach every shard through this package, whichever host owns it.

mod all_shards;
mod claims;
pub mod external_requests;
mod follow;
pub mod forwarding;
pub mod handover_inboxes;
mod host_service;
pub mod joining;
pub mod members;
mod metadata_changes;
mod offers;
pub mod operator_calls;
mod peer_streams;
mod poller_demand;
mod report_wire;
mod run_calls;
mod shard_service;
pub mod workflow_routes;

pub use self::{
    all_shards::{AllShards, broadcast_progress, is_driven_elsewhere},
    claims::Claims,
    follow::{Follower, NAMESPACE_REPLICATION_SINGLETON},
    host_service::HostHandler,
    metadata_changes::change_notifier,
    offers::Offers,
    peer_streams::StreamProxy,
    poller_demand::DemandAnnouncer,
    run_calls::RoutingEndpoint,
    shard_service::LocalShards,
};

/// Which service the cluster lacks, as a clause.
pub fn missing_service(hosts: &host_calls::Hosts) -> Option<String> {
    use host_calls::Service::{Frontend, History, Matching};

    let (view, services) = (hosts.view(), [(Frontend, "frontend"), (History, "history"), (Matching, "matching")]);
    let (_, name) = services.iter().find(|(service, _)| view.members(*service).next().is_none())?;
    Some(format!("none of its processes runs the {name} service"))
}
