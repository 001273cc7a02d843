//! A namespace's record changes as an operator or a peer requests, and in no other way.

use std::collections::BTreeSet;

use proto::temporal::{
    api::{
        enums::v1::{ArchivalState, ReplicationState},
        workflowservice::v1::{RegisterNamespaceRequest, UpdateNamespaceRequest},
    },
    server::api::replication::v1::NamespaceTaskAttributes,
};
use replicator::{
    ids::NamespaceId,
    namespace::{
        Archival, Change, Namespace, NamespaceState, Refusal,
        archival::ArchivalSupport,
        collision::{self, NameClaim},
        merge::{ExistingNamespaces, merge},
        replication::describe,
        settings::values,
        stamps::Field,
    },
    placement::Placement,
    time::duration,
    version::ClusterName,
};
use simulations::checkers::{
    namespaces_converge::replicated_part,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule, fields::Fields, prompt_replication::is_caught_up};

/// A request to change a namespace, and its result.
pub(crate) struct NamespaceRequest<'a> {
    pub(crate) old: Option<&'a Namespace>,
    pub(crate) kind: RequestKind<'a>,
    pub(crate) result: &'a Result<Option<Change>, Refusal>,
}

pub(crate) enum RequestKind<'a> {
    Register(&'a RegisterNamespaceRequest),
    Update(&'a UpdateNamespaceRequest),
    Merge(&'a NamespaceTaskAttributes),
    /// Any other step: its verb and its arguments.
    Other(&'a str, &'a str),
}

pub(super) struct NamespaceChanges;

impl Rule for NamespaceChanges {
    fn invariant(&self) -> &'static str {
        "a namespace changes as it should"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::NamespaceRequested(NamespaceRequest { old, kind, result }) = observed else {
            return if matches!(observed, ClusterEvent::Idle) && is_caught_up(context, 1) {
                check_converged(context)
            } else {
                Ok(())
            };
        };
        let change = result.as_ref().ok().and_then(Option::as_ref);
        if let Some((old, new)) = old.zip(change.map(|change| &change.namespace)) {
            require(
                old.id == new.id
                    && old.home().version <= new.home().version
                    && old.config_version <= new.config_version,
                "its versions never decrease",
            )?;
            require(
                old.home().cluster == new.home().cluster || old.home().version < new.home().version,
                "it fails over under a new version",
            )?;
            require(new.failover_history.len() <= 10, "it keeps at most ten failovers")?;
            require(old.state != NamespaceState::Deleted || new.state == old.state, "it stays deleted")?;
        }
        change.map_or(Ok(()), |change| check_names(context, &change.namespace))?;
        match (kind, old) {
            (RequestKind::Register(request), _) => check_register(context, request, change),
            (RequestKind::Update(request), Some(old)) => check_update(context, old, request, change),
            (RequestKind::Merge(theirs), Some(old)) if result.is_ok() => check_merge(old, theirs, change),
            (RequestKind::Merge(theirs), Some(old)) if !context.past.had(&[Disturbance::InjectedRecord]) => {
                let info = theirs.info.clone().unwrap_or_default();
                let is_removed = old.is_removed() || info.state().as_str_name().ends_with("DELETED");
                require(info.name != old.name && !is_removed, "a peer's record of the same namespace is accepted")
            }
            (RequestKind::Merge(_), None) => {
                require(change.is_none_or(|it| it.publish.is_none()), "a newly received namespace is not forwarded")
            }
            (RequestKind::Other(verb, rest), Some(old)) => check_other(context, old, verb, rest, change),
            _ => Ok(()),
        }
    }
}

/// All members have the same record, unless a step has injected one.
fn check_converged(context: Context<'_>) -> Verdict {
    let is_public = |it: &&Namespace| {
        it.is_replicated()
            && (it.state != NamespaceState::Deleted || it.is_removed())
            && !context.past.had(&[Disturbance::InjectedRecord, Disturbance::Restore])
    };
    for ours in context
        .here()
        .records
        .values()
        .filter(is_public)
        .filter(|it| it.is_on(context.here().federation.topology.current()))
    {
        let others = context.testbed.clusters.iter().filter(|other| ours.is_on(other.federation.topology.current()));
        for theirs in others.filter_map(|other| other.records.get(&ours.id)).filter(is_public) {
            // Each cluster gives a removed namespace a name that is free there.
            let name = if ours.is_removed() && theirs.is_removed() { &ours.name } else { &theirs.name }.clone();
            // Only the active cluster knows of a handover in progress.
            let theirs =
                Namespace { name, replication_state: ours.replication_state.clone(), ..replicated_part(theirs) };
            same("its record in another cluster", theirs, replicated_part(ours))?;
        }
    }
    Ok(())
}

/// Two namespaces of the same name collide if one is replicated to the other's cluster.
fn check_names(context: Context<'_>, new: &Namespace) -> Verdict {
    let me = context.here().federation.topology.current();
    for other in &context.testbed.clusters {
        let by = other.federation.topology.current();
        let Some(theirs) = other.records.values().find(|it| it.name == new.name && by != me) else { continue };
        let claim =
            NameClaim::from_response(&describe(theirs), by).ok_or("a cluster cannot read another one's record")?;
        let overlap = new.is_global && new.is_on(by) || theirs.is_global && theirs.is_on(me);
        let collides = collision::between(&new.name, &NameClaim::from_namespace(new, me), &claim).is_some();
        same("whether the names collide", collides, theirs.id != new.id && overlap)?;
    }
    Ok(())
}

/// The expected archival configuration after a request. `None` if the request is invalid.
fn expected_archival(
    support: &ArchivalSupport,
    id: NamespaceId,
    old: &Archival,
    state: ArchivalState,
    uri: &str,
) -> Option<Archival> {
    let state = if state == ArchivalState::Unspecified { old.state } else { state };
    let is_on = state == ArchivalState::Enabled;
    if support.schemes.is_empty() {
        return (!is_on || old.state == state).then(|| Archival { state, uri: old.uri.clone() });
    }
    let own_folder = format!("{}/{id}", support.default.uri.trim_end_matches('/'));
    let place = [old.uri.as_str(), uri, if is_on && !support.default.uri.is_empty() { &own_folder } else { "" }]
        .into_iter()
        .find(|it| !it.is_empty())
        .unwrap_or_default();
    let is_name = |name: &str| {
        name.chars().any(|sign| sign != '.')
            && name.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.=".contains(sign))
    };
    let mut paths = support.schemes.iter().filter_map(|scheme| place.strip_prefix(scheme.as_str()));
    let is_allowed = !is_on && place == old.uri
        || paths.any(|path| path.len() <= 400 && path.strip_suffix('/').unwrap_or(path).split('/').all(is_name));
    (is_allowed && (uri.is_empty() || uri == place)).then(|| Archival { state, uri: place.into() })
}

/// Whether the clusters and the retention of a record are valid.
fn is_valid(context: Context<'_>, new: &Namespace, has_retention: bool) -> bool {
    let federation = &context.here().federation;
    let least = if new.is_global { federation.retention.global } else { federation.retention.local };
    let is_placed = match new.is_global {
        true => {
            federation.global_namespaces
                && new.clusters.contains(&new.home().cluster)
                && new.clusters.iter().all(|it| federation.topology.is_connected(it))
        }
        false => new.home().cluster == *federation.topology.current() && new.clusters == [new.home().cluster.clone()],
    };
    let closed_runs = new.data.get("meridian.closed-runs").is_none_or(|it| it == "stay" || it == "reset");
    is_placed && closed_runs && (!has_retention || least <= new.retention)
}

fn check_register(context: Context<'_>, request: &RegisterNamespaceRequest, change: Option<&Change>) -> Verdict {
    let (here, federation) = (context.here(), &context.here().federation);
    let active = if request.active_cluster_name.is_empty() {
        federation.topology.current().clone()
    } else {
        request.active_cluster_name.as_str().into()
    };
    let mut expected = Namespace::local(
        change.map_or(crate::testbed::FIRST_NAMESPACE, |change| change.namespace.id),
        &*request.namespace,
        active,
        duration(request.workflow_execution_retention_period.as_ref()),
    );
    (expected.is_global, expected.data) = (request.is_global_namespace, request.data.clone());
    (expected.description, expected.owner_email) = (request.description.clone(), request.owner_email.clone());
    expected.clusters = distinct(&request.clusters).unwrap_or(expected.clusters);
    let begin = |support: &ArchivalSupport, state, uri| {
        let is_usual = state == ArchivalState::Unspecified && !support.schemes.is_empty();
        expected_archival(
            support,
            expected.id,
            &Archival::default(),
            if is_usual { support.default.state } else { state },
            uri,
        )
    };
    let archives = begin(&federation.history_archival, request.history_archival_state(), &request.history_archival_uri)
        .zip(begin(
            &federation.visibility_archival,
            request.visibility_archival_state(),
            &request.visibility_archival_uri,
        ));
    let is_free = (1..=1_000).contains(&expected.name.len())
        && expected.name != "temporal-system"
        && here.records.values().all(|it| it.name != expected.name);
    let archives = archives
        .filter(|_| is_free && is_valid(context, &expected, true) && (federation.is_master || !expected.is_global));
    same("whether it is registered", change.is_some(), archives.is_some())?;
    let Some((change, archives)) = change.zip(archives) else { return Ok(()) };
    (expected.extra_config.history_archival, expected.extra_config.visibility_archival) = archives;
    let new = &change.namespace;
    same(
        "its owner",
        federation.topology.owner(new.home().version).filter(|_| 0 < new.home().version.0),
        federation.topology.id_of(&new.home().cluster).filter(|_| new.is_global),
    )?;
    same("whether it is replicated to peers", change.publish.is_some(), new.is_global && 1 < new.clusters.len())?;
    let placement = Placement::whole(expected.home().cluster.clone(), new.home().version);
    same("its record", new, &Namespace { id: new.id, placement, config_version: 0, ..expected })
}

fn check_update(
    context: Context<'_>,
    old: &Namespace,
    request: &UpdateNamespaceRequest,
    change: Option<&Change>,
) -> Verdict {
    let federation = &context.here().federation;
    let (info, config, replication) = (
        request.update_info.clone().unwrap_or_default(),
        request.config.clone().unwrap_or_default(),
        request.replication_config.clone().unwrap_or_default(),
    );
    let mut expected = Namespace { is_global: old.is_global || request.promote_namespace, ..old.clone() };
    expected.data.extend(info.data.clone());
    expected.retention = config.workflow_execution_retention_ttl.map_or(old.retention, |time| duration(Some(&time)));
    let is_failover_request = !replication.active_cluster_name.is_empty();
    expected.clusters = distinct(&replication.clusters).unwrap_or(expected.clusters);
    if is_failover_request {
        expected.placement = Placement::whole(replication.active_cluster_name.as_str().into(), old.home().version);
    }
    let archives = expected_archival(
        &federation.history_archival,
        old.id,
        &old.extra_config.history_archival,
        config.history_archival_state(),
        &config.history_archival_uri,
    )
    .zip(expected_archival(
        &federation.visibility_archival,
        old.id,
        &old.extra_config.visibility_archival,
        config.visibility_archival_state(),
        &config.visibility_archival_uri,
    ));
    let is_acceptable = archives.is_some()
        && !old.is_removed()
        && is_valid(context, &expected, config.workflow_execution_retention_ttl.is_some());
    let Some(Change { namespace: new, publish }) = change else {
        // These changes have their own rules.
        let may_hold = old.is_replicated()
            && old.state == NamespaceState::Registered
            && !is_failover_request
            && replication.clusters.is_empty();
        let is_plain = info.state == 0
            && (replication.state == 0 || may_hold && replication.state() == ReplicationState::Handover)
            && request.delete_bad_binary.is_empty()
            && config.bad_binaries.is_none()
            && config.custom_search_attribute_aliases.is_empty();
        let is_mixed = is_failover_request
            && (request.update_info.is_some() || request.config.is_some() || !replication.clusters.is_empty());
        return require(
            !is_acceptable
                || !is_plain
                || is_mixed
                || replication.clusters.iter().any(|it| it.replication_ramp_duration.is_some()),
            "a valid change is applied",
        );
    };
    require(is_acceptable, "an invalid change is refused")?;
    let described = describe(new);
    Fields::of(&info).are_in(&Fields::of(&described.info.unwrap_or_default()), "", Default::default())?;
    let settings = |it: &Namespace| {
        (
            it.description.clone(),
            it.owner_email.clone(),
            it.state,
            it.data.clone(),
            it.retention,
            it.extra_config.clone(),
            it.clusters.clone(),
        )
    };
    same(
        "its data, retention and clusters",
        (&new.data, new.retention, &new.clusters, &new.home().cluster, new.is_global),
        (&expected.data, expected.retention, &expected.clusters, &expected.home().cluster, expected.is_global),
    )?;
    same(
        "its archival configuration",
        Some((new.extra_config.history_archival.clone(), new.extra_config.visibility_archival.clone())),
        archives,
    )?;
    require(
        config
            .bad_binaries
            .iter()
            .flat_map(|it| it.binaries.keys())
            .all(|it| new.extra_config.bad_binaries.contains_key(it) || *it == request.delete_bad_binary),
        "it has the bad binaries",
    )?;
    require(
        !new.extra_config.bad_binaries.contains_key(&request.delete_bad_binary) && old.state <= new.state,
        "the deleted bad binary is gone, and its state does not regress",
    )?;
    require(
        settings(old) == settings(new) || old.config_version < new.config_version,
        "new settings have a new version",
    )?;
    let is_failover = new.is_global && (old.home().cluster != new.home().cluster || !old.is_global);
    same("whether it has a new version", old.home().version < new.home().version, is_failover)?;
    require(
        !is_failover || federation.topology.owner(new.home().version) == federation.topology.id_of(&new.home().cluster),
        "the version is its cluster's",
    )?;
    require(
        !is_failover_request
            || !new.is_global
            || settings(old) == settings(new)
                && new.failover_history.last() == Some(&(context.testbed.now, new.home().version)),
        "a failover is recorded, and changes nothing else",
    )?;
    require(!is_failover_request || new.replication_state.pause().is_none(), "a failover ends a handover")?;
    require(
        request.replication_config.is_some() || new.failover_history == old.failover_history,
        "a configuration change is not recorded as a failover",
    )?;
    let is_known = new.is_global
        && (1 < new.clusters.len() || !replication.clusters.is_empty())
        && new.state != NamespaceState::Deleted;
    same("whether it is replicated to peers", publish.is_some(), is_known)
}

/// Of each setting, the change with the greater stamp wins. The version grows past that of any other settings.
fn check_merge_by_field(old: &Namespace, theirs: &Namespace, new: &Namespace) -> Verdict {
    let (ours, received, merged) = (values(old), values(theirs), values(new));
    let fields = ours.keys().chain(received.keys()).chain(merged.keys());
    for field in fields.filter(|field| !matches!(field, Field::SearchAttribute(_))) {
        let winner =
            (old.stamps.fields.get(field), ours.get(field)).max((theirs.stamps.fields.get(field), received.get(field)));
        same(&format!("its {field}"), merged.get(field), winner.1)?;
    }
    let least = |it: &Namespace| {
        let is_same = values(it) == merged && (it.state == new.state || new.state == NamespaceState::Deleted);
        it.config_version + i64::from(!is_same)
    };
    same("its config version", new.config_version, least(old).max(least(theirs)))
}

/// For the active cluster, and for settings without comparable stamps, the higher version wins.
fn check_merge(old: &Namespace, theirs: &NamespaceTaskAttributes, change: Option<&Change>) -> Verdict {
    let (replication, info) =
        (theirs.replication_config.clone().unwrap_or_default(), theirs.info.clone().unwrap_or_default());
    let retention = theirs.config.as_ref().and_then(|config| config.workflow_execution_retention_ttl);
    let is_whole =
        !info.name.is_empty() && !replication.active_cluster_name.is_empty() && !replication.clusters.is_empty();
    let has_numbers =
        0 <= theirs.config_version && 0 < theirs.failover_version && !duration(retention.as_ref()).is_zero();
    require(is_whole && has_numbers, "an incomplete record is refused")?;
    let new = change.map_or(old, |change| &change.namespace);
    same("its failover version", new.home().version.0, old.home().version.0.max(theirs.failover_version))?;
    let is_by_field = theirs.meridian.as_ref().is_some_and(|stamps| {
        stamps.base == old.stamps.base && !(stamps.fields.is_empty() && old.stamps.fields.is_empty())
    });
    if is_by_field {
        let parsed = merge(ExistingNamespaces::default(), theirs, &replication.active_cluster_name.as_str().into());
        check_merge_by_field(old, &parsed.ok().flatten().ok_or("the record cannot be parsed")?, new)?;
    } else {
        same("its config version", new.config_version, old.config_version.max(theirs.config_version))?;
    }
    let (was, is) = (describe(old), describe(new));
    let active = |config: &Option<proto::temporal::api::replication::v1::NamespaceReplicationConfig>| {
        config.clone().map(|it| it.active_cluster_name)
    };
    if old.home().version.0 != theirs.failover_version {
        let winner = if old.home().version.0 < theirs.failover_version {
            (active(&theirs.replication_config), &theirs.failover_history)
        } else {
            (active(&was.replication_config), &was.failover_history)
        };
        same("where it is active", (active(&is.replication_config), &is.failover_history), winner)?;
    }
    if old.home().version.0 == theirs.failover_version {
        let times = |all: &[proto::temporal::api::replication::v1::FailoverStatus]| {
            Vec::from_iter(
                all.iter().map(|it| (it.failover_time.map(|time| (time.seconds, time.nanos)), it.failover_version)),
            )
        };
        same(
            "its failovers",
            times(&is.failover_history),
            times(&was.failover_history).max(times(&theirs.failover_history)),
        )?;
    }
    if !is_by_field && old.config_version != theirs.config_version {
        let (info, config) = if old.config_version < theirs.config_version {
            (&theirs.info, &theirs.config)
        } else {
            (&was.info, &was.config)
        };
        let words = |info: &Option<proto::temporal::api::namespace::v1::NamespaceInfo>| {
            info.clone().map(|it| (it.description, it.owner_email, it.data))
        };
        same("its settings", (words(&is.info), &is.config), (words(info), config))?;
    }
    // Otherwise a third cluster might not receive the new configuration.
    let is_forwarded = change.is_some_and(|change| change.publish.is_some());
    let has_changed = was.info != is.info || was.config != is.config || old.clusters != new.clusters;
    let is_deleted = new.state == NamespaceState::Deleted;
    require(!is_forwarded || old != new || is_deleted, "a record that changes nothing is not forwarded")?;
    require(is_forwarded || !has_changed || is_deleted, "new settings are forwarded")
}

/// Checks the changes made by a handover, the quorum or a removal.
fn check_other(context: Context<'_>, old: &Namespace, verb: &str, rest: &str, change: Option<&Change>) -> Verdict {
    let (topology, words) = (&context.here().federation.topology, Vec::from_iter(rest.split_whitespace()));
    let (is_active, pause) = (old.is_active_in(topology.current()), old.replication_state.pause());
    let is_now = |version: &str| version == old.home().version.0.to_string();
    let may_fail_over = |to: &str, version| {
        let to = to.into();
        old.is_global
            && old.state != NamespaceState::Deleted
            && is_active
            && old.home().cluster != to
            && old.is_on(&to)
            && topology.is_connected(&to)
            && is_now(version)
    };
    let (is_made, to, is_published) = match (verb, &words[..]) {
        ("stop", &[to, version, _]) => (may_fail_over(to, version), old.home().cluster.as_str(), false),
        ("switch", &[to, version, time]) => {
            let is_held = pause.is_some_and(|pause| pause.to == Some(to.into())) && !time.starts_with('0');
            (may_fail_over(to, version) && is_held, to, true)
        }
        ("take-back", &[version]) => (is_now(version), topology.current().as_str(), true),
        ("release", _) => (true, old.home().cluster.as_str(), false),
        ("decided", &[to, version]) => {
            (version.parse().is_ok_and(|it: i64| old.home().version.0 < it), to, to == topology.current().as_str())
        }
        ("remove", _) => {
            (is_active && pause.is_none() && !old.is_removed(), old.home().cluster.as_str(), old.is_global)
        }
        ("resume", _) => {
            let is_new = old.is_global
                && context.past.restored.contains(&context.at)
                && old.resumed_in != Some(context.here().store.store_incarnation());
            require(
                change.is_none_or(|it| (old.home().version < it.namespace.home().version) == is_active),
                "it resumes under a new version",
            )?;
            (is_new, old.home().cluster.as_str(), old.is_replicated())
        }
        ("pair", sync_replica) => {
            let sync_replica = sync_replica.first().map(|name| ClusterName::from(*name));
            let new = change.map(|it| (it.namespace.sync_replica.clone(), it.publish.is_some()));
            return same(
                "its new synchronous replica",
                new,
                (old.sync_replica != sync_replica).then_some((sync_replica, false)),
            );
        }
        ("deprecate", _) => {
            let federation = &context.here().federation;
            let may = federation.is_master || !federation.global_namespaces;
            require(change.is_none() || may, "only the master deprecates")?;
            let new = change.map(|it| (it.namespace.state, it.namespace.config_version));
            let is_usual = may && old.state == NamespaceState::Registered && pause.is_none();
            return require(
                !is_usual || new == Some((NamespaceState::Deprecated, old.config_version + 1)),
                "it is deprecated",
            );
        }
        ("add-attributes", _) => {
            let names = words.iter().filter_map(|word| Some(word.split_once('=')?.0.trim_matches('\'')));
            let has = |name: &str| {
                (1..=255).contains(&name.len())
                    && change
                        .map_or(old, |it| &it.namespace)
                        .extra_config
                        .search_attribute_aliases
                        .values()
                        .any(|it| it == name)
            };
            let is_failover = change.is_some_and(|it| it.namespace.failover_history != old.failover_history);
            require(!is_failover, "a configuration change is not recorded as a failover")?;
            return require(change.is_none() || names.into_iter().all(has), "it has the search attributes");
        }
        _ => return Ok(()),
    };
    same(
        "what is changed",
        change.map(|it| (it.namespace.home().cluster.as_str(), it.publish.is_some())),
        is_made.then_some((to, is_published)),
    )?;
    let Some(new) = change.map(|change| &change.namespace) else { return Ok(()) };
    same(
        "whether writes are paused, and whether it is removed",
        (new.replication_state.pause().is_some(), new.is_removed()),
        (verb == "stop", verb == "remove" || old.is_removed()),
    )?;
    let fails_over = matches!(verb, "switch" | "take-back" | "decided");
    require(
        !fails_over
            || new.failover_history.last() == Some(&(context.testbed.now, new.home().version))
                && old.home().version < new.home().version,
        "a failover is recorded",
    )
}

/// The distinct clusters that a request names. `None` if it names none.
fn distinct(named: &[proto::temporal::api::replication::v1::ClusterReplicationConfig]) -> Option<Vec<ClusterName>> {
    let mut seen = BTreeSet::new();
    let names = named.iter().map(|it| it.cluster_name.as_str()).filter(|name| seen.insert(*name));
    Some(names.map(Into::into).collect::<Vec<_>>()).filter(|names| !names.is_empty())
}
