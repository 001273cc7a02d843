//! Converts a namespace to and from messages for peers, callers and stores.

use alloc::{boxed::Box, string::ToString, vec::Vec};

use proto::{
    meridian::replication::v1::SettingStamps,
    temporal::{
        api::{
            enums::v1 as enums,
            namespace::v1::{BadBinaries, NamespaceConfig, NamespaceInfo},
            replication::v1::{ClusterReplicationConfig, FailoverStatus, NamespaceReplicationConfig},
        },
        server::api::{
            adminservice::v1::GetNamespaceResponse,
            enums::v1::{NamespaceOperation, ReplicationTaskType},
            replication::v1::{NamespaceTaskAttributes, ReplicationTask, replication_task::Attributes},
        },
    },
};

use super::{Archival, Deletion, ExtraConfig, Namespace};
use crate::{
    time::{Timestamp, proto_duration},
    version::FailoverVersion,
};

/// Builds the replication task for peers.
#[must_use]
pub fn task(namespace: &Namespace, operation: NamespaceOperation) -> ReplicationTask {
    ReplicationTask {
        task_type: ReplicationTaskType::NamespaceTask.into(),
        attributes: Some(Attributes::NamespaceTaskAttributes(Box::new(NamespaceTaskAttributes {
            namespace_operation: operation.into(),
            info: Some(NamespaceInfo { id: Default::default(), ..info(namespace) }),
            ..attributes(describe(namespace))
        }))),
        ..Default::default()
    }
}

/// Builds the attributes of that task from a response to `AdminService.GetNamespace`.
///
/// A handover concerns only the cluster that began it, so it is omitted.
#[must_use]
pub fn task_from_response(response: GetNamespaceResponse) -> NamespaceTaskAttributes {
    NamespaceTaskAttributes { namespace_operation: NamespaceOperation::Update.into(), ..attributes(response) }
}

fn attributes(response: GetNamespaceResponse) -> NamespaceTaskAttributes {
    let mut replication_config = response.replication_config;
    if let Some(config) = &mut replication_config
        && config.state() != enums::ReplicationState::Normal
    {
        config.state = enums::ReplicationState::Unspecified.into();
    }
    NamespaceTaskAttributes {
        namespace_operation: NamespaceOperation::Unspecified.into(),
        id: response.info.as_ref().map(|info| info.id.clone()).unwrap_or_default(),
        info: response.info,
        config: response.config,
        replication_config,
        config_version: response.config_version,
        failover_version: response.failover_version,
        failover_history: response.failover_history,
        meridian: response.meridian,
    }
}

/// Builds the response to `AdminService.GetNamespace`.
#[must_use]
pub fn describe(namespace: &Namespace) -> GetNamespaceResponse {
    GetNamespaceResponse {
        info: Some(info(namespace)),
        config: Some(config(namespace)),
        replication_config: Some(replication_config(namespace)),
        config_version: namespace.config_version,
        failover_version: namespace.home().version.0,
        failover_history: failover_history(&namespace.failover_history),
        is_global_namespace: namespace.is_global,
        meridian: Some(SettingStamps {
            min_next_version: namespace.min_next_version.0,
            version_map: namespace.placement.to_wire(),
            split_version: namespace.split_version.0,
            initial_members: namespace.initial_members.to_wire(),
            deletion: namespace.deletion.as_ref().map(Deletion::to_wire),
            ..namespace.stamps.to_wire()
        }),
    }
}

/// The namespace's name and state for callers, without the server's capabilities.
#[must_use]
pub fn info(namespace: &Namespace) -> NamespaceInfo {
    NamespaceInfo {
        name: namespace.name.clone(),
        state: namespace.state as i32,
        description: namespace.description.clone(),
        owner_email: namespace.owner_email.clone(),
        data: namespace.data.clone(),
        id: namespace.id.to_string(),
        ..Default::default()
    }
}

/// The namespace's settings for callers.
#[must_use]
pub fn config(namespace: &Namespace) -> NamespaceConfig {
    NamespaceConfig {
        workflow_execution_retention_ttl: Some(proto_duration(namespace.retention)),
        ..extra_config_to_wire(&namespace.extra_config)
    }
}

/// The namespace's clusters for callers.
#[must_use]
pub fn replication_config(namespace: &Namespace) -> NamespaceReplicationConfig {
    NamespaceReplicationConfig {
        active_cluster_name: namespace.home().cluster.to_string(),
        clusters: namespace
            .clusters
            .iter()
            .map(|name| ClusterReplicationConfig { cluster_name: name.to_string(), ..Default::default() })
            .collect(),
        state: namespace.replication_state.to_wire(),
    }
}

/// The namespace's failover history for callers.
#[must_use]
pub fn failover_history(history: &[(Timestamp, FailoverVersion)]) -> Vec<FailoverStatus> {
    let status = |(time, version): &(Timestamp, FailoverVersion)| FailoverStatus {
        failover_time: Some((*time).into()),
        failover_version: version.0,
    };
    history.iter().map(status).collect()
}

/// Parses the failover history of a message.
pub(super) fn parse_failover_history(history: &[FailoverStatus]) -> Vec<(Timestamp, FailoverVersion)> {
    let time = |status: &FailoverStatus| status.failover_time.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
    history.iter().map(|status| (time(status), FailoverVersion(status.failover_version))).collect()
}

/// The additional settings as a message, without the retention.
pub(super) fn extra_config_to_wire(extra_config: &ExtraConfig) -> NamespaceConfig {
    NamespaceConfig {
        workflow_execution_retention_ttl: None,
        bad_binaries: Some(BadBinaries { binaries: extra_config.bad_binaries.clone() }),
        history_archival_state: extra_config.history_archival.state.into(),
        history_archival_uri: extra_config.history_archival.uri.clone(),
        visibility_archival_state: extra_config.visibility_archival.state.into(),
        visibility_archival_uri: extra_config.visibility_archival.uri.clone(),
        custom_search_attribute_aliases: extra_config.search_attribute_aliases.clone(),
    }
}

/// Parses the additional settings of a message.
pub(super) fn parse_extra_config(config: &NamespaceConfig) -> ExtraConfig {
    let archival = |state: enums::ArchivalState, uri: &str| Archival { state, uri: uri.into() };
    ExtraConfig {
        history_archival: archival(config.history_archival_state(), &config.history_archival_uri),
        visibility_archival: archival(config.visibility_archival_state(), &config.visibility_archival_uri),
        bad_binaries: config.bad_binaries.clone().unwrap_or_default().binaries,
        search_attribute_aliases: config.custom_search_attribute_aliases.clone(),
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use prost::Message;
    use proto::temporal::server::api::adminservice::v1::GetNamespaceReplicationMessagesResponse;

    use super::*;
    use crate::{
        namespace::{
            Pause, ReplicationState,
            merge::{ExistingNamespaces, merge},
        },
        placement::IdSet,
    };

    fn paused() -> ReplicationState {
        ReplicationState::Handover(Pause { to: None, until: Timestamp(9), ids: IdSet::ALL })
    }

    /// A Meridian cluster forwards what a Temporal cluster sent, and adds only its extension.
    #[test]
    fn captured_messages_are_forwarded_unchanged() {
        for (title, bytes) in [
            ("create", &include_bytes!("../../../../tests/golden/ns-create.bin")[..]),
            ("failover", include_bytes!("../../../../tests/golden/ns-failover.bin")),
            ("update", include_bytes!("../../../../tests/golden/ns-update-and-user-data.bin")),
            ("handover", include_bytes!("../../../../tests/golden/ns-cluster-list-and-handover.bin")),
        ] {
            let response = GetNamespaceReplicationMessagesResponse::decode(bytes).unwrap();
            let mut seen = 0;
            for received in response.messages.unwrap().replication_tasks {
                let Some(Attributes::NamespaceTaskAttributes(attributes)) = &received.attributes else { continue };
                let mut namespace = merge(ExistingNamespaces::default(), attributes, &"x".into()).unwrap().unwrap();
                if attributes.replication_config.as_ref().unwrap().state == 0 {
                    namespace.replication_state = paused();
                }
                let mut sent = task(&namespace, attributes.namespace_operation());
                if let Some(Attributes::NamespaceTaskAttributes(sent)) = &mut sent.attributes {
                    assert_eq!(sent.meridian.take().map(|stamps| stamps.base), Some(attributes.config_version));
                }
                assert_eq!(sent, received, "{title}");
                seen += 1;
            }
            assert!(seen > 0, "{title}");
        }
    }

    #[test]
    fn a_captured_response_is_reproduced() {
        let bytes = &include_bytes!("../../../../tests/golden/ns-get-namespace-handover.bin")[..];
        let received = GetNamespaceResponse::decode(bytes).unwrap();
        let attributes = task_from_response(received.clone());
        let mut namespace = merge(ExistingNamespaces::default(), &attributes, &"x".into()).unwrap().unwrap();
        assert_eq!(namespace.replication_state, ReplicationState::Normal, "a handover stays where it was set");
        namespace.replication_state = paused();
        assert_eq!(GetNamespaceResponse { meridian: None, ..describe(&namespace) }, received);
        assert_ne!(String::new(), attributes.id);
    }
}
