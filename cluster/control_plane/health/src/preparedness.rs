//! The checks of what does no harm now, but would spoil a failover.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::meridian::{
    doctor::v1::{ClusterState, Finding},
    quorum::v1::{Durability, Mode, Policy},
};
use replicator_types::command_line::{CommandLine, shell_word};
use replicator_types::{
    namespace::{Holds, Namespace},
    time::Timestamp,
    version::ClusterName,
};
use reports::{
    text::plural,
    time::{format_duration, format_timestamp},
};

use crate::observations::{FORWARDING_KEY, Observations, critical, warning};

pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    [
        unchecked,
        requirements,
        standbys,
        durability,
        stores,
        backlogs,
        workers,
        forwarding,
        clocks,
        certificates,
        settings,
        drills,
    ]
    .iter()
    .flat_map(|check| check(seen))
    .collect()
}

fn unchecked(seen: &Observations) -> Vec<Finding> {
    let connected =
        seen.links().filter(|(from, peer)| **from == seen.here && peer.connected && peer.temporal.is_none());
    let silent = connected
        .map(|(_, peer)| ClusterName::from(peer.cluster_name.as_str()))
        .filter(|name| !seen.facts.contains_key(name));
    // A witness that the quorum does not hear either has a finding already.
    let witnesses =
        seen.quorum.members.iter().filter(|it| seen.hears(it)).map(|it| ClusterName::from(it.name.as_str()));
    let witnesses = witnesses.filter(|name| seen.is_witness(name) && !seen.witness_facts.contains_key(name));
    let finding = |check, kind, name: &ClusterName| {
        let advice = "It is overloaded, or rejects new connections.";
        warning(check, name, seen.dependents_of(name), format!("{kind} {name} could not be checked."), advice)
    };
    let clusters = silent.map(|name| finding("peers", "Cluster", &name));
    clusters.chain(witnesses.map(|name| finding("quorum", "Witness", &name))).collect()
}

/// One finding for each requirement of a handover that a cluster does not meet.
fn requirements(seen: &Observations) -> Vec<Finding> {
    let mut findings = BTreeMap::new();
    // The cluster's own quarantine is known without asking.
    for (namespace, unmet) in
        seen.unmet.iter().filter(|(_, it)| it.requirement != "quarantine" || it.cluster != seen.here.as_str())
    {
        if unmet.requirement == "third-cluster-writes" && has_lost_nothing(seen, namespace) {
            continue;
        }
        let finding = findings.entry((&unmet.cluster, &unmet.requirement)).or_insert_with(|| {
            let (check, advice) = match unmet.requirement.as_str() {
                "quarantine" => {
                    ("quarantine", "In that cluster, retry or skip the tasks with `meridian replication quarantine`.")
                }
                _ => ("readiness", "If it lasts, check that cluster's configuration and log."),
            };
            let command =
                CommandLine::new("failover").operand(namespace).option("--to", &unmet.cluster).flag("--plan").into();
            Finding {
                command,
                ..warning(check, &unmet.cluster, Vec::new(), format!("Namespace {namespace}: {}.", unmet.text), advice)
            }
        });
        finding.namespaces.push(namespace.clone());
    }
    findings.into_values().collect()
}

/// Whether the namespace has left clusters that are still absent, and only by failovers with zero RPO. The writes that only
/// those clusters have were never acknowledged.
fn has_lost_nothing(seen: &Observations, namespace: &str) -> bool {
    let unsettled = || seen.failovers.entries.iter().filter(|it| it.namespace == namespace && !it.is_settled);
    unsettled().next().is_some() && unsettled().all(|it| it.is_lossless)
}

/// Automatic policies that can lose writes, although nobody has asked for that.
fn durability(seen: &Observations) -> Vec<Finding> {
    let is_unchosen = |policy: &Policy| {
        policy.mode() == Mode::Automatic && policy.durability() == Durability::Unspecified && !policy.is_local_by_choice
    };
    let governed = seen.quorum.decisions.iter().flat_map(|it| &it.namespaces);
    let names =
        Vec::from_iter(governed.filter(|it| it.policy.as_ref().is_some_and(is_unchosen)).map(|it| it.name.clone()));
    let Some(first) = names.first() else { return Vec::new() };
    let command = CommandLine::new("policy").operand(first).option("--durability", "remote").into();
    let text = format!("An automatic failover can lose acknowledged writes of {}.", plural(names.len(), "namespace"));
    let advice = "Turn zero RPO on, or accept the loss with `--durability local`.";
    vec![Finding { command, ..warning("durability", "", names, text, advice) }]
}

/// Stores that acknowledge a write before it is on a disk.
fn stores(seen: &Observations) -> Vec<Finding> {
    let risky = seen.facts.iter().filter(|(_, facts)| !facts.durability_risk.is_empty());
    let finding = |(cluster, facts): (&ClusterName, &proto::meridian::doctor::v1::Facts)| {
        let text = format!("A power cut in cluster {cluster} can lose acknowledged writes: {}.", facts.durability_risk);
        let advice = "Set `commitlog_sync` to `batch` or `group` on every node, and restart the cluster's servers.";
        warning("durability", cluster, seen.shared_by(&[cluster]), text, advice)
    };
    risky.map(finding).collect()
}

/// Namespaces that would be lost with this cluster, although there is another.
fn standbys(seen: &Observations) -> Vec<Finding> {
    let Some(peer) = seen.peers.keys().next().filter(|_| !seen.unreplicated.is_empty()) else { return Vec::new() };
    let names = Vec::from_iter(seen.unreplicated.iter().map(|it| it.name.clone()));
    let text = format!("Cluster {} has {} without a standby.", seen.here, plural(names.len(), "namespace"));
    let advice = format!(
        "Run `temporal operator namespace update` for each: with `--promote-global` if it is local, and then with \
         `--cluster {} --cluster {}`.",
        shell_word(seen.here.as_str()),
        shell_word(peer.as_str())
    );
    vec![warning("standbys", &seen.here, names, text, &advice)]
}

/// Task queues in which tasks wait, and that no worker polls.
fn backlogs(seen: &Observations) -> Vec<Finding> {
    let unpolled =
        seen.all_namespaces().filter_map(|it| Some((it, seen.facts.get(&it.home().cluster)?.unpolled.get(&it.name)?)));
    let queues = unpolled.flat_map(|(namespace, queues)| queues.names.iter().map(move |it| (namespace, it)));
    // The polls of a stopped queue do not reach it.
    let is_stopped =
        |it: &Namespace, queue| it.is_soft_deleted() || Holds(&it.data).end_for(Some(queue), seen.now).is_some();
    let queues = queues.filter(|(namespace, queue)| !is_stopped(namespace, queue.as_str()));
    let queues = BTreeSet::from_iter(queues.map(|(namespace, queue)| (&namespace.name, queue)));
    let (listed, namespaces) = list_queues(&Vec::from_iter(queues));
    let text = format!("Tasks wait for a worker in {listed}.");
    Vec::from_iter((!namespaces.is_empty()).then(|| {
        warning(
            "backlogs",
            "",
            namespaces,
            text,
            "Nobody polls there. Start a worker, or check the name of the task queue.",
        )
    }))
}

/// Some task queues in words, and their namespaces.
fn list_queues(queues: &[(&String, &String)]) -> (String, Vec<String>) {
    let listed =
        Vec::from_iter(queues.iter().take(MAX_LISTED).map(|(namespace, queue)| format!("{queue} of {namespace}")));
    let more = if MAX_LISTED < queues.len() { " and more" } else { "" };
    let namespaces = BTreeSet::from_iter(queues.iter().map(|(namespace, _)| (*namespace).clone()));
    (format!("{}: {}{more}", plural(queues.len(), "task queue"), listed.join(", ")), namespaces.into_iter().collect())
}

/// Task queues whose workers are all connected to the active cluster.
fn workers(seen: &Observations) -> Vec<Finding> {
    let mut stranded = BTreeMap::<&ClusterName, Vec<(&String, &String)>>::new();
    for namespace in seen.namespaces.iter().filter(|it| it.members().all(|cluster| seen.facts.contains_key(cluster))) {
        let polled = |cluster: &ClusterName| {
            seen.facts[cluster].polled.get(&namespace.name).into_iter().flat_map(|it| &it.names)
        };
        let standbys = namespace.members().filter(|cluster| **cluster != namespace.home().cluster);
        let elsewhere = BTreeSet::from_iter(standbys.flat_map(polled));
        for queue in &BTreeSet::from_iter(polled(&namespace.home().cluster)) - &elsewhere {
            stranded.entry(&namespace.home().cluster).or_default().push((&namespace.name, queue));
        }
    }
    let finding = |(cluster, queues): (&ClusterName, Vec<(&String, &String)>)| {
        let (listed, namespaces) = list_queues(&queues);
        let text = format!("Only workers that are connected to {cluster} poll {listed}.");
        let advice = "Run workers in a second region too, each behind the proxy of its region, so that some survive the loss of one.";
        warning("workers", cluster, namespaces, text, advice)
    };
    stranded.into_iter().map(finding).collect()
}

fn forwarding(seen: &Observations) -> Vec<Finding> {
    let refusing =
        seen.facts.iter().filter(|(_, facts)| facts.settings.get(FORWARDING_KEY).is_some_and(|it| it == "noop"));
    let finding = |cluster: &ClusterName| {
        let text = format!("Cluster {cluster} forwards no calls, so as a standby it refuses its callers.");
        warning(
            "forwarding",
            cluster,
            seen.shared_by(&[cluster]),
            text,
            &format!("Set {FORWARDING_KEY} to all-apis-forwarding."),
        )
    };
    refusing.map(|(cluster, _)| finding(cluster)).filter(|finding| !finding.namespaces.is_empty()).collect()
}

fn clocks(seen: &Observations) -> Vec<Finding> {
    let findings = seen.skews.iter().filter_map(|(member, skew)| {
        let (by, direction) =
            [(skew.ahead, "ahead of"), (skew.behind, "behind")].into_iter().find(|(by, _)| MAX_SKEW < *by)?;
        let effect = match seen.is_witness(member) {
            true => "the quorum's decisions have wrong times while it leads",
            false => "timers would shift at a failover",
        };
        let text =
            format!("The clock of {member} is {} {direction} that of {}, so {effect}.", format_duration(by), seen.here);
        Some(warning("clocks", member, seen.dependents_of(member), text, "Synchronize the clocks with NTP."))
    });
    findings.collect()
}

fn certificates(seen: &Observations) -> Vec<Finding> {
    let all =
        seen.facts.iter().chain(&seen.witness_facts).flat_map(|(member, facts)| {
            facts.certificates.iter().map(move |(key, it)| (member, key, Timestamp::from(it)))
        });
    let finding = |(member, key, expiry): (&ClusterName, &String, Timestamp)| {
        let is_authority = [".clientCa", ".rootCa"].iter().any(|it| key.contains(it));
        let (what, advice) = match is_authority {
            true => ("CA certificate", "Rotate the CA, for example with `meridian certificates rotate-ca`."),
            false => ("certificate", "Replace its files; they are reloaded without a restart."),
        };
        let namespaces = seen.dependents_of(member);
        let kind = if seen.is_witness(member) { "witness" } else { "cluster" };
        let text = |verb| format!("The {what} {key} of {kind} {member} {verb} at {}.", format_timestamp(expiry));
        match expiry <= seen.now {
            true => critical("certificates", member, namespaces, text("has expired"), advice),
            false => warning("certificates", member, namespaces, text("expires"), advice),
        }
    };
    all.filter(|(_, _, expiry)| expiry.since(seen.now) < MIN_VALIDITY).map(finding).collect()
}

fn settings(seen: &Observations) -> Vec<Finding> {
    let keys = BTreeSet::from_iter(seen.facts.values().flat_map(|facts| facts.settings.keys()));
    let differences = keys.into_iter().filter_map(|key| {
        let values = Vec::from_iter(
            seen.facts
                .iter()
                .map(|(cluster, facts)| (cluster, facts.settings.get(key).map_or("unset", String::as_str))),
        );
        let listed = Vec::from_iter(values.iter().map(|(cluster, value)| format!("{value} in {cluster}"))).join(", ");
        values
            .iter()
            .any(|(_, value)| *value != values[0].1)
            .then(|| format!("The clusters differ in {key}: {listed}."))
    });
    let advice = "Make them the same, or workflows and callers may be treated differently after a failover.";
    differences.take(MAX_SETTINGS).map(|text| warning("settings", "", seen.names(|_| true), text, advice)).collect()
}

/// A drill evacuates a cluster. In an outage, that cluster may be the only one left.
fn drills(seen: &Observations) -> Vec<Finding> {
    let is_cluster_down = seen.cluster_names().any(|name| seen.state(name) != ClusterState::Up);
    if is_cluster_down || seen.lacks_majority() || seen.quorum.members.iter().any(|member| !seen.hears(member)) {
        return Vec::new();
    }
    let untested = seen.names(|it| !seen.drilled.contains(&it.name));
    let Some(first) = seen.namespaces.iter().find(|it| untested.first() == Some(&it.name)) else { return Vec::new() };
    let text = format!(
        "No drill has passed for {} in the last {}.",
        plural(untested.len(), "namespace"),
        format_duration(seen.max_drill_age)
    );
    let command = CommandLine::new("drill run").option("--evacuate", &first.home().cluster).into();
    vec![Finding {
        command,
        ..warning("drills", "", untested, text, "Run one, or have the servers run them with `meridian drill schedule`.")
    }]
}

const MAX_SKEW: Duration = Duration::from_secs(1);
const MIN_VALIDITY: Duration = Duration::from_secs(30 * 86_400);
const MAX_LISTED: usize = 10;
const MAX_SETTINGS: usize = 20;
