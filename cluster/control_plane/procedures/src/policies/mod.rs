//! Declared failover policies, as requests to a cluster. `meridian apply` sends them, and so does a server whose configuration
//! declares a deployment.

use std::collections::BTreeMap;

use config::{Durability, Mode};
use proto::{
    meridian::quorum::{v1 as wire, v1::SetPolicyRequest},
    temporal::api::{namespace::v1::UpdateNamespaceInfo, workflowservice::v1::UpdateNamespaceRequest},
};
use replicator_types::{namespace::Namespace, placement::NamedPlacement, time::proto_duration};

/// Whether the quorum's policy of a namespace is the declared one.
pub fn is_applied(declared: &config::Policy, current: Option<&wire::Policy>) -> bool {
    let Some(current) = current else { return declared.mode == Mode::Manual };
    let desired = to_proto(declared);
    let order = if desired.order.is_empty() { current.order.clone() } else { desired.order.clone() };
    let [replica_timeout, max_lag] =
        [desired.replica_timeout, desired.max_lag].map(|time| time.filter(|it| *it != Default::default()));
    *current == wire::Policy { order, replica_timeout, max_lag, ..desired }
}

/// The request that sets a declared policy. An omitted order keeps its current value.
pub fn request(declared: &config::Policy) -> SetPolicyRequest {
    let keep = Vec::from_iter(declared.order.is_empty().then(|| "order".to_owned()));
    SetPolicyRequest {
        namespace: declared.namespace.clone(),
        policy: Some(to_proto(declared)),
        reason: String::new(),
        keep,
    }
}

/// The part of a declared policy that the quorum keeps.
pub fn to_proto(policy: &config::Policy) -> wire::Policy {
    wire::Policy {
        mode: match policy.mode {
            Mode::Manual => wire::Mode::Unspecified,
            Mode::Recommend => wire::Mode::Recommend,
            Mode::Automatic => wire::Mode::Automatic,
        }
        .into(),
        order: policy.order.clone(),
        is_fast: policy.is_fast,
        minimum_stay: Some(proto_duration(policy.minimum_stay)),
        returns: policy.returns,
        is_local_by_choice: policy.mode == Mode::Automatic && policy.durability == Durability::Local,
        allows_data_loss: policy.allows_data_loss,
        replica_timeout: Some(proto_duration(policy.replica_timeout)),
        max_lag: Some(proto_duration(policy.max_lag)),
        durability: match policy.durability {
            Durability::Local => wire::Durability::Unspecified,
            Durability::Remote => wire::Durability::Remote,
            Durability::RemoteOrWait => wire::Durability::RemoteOrWait,
        }
        .into(),
    }
}

/// The update that sets one entry of a namespace's data.
pub fn data_update(namespace: &str, key: &str, value: String) -> UpdateNamespaceRequest {
    data_updates(namespace, [(key.into(), value)].into())
}

/// The update that sets these entries of a namespace's data.
pub fn data_updates(namespace: &str, data: BTreeMap<String, String>) -> UpdateNamespaceRequest {
    let update_info = Some(UpdateNamespaceInfo { data, ..Default::default() });
    UpdateNamespaceRequest { namespace: namespace.into(), update_info, ..Default::default() }
}

/// The update that sets whether a failover retries the activity attempts of a lost cluster.
pub fn retry_activities(namespace: &str, retries: bool) -> UpdateNamespaceRequest {
    crate::policies::data_update(namespace, Namespace::RETRY_ACTIVITIES_KEY, retries.to_string())
}

/// The update that gives a namespace with this data the declared settings of its shares; `None` if it has them.
pub fn share_settings(declared: &config::Policy, data: &BTreeMap<String, String>) -> Option<UpdateNamespaceRequest> {
    let key = |name: &str| format!("{}{name}", NamedPlacement::KEY_PREFIX);
    let mut changes = BTreeMap::from_iter(NamedPlacement::all(data).map(|(name, _)| (key(name), String::new())));
    for config::Placement { name, prefix, percent, order } in declared.placements.iter().cloned() {
        changes.insert(key(&name), NamedPlacement { prefix, percent, order }.to_value());
    }
    changes.retain(|key, value| data.get(key) != Some(value));
    if Namespace::borrows_workers(data) != declared.borrows_workers {
        changes.insert(Namespace::BORROW_WORKERS_KEY.into(), declared.borrows_workers.to_string());
    }
    (!changes.is_empty()).then(|| data_updates(&declared.namespace, changes))
}

/// A policy with this mode and durability, and nothing else. Unless somebody chooses another durability, automatic failovers get a
/// synchronous replica.
pub fn with_durability(mode: wire::Mode, chosen: Option<wire::Durability>) -> wire::Policy {
    let is_automatic = mode == wire::Mode::Automatic;
    let local = wire::Durability::Unspecified;
    wire::Policy {
        mode: mode.into(),
        durability: chosen.unwrap_or(if is_automatic { wire::Durability::Remote } else { local }).into(),
        is_local_by_choice: is_automatic && chosen == Some(local),
        ..wire::Policy::default()
    }
}

/// The name of a durability, as accepted by `--durability`.
pub fn durability_name(durability: wire::Durability) -> &'static str {
    match durability {
        wire::Durability::Unspecified => "local",
        wire::Durability::Remote => "remote",
        wire::Durability::RemoteOrWait => "remote-or-wait",
    }
}

/// The name of a mode, as accepted by `--mode`.
pub fn name(mode: wire::Mode) -> &'static str {
    match mode {
        wire::Mode::Unspecified => "manual",
        wire::Mode::Recommend => "recommend",
        wire::Mode::Automatic => "automatic",
    }
}
