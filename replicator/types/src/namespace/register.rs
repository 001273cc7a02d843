//! Registering a namespace.

use proto::temporal::{api::workflowservice::v1::RegisterNamespaceRequest, server::api::enums::v1::NamespaceOperation};

use super::{
    Change, ClosedRuns, Federation, Holds, Namespace, Restorable,
    federation::distinct,
    refusal::{Refusal, invalid},
};
use crate::{
    ids::NamespaceId,
    placement::Placement,
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Feature},
};

/// Registers a namespace under `id`. `taken` is whether its name is already in use.
///
/// # Errors
///
/// The refusals of the API. Those that do not depend on existing namespaces come first.
pub fn register(
    request: &RegisterNamespaceRequest,
    taken: bool,
    id: NamespaceId,
    federation: &Federation,
) -> Result<Change, Refusal> {
    check_name(&request.namespace)?;
    if request.is_global_namespace {
        if !federation.global_namespaces {
            return invalid("Cannot register global namespace when not enabled");
        }
        if !federation.is_master {
            return invalid("Cluster is not master cluster, cannot do namespace registration or namespace update.");
        }
    }
    let retention = federation
        .check_retention(request.workflow_execution_retention_period.as_ref(), request.is_global_namespace)?;
    let (state, uri) = (request.history_archival_state(), &request.history_archival_uri);
    let history_archival = federation.history_archival.initial("history_archival", id, state, uri)?;
    let (state, uri) = (request.visibility_archival_state(), &request.visibility_archival_uri);
    let visibility_archival = federation.visibility_archival.initial("visibility_archival", id, state, uri)?;
    if taken || request.namespace == SYSTEM {
        return Err(Refusal::AlreadyExists(request.namespace.clone()));
    }

    let active = match request.active_cluster_name.as_str() {
        "" => federation.topology.current().clone(),
        name => ClusterName::from(name),
    };
    let mut namespace = Namespace::local(id, request.namespace.clone(), active.clone(), retention);
    namespace.is_global = request.is_global_namespace;
    if !request.clusters.is_empty() {
        namespace.clusters = distinct(request.clusters.iter().map(|cluster| cluster.cluster_name.as_str()));
    }
    federation.check_clusters(&namespace, None)?;
    ClosedRuns::check(&request.data)?;
    super::removal::check_protection(&request.data)?;
    super::soft_deletion::check_unchanged(None, &request.data)?;
    Holds(&request.data).check()?;
    if Holds(&request.data).in_force(Timestamp::ZERO).next().is_some() {
        federation.require_feature(namespace.members(), Feature::SoftDeletion)?;
    }
    namespace.description.clone_from(&request.description);
    namespace.owner_email.clone_from(&request.owner_email);
    namespace.data.clone_from(&request.data);
    namespace.data.remove(Namespace::SHARES_KEY);
    namespace.data.remove(Restorable::KEY);
    super::texts::check(None, &namespace)?;
    namespace.extra_config.history_archival = history_archival;
    namespace.extra_config.visibility_archival = visibility_archival;
    if namespace.is_global {
        let first = federation.topology.next_version(&active, FailoverVersion::EMPTY);
        namespace.placement = Placement::whole(active, first.expect("the active cluster was found to be known"));
    }
    let publish = namespace.is_replicated().then_some(NamespaceOperation::Create);
    Ok(Change { namespace, publish })
}

/// A name must not be empty, nor longer than the limit in bytes.
pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    match name.len() {
        0 => invalid("Namespace is not set on request."),
        length if length > NAME_LIMIT => invalid("Namespace length exceeds limit."),
        _ => Ok(()),
    }
}

/// `limit.maxIDLength`.
const NAME_LIMIT: usize = 1000;

/// The name under which a Temporal cluster keeps its own workflows.
pub(super) const SYSTEM: &str = "temporal-system";

#[cfg(test)]
mod tests {
    use alloc::{format, string::String};

    use super::*;
    use crate::namespace::tests::{abc, cluster_list, days};

    #[test]
    fn a_new_namespace_has_the_first_version_of_its_active_cluster() {
        check("local", |_| {}, Ok("local, active a of a, version 0"));
        check("global", global, Ok("global, active a of a, version 1"));
        let both = |request: &mut RegisterNamespaceRequest| {
            global(request);
            request.clusters = cluster_list(&["a", "b"]);
        };
        check("of two", both, Ok("global, active a of a b, version 1, told"));
        let elsewhere = |request: &mut RegisterNamespaceRequest| {
            both(request);
            request.active_cluster_name = "b".into();
        };
        check("active elsewhere", elsewhere, Ok("global, active b of a b, version 2, told"));
        let only_there = |request: &mut RegisterNamespaceRequest| {
            global(request);
            request.active_cluster_name = "b".into();
        };
        check("only elsewhere", only_there, Ok("global, active b of b, version 2"));
        let twice = |request: &mut RegisterNamespaceRequest| {
            global(request);
            request.clusters = cluster_list(&["a", "a"]);
        };
        check("named twice", twice, Ok("global, active a of a, version 1"));
    }

    #[test]
    fn what_cannot_be_registered() {
        type Edit = fn(&mut RegisterNamespaceRequest);
        let cases: [(&str, Edit, &str); 12] = [
            ("no name", |r| r.namespace.clear(), "Namespace is not set on request."),
            ("a long name", |r| r.namespace = "n".repeat(1001), "Namespace length exceeds limit."),
            ("Temporal's own", |r| r.namespace = SYSTEM.into(), "Namespace \"temporal-system\" already exists"),
            ("no retention", |r| r.workflow_execution_retention_period = None, RETENTION),
            ("too short locally", |r| r.workflow_execution_retention_period = seconds(3599), RETENTION),
            (
                "too short globally",
                |r| {
                    global(r);
                    r.workflow_execution_retention_period = seconds(24 * 3600 - 1);
                },
                RETENTION,
            ),
            ("negative", |r| r.workflow_execution_retention_period = seconds(-1), RETENTION),
            ("local, elsewhere", |r| r.active_cluster_name = "b".into(), "Invalid local namespace active cluster"),
            ("local, of two", |r| r.clusters = cluster_list(&["a", "b"]), "Invalid local namespace clusters"),
            (
                "an unknown cluster",
                |r| {
                    global(r);
                    r.clusters = cluster_list(&["a", "z"]);
                },
                "Invalid cluster name: z",
            ),
            (
                "a disconnected cluster",
                |r| {
                    global(r);
                    r.clusters = cluster_list(&["a", "c"]);
                },
                "Invalid cluster name: c",
            ),
            (
                "active outside the list",
                |r| {
                    global(r);
                    r.clusters = cluster_list(&["b"]);
                },
                "Active cluster is not contained in all clusters.",
            ),
        ];
        for (title, edit, refusal) in cases {
            check(title, edit, Err(refusal));
        }
        let archive = |r: &mut RegisterNamespaceRequest| r.history_archival_state = 2;
        check(
            "an archive",
            archive,
            Err("history_archival_state: the configuration of this cluster enables no such archive"),
        );
    }

    #[test]
    fn a_name_is_taken_once() {
        let refusal = register(&request(), true, id(), &abc()).unwrap_err();
        assert_eq!(refusal, Refusal::AlreadyExists("billing".into()));
    }

    #[test]
    fn global_namespaces_are_registered_by_the_master_where_there_are_any() {
        let mut request = request();
        let mut federation = abc();
        federation.is_master = false;
        assert!(register(&request, false, id(), &federation).is_ok(), "local ones anywhere");
        global(&mut request);
        let refusal = register(&request, false, id(), &federation).unwrap_err();
        assert_eq!(
            refusal,
            Refusal::InvalidArgument(
                "Cluster is not master cluster, cannot do namespace registration or namespace update.".into()
            )
        );
        federation.global_namespaces = false;
        let refusal = register(&request, false, id(), &federation).unwrap_err();
        assert_eq!(refusal, Refusal::InvalidArgument("Cannot register global namespace when not enabled".into()));
    }

    #[test]
    fn a_very_long_retention_is_capped() {
        let mut request = request();
        request.workflow_execution_retention_period = seconds(i64::MAX);
        let namespace = register(&request, false, id(), &abc()).unwrap().namespace;
        assert_eq!(namespace.retention, days(36500));
    }

    const RETENTION: &str = "A valid retention period is not set on request.";

    #[track_caller]
    fn check(title: &str, edit: impl Fn(&mut RegisterNamespaceRequest), expected: Result<&str, &str>) {
        let mut request = request();
        edit(&mut request);
        let found = register(&request, false, id(), &abc())
            .map(|change| crate::namespace::tests::summary(&change))
            .map_err(|refusal| format!("{refusal}"));
        assert_eq!(found.as_deref().map_err(String::as_str), expected, "{title}");
    }

    fn global(request: &mut RegisterNamespaceRequest) {
        request.is_global_namespace = true;
    }

    fn seconds(seconds: i64) -> Option<prost_types::Duration> {
        Some(prost_types::Duration { seconds, nanos: 0 })
    }

    fn request() -> RegisterNamespaceRequest {
        RegisterNamespaceRequest {
            namespace: "billing".into(),
            workflow_execution_retention_period: seconds(24 * 3600),
            ..Default::default()
        }
    }

    fn id() -> NamespaceId {
        crate::namespace::tests::id(1)
    }
}
