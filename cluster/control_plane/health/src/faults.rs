//! The checks of what is wrong now between clusters that are up.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::meridian::{
    doctor::v1::{ClusterState, Finding, Remedy, Severity},
    evacuation::v1::MoveState,
    quorum::v1::{Governed, MemberStatus, Mode, Policy, Unadmitted, Unprotected},
    status::v1::PeerStatus,
};
use replicator_types::command_line::CommandLine;
use replicator_types::{
    identity::ADMISSION,
    namespace::{GroupMembership, Namespace},
    time::duration,
    version::ClusterName,
};
use reports::{
    evacuation::{Progress, is_running},
    text::plural,
    time::format_duration,
};

use crate::observations::{Observations, OverdueMove, critical, warning};

pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    let links = seen.links().filter_map(|(from, peer)| link(seen, from, peer)).collect();
    [
        links,
        copies(seen),
        evacuations(seen),
        quorum(seen),
        quarantine(seen),
        unserved(seen),
        groups(seen),
        setup(seen),
        moves(seen),
        certificates(seen),
    ]
    .concat()
}

/// A finding for the namespaces that take no writes, and that no other critical finding names.
pub(crate) fn refusals(seen: &Observations, findings: &[Finding]) -> Option<Finding> {
    let named = findings.iter().filter(|it| it.severity() == Severity::Critical).flat_map(|it| &it.namespaces);
    let named = BTreeSet::from_iter(named);
    let is_interrupted = |it: &Namespace| seen.peers.get(&it.home().cluster).is_some_and(|it| !it.is_answering());
    let others = seen.all_namespaces().filter(|it| !named.contains(&it.name) && !is_interrupted(it));
    let (names, reasons): (Vec<_>, Vec<_>) =
        others.filter_map(|it| Some((it.name.clone(), seen.obstacle(it)?))).unzip();
    let text = format!("Writes fail in {}: {}.", plural(names.len(), "namespace"), reasons.first()?);
    Some(critical("writes", "", names, text, "See `meridian status` at the active cluster, and its log."))
}

fn copies(seen: &Observations) -> Vec<Finding> {
    let finding = |Unadmitted { name, by, address, is_taken }: &Unadmitted| {
        let name = &ClusterName::from(name.as_str());
        let is_own = *name == seen.here;
        let whom = if is_own { "this database".to_owned() } else { format!("a database that calls as {name}") };
        let (why, first) = match *is_taken {
            true => (format!("another database answers at {address}"), "Stop the copy that should not run."),
            false => (format!("it does not answer at {address}"), "Check the link to that address."),
        };
        let text = format!("Member {by} refuses {whom}, because {why}.");
        let advice = match seen.is_witness(name) {
            true => format!("{first} To move the witness, remove it from the quorum, and add it again."),
            false => format!("{first} To make the refused database cluster {name}, {ADMISSION}."),
        };
        match is_own && *is_taken {
            true => {
                critical("copies", name, Vec::from_iter(seen.all_namespaces().map(|it| it.name.clone())), text, &advice)
            }
            false => warning("copies", name, Vec::new(), text, &advice),
        }
    };
    seen.unadmitted.iter().map(finding).collect()
}

fn moves(seen: &Observations) -> Vec<Finding> {
    let finding = |OverdueMove { owner, namespace, ids, to }: &OverdueMove| {
        let part = if ids.is_all() { String::new() } else { format!(" ({ids})") };
        let text = format!("The {owner} is over, but namespace {namespace}{part} has not returned to {to} yet.");
        let advice =
            "It returns by itself as soon as a graceful failover is possible. This plan shows what prevents one.";
        let command = CommandLine::new("failover").operand(namespace).option("--to", to).flag("--plan").into();
        Finding { command, ..warning("moves", "", vec![namespace.clone()], text, advice) }
    };
    seen.overdue_moves.iter().map(finding).collect()
}

/// `doctor` has all certificates of the clusters that it could ask, with their dates.
fn certificates(seen: &Observations) -> Vec<Finding> {
    let is_checked_by_doctor = |name: &ClusterName| seen.has_asked_peers && seen.facts.contains_key(name);
    let has_expired = |name: &&ClusterName| {
        seen.report(name).is_some_and(|it| it.has_expired_certificate) && !is_checked_by_doctor(name)
    };
    let finding = |name| {
        let text =
            format!("The certificate of cluster {name} has expired, so no client or peer can open a connection to it.");
        critical(
            "certificates",
            name,
            seen.shared_by(&[name]),
            text,
            "Replace its files; they are reloaded without a restart.",
        )
    };
    seen.cluster_names().filter(has_expired).map(finding).collect()
}

fn setup(seen: &Observations) -> Vec<Finding> {
    let advice = "Start the other places. The servers keep trying.";
    let finding =
        |why| warning("setup", &seen.here, Vec::new(), format!("The deployment is not set up yet: {why}."), advice);
    seen.setup_obstacle.iter().filter(|_| seen.disowned_by.is_none()).map(finding).collect()
}

fn link(seen: &Observations, from: &ClusterName, peer: &PeerStatus) -> Option<Finding> {
    let (to, lag) = (&ClusterName::from(peer.cluster_name.as_str()), duration(peer.lag.as_ref()));
    let shared = Some(seen.shared_by(&[from, to])).filter(|shared| !shared.is_empty())?;
    if [from, to].iter().any(|it| seen.state(it) != ClusterState::Up) {
        return None;
    }
    if !peer.connected {
        let text = format!("Replication from {from} to {to} is interrupted.");
        return Some(warning(
            "peers",
            to,
            shared,
            text,
            "If it lasts, check the network between them, and their logs.",
        ));
    }
    let (text, advice) = if peer.has_gap || 0 < peer.seeding_namespaces {
        (format!("Cluster {to} is being resynced from {from}."), "Do not fail over to it before that has ended.")
    } else if MAX_LAG < lag {
        let limit = if peer.held_back_by.is_empty() {
            String::new()
        } else {
            format!(" The limit {} holds sending back.", peer.held_back_by)
        };
        let text = format!(
            "Cluster {to} is {} behind {from}; a forced failover would lose that much.{limit}",
            format_duration(lag)
        );
        (text, "Check its database, and the bandwidth of the link.")
    } else {
        return None;
    };
    Some(warning("lag", to, shared, text, advice))
}

fn evacuations(seen: &Observations) -> Vec<Finding> {
    // A graceful failback needs the clusters that have the namespaces now, too.
    let can_fail_back = |cluster: &ClusterName| {
        let sources =
            seen.namespaces.iter().filter(|it| seen.is_evacuated(cluster, &it.name)).map(|it| &it.home().cluster);
        sources.chain([cluster]).all(|it| seen.state(it) == ClusterState::Up)
    };
    let findings = seen.evacuations.by_cluster.iter().filter_map(|(cluster, last)| {
        let is_failback = last.request.as_ref().is_some_and(|it| it.is_failback);
        let (what, verb) = if is_failback { ("failback", "failback") } else { ("evacuation", "evacuate") };
        let failed = last.moves.iter().filter(|it| it.state() == MoveState::Failed);
        let failed = BTreeMap::from_iter(failed.map(|it| (&it.namespace, ClusterName::from(it.from_cluster.as_str()))));
        let left = seen.names(|it| failed.get(&it.name) == Some(&it.home().cluster));
        let (namespaces, text, advice, command, remedy) = if is_running(last) {
            let text = format!("The {what} of cluster {cluster} is in progress: {}.", Progress::of(last));
            let mut pending = last.moves.iter().filter(|it| it.state() <= MoveState::Moving);
            let (advice, option) =
                match pending.all(|it| seen.state(&it.to_cluster.as_str().into()) == ClusterState::Up) {
                    true => ("It needs no operator.", "--watch"),
                    false => ("It waits for a target that is not up.", "--abort"),
                };
            (Vec::new(), text, advice, CommandLine::new(verb).operand(cluster).flag(option).into(), Remedy::Watch)
        } else if !can_fail_back(&cluster.as_str().into()) {
            return None;
        } else if !left.is_empty() {
            let text = format!("The {what} of cluster {cluster} has left {} behind.", plural(left.len(), "namespace"));
            (
                left,
                text,
                "See why, and repeat it.",
                CommandLine::new(verb).operand(cluster).flag("--watch").into(),
                Remedy::Watch,
            )
        } else if last.is_cluster_evacuated || !last.evacuated_namespaces.is_empty() {
            let text = format!("Cluster {cluster} is reachable, but evacuated: the quorum does not fail over to it.");
            (
                last.evacuated_namespaces.clone(),
                text,
                "Fail back once it is healthy.",
                CommandLine::new("failback").operand(cluster).into(),
                Remedy::FailBack,
            )
        } else {
            return None;
        };
        Some(Finding { command, remedy: remedy.into(), ..warning("evacuation", cluster, namespaces, text, advice) })
    });
    findings.collect()
}

fn quorum(seen: &Observations) -> Vec<Finding> {
    let (quorum, mut findings) = (&seen.quorum, Vec::new());
    let Some(decisions) = quorum.decisions.as_ref().filter(|_| !quorum.members.is_empty() && !seen.lacks_majority())
    else {
        return findings;
    };
    let names = |is_concerned: &dyn Fn(&Governed, &Policy) -> bool| {
        let all =
            decisions.namespaces.iter().filter(|it| it.policy.as_ref().is_some_and(|policy| is_concerned(it, policy)));
        Vec::from_iter(all.map(|it| it.name.clone()))
    };
    let automatic = seen.automatic();
    let status = |finding| Finding { command: "meridian quorum status".into(), ..finding };
    let is_heard = |member: &&MemberStatus| seen.hears(member);
    let voters = Vec::from_iter(quorum.members.iter().filter(|it| it.is_voter));
    let (heard, silent): (Vec<&MemberStatus>, Vec<_>) = voters.iter().copied().partition(is_heard);
    for member in quorum.members.iter().filter(|it| !it.denial.is_empty()) {
        let text = format!("In the quorum, {}.", member.denial);
        let advice = "Give each member a certificate with its own name, or a shared secret.";
        findings.push(status(warning("quorum", "", automatic.clone(), text, advice)));
    }
    if quorum.leader.is_empty() {
        findings.push(status(warning(
            "quorum",
            "",
            automatic.clone(),
            "The quorum is electing a leader.".into(),
            "That takes a few seconds.",
        )));
    }
    if heard.len() <= voters.len() / 2 + 1 && !automatic.is_empty() || !silent.is_empty() {
        let silent = Vec::from_iter(silent.iter().map(|it| it.name.as_str())).join(", ");
        let (text, advice) = match silent.is_empty() {
            true => (
                format!("The quorum has {}, and cannot lose one.", plural(voters.len(), "voter")),
                "Add a witness at a third site.",
            ),
            false => (
                format!(
                    "The quorum has {} of its {} voters, and does not hear from {silent}.",
                    heard.len(),
                    voters.len()
                ),
                "Restart or replace each voter that does not respond.",
            ),
        };
        findings.push(status(warning("quorum", "", automatic.clone(), text, advice)));
    }
    findings.extend(quorum.members.iter().filter(is_heard).filter_map(|member| reported_fault(seen, member)));
    let paused = names(&|it, policy| policy.mode() == Mode::Automatic && (it.is_paused || decisions.is_paused));
    if let Some(first) = paused.first() {
        let resume = CommandLine::new("quorum resume").optional("-n", (!decisions.is_paused).then_some(first));
        // A cluster that is down takes no lease. After a resumption, the quorum could not fence it, and not even force would move it.
        let stranded = seen.names(|it| paused.contains(&it.name) && seen.state(&it.home().cluster) != ClusterState::Up);
        let (advice, command) = match stranded.is_empty() {
            true => ("Resume it when the maintenance is over.", resume.into()),
            false => ("Keep it paused until every namespace is active in a cluster that is up.", String::new()),
        };
        findings
            .push(Finding { command, ..warning("quorum", "", paused, "Automatic failover is paused.".into(), advice) });
    }
    if voters.len() < 3 && !automatic.is_empty() {
        let text = "Automatic failover takes effect once the quorum has three voters.".into();
        findings.push(status(warning(
            "quorum",
            "",
            automatic,
            text,
            "Check the links of the member that does not vote.",
        )));
    }
    if decisions.is_from_backup {
        let text =
            "The quorum was rebuilt from a backup. Policies and pauses that were set after that backup are lost."
                .into();
        let advice = "Check the policies. Setting any of them again ends this warning.";
        findings.push(Finding { command: "meridian policy".into(), ..warning("quorum", "", Vec::new(), text, advice) });
    }
    findings.extend(unprotected(&quorum.unprotected));
    if let [first, more @ ..] = &quorum.findings[..] {
        let more = if more.is_empty() { String::new() } else { format!(" (and {} more)", more.len()) };
        findings.push(status(warning(
            "quorum",
            "",
            Vec::new(),
            format!("The quorum reports: {first}{more}."),
            "See all that it reports.",
        )));
    }
    findings
}

/// A fault that a cluster reports to the quorum, and not in its heartbeats.
fn reported_fault(seen: &Observations, member: &MemberStatus) -> Option<Finding> {
    let name = &ClusterName::from(member.name.as_str());
    if member.trouble.is_empty() || seen.state(name) != ClusterState::Up {
        return None;
    }
    let text = format!("Cluster {name} reports a fault: {}.", member.trouble);
    let active = seen.names(|it| it.home().cluster == *name);
    Some(if active.is_empty() {
        warning("quorum", name, active, text, "Repair the cluster. Until then the cluster is no standby.")
    } else if seen.cluster_health(name).can_evacuate {
        let (command, remedy) = (CommandLine::new("evacuate").operand(name).into(), Remedy::Evacuate.into());
        Finding { command, remedy, ..critical("quorum", name, active, text, "Repair it, or evacuate it.") }
    } else {
        critical("quorum", name, active, text, "Repair it: no other cluster can take its namespaces over.")
    })
}

/// One finding for each reason for which namespaces lack the protection of a synchronous replica.
fn unprotected(all: &[Unprotected]) -> impl Iterator<Item = Finding> {
    let mut by_reason = BTreeMap::<_, Vec<String>>::new();
    for it in all {
        let kind = (&it.reason, it.blocks_writes, it.is_restored, &it.force_target);
        by_reason.entry(kind).or_default().push(it.namespace.clone());
    }
    by_reason.into_iter().map(|((reason, blocks_writes, is_restored, target), names)| {
        let (count, first) = (plural(names.len(), "namespace"), &names[0]);
        let (command, advice) = match (blocks_writes, target.is_empty()) {
            _ if is_restored => (
                CommandLine::new("quorum pause").option("-n", first).to_string(),
                "Accept the loss, and resume automatic failover once these workflows are served.",
            ),
            (true, false) => (
                CommandLine::new("failover").operand(first).option("--to", target).flag("--force").into(),
                "Bring that cluster back with its database, or accept the loss.",
            ),
            (true, true) => (
                CommandLine::new("policy").operand(first).option("--durability", "remote").into(),
                "Bring a standby back, or let the active cluster write alone.",
            ),
            (false, _) => (
                "meridian quorum status".to_owned(),
                "The loss of the active cluster would now stop writes, or lose some.",
            ),
        };
        let finding = match blocks_writes {
            true => critical("quorum", "", names, format!("Writes fail in {count}: {reason}."), advice),
            false => warning("quorum", "", names, format!("Zero RPO is not in force for {count}: {reason}."), advice),
        };
        Finding { command, ..finding }
    })
}

fn quarantine(seen: &Observations) -> Vec<Finding> {
    let namespaces = seen.names(|it| seen.quarantined.contains_key(&it.id));
    let text = format!(
        "Cluster {} has {} in quarantine.",
        seen.here,
        plural(seen.quarantined.values().sum::<usize>(), "replication task")
    );
    let finding = warning(
        "quarantine",
        &seen.here,
        namespaces,
        text,
        "It cannot take these namespaces over until the tasks are applied or skipped.",
    );
    Vec::from_iter(
        (!seen.quarantined.is_empty())
            .then(|| Finding { command: "meridian replication quarantine list".into(), ..finding }),
    )
}

/// Namespaces that wait after a restore, and names that two namespaces have.
fn unserved(seen: &Observations) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (cluster, status) in
        seen.facts.iter().filter_map(|(cluster, facts)| Some((cluster, facts.replication.as_ref()?)))
    {
        if !status.catching_up.is_empty() {
            let namespaces = Vec::from_iter(status.catching_up.iter().map(|it| it.namespace.clone()));
            let text = format!(
                "Cluster {cluster} was restored from a backup, and does not serve {} yet.",
                plural(namespaces.len(), "namespace")
            );
            findings.push(critical(
                "restore",
                cluster,
                namespaces,
                text,
                "It resyncs from its peers; keep them connected.",
            ));
        }
        if !status.collisions.is_empty() {
            let namespaces = Vec::from_iter(status.collisions.iter().map(|it| it.namespace.clone()));
            let text = format!("Cluster {cluster} has found names that belong to two different namespaces.");
            findings.push(warning(
                "names",
                cluster,
                namespaces,
                text,
                "Delete one of each two. The end of `meridian status` says which.",
            ));
        }
    }
    findings
}

fn groups(seen: &Observations) -> Vec<Finding> {
    let mut groups = BTreeMap::<String, Vec<(u32, &Namespace)>>::new();
    for (membership, namespace) in seen.namespaces.iter().filter_map(|it| Some((GroupMembership::of(&it.data)?, it))) {
        groups.entry(membership.group).or_default().push((membership.position, namespace));
    }
    let governed = seen.quorum.decisions.iter().flat_map(|it| &it.namespaces);
    let modes = BTreeMap::from_iter(governed.filter_map(|it| Some((&it.name, it.policy.as_ref()?.mode()))));
    let mode = |namespace: &Namespace| modes.get(&namespace.name).copied().unwrap_or_default();
    let findings = groups.into_iter().filter_map(|(group, mut members)| {
        members.sort_by_key(|(position, _)| *position);
        let (first, names) = (members[0].1, members.iter().map(|(_, it)| it.name.clone()).collect());
        if members.iter().any(|(_, it)| it.home().cluster != first.home().cluster) {
            let command =
                CommandLine::new("failover").operand(&first.name).option("--to", &first.home().cluster).into();
            let text = format!("The namespaces of group {group} are active in different clusters.");
            return Some(Finding { command, ..warning("groups", "", names, text, "Bring them together.") });
        }
        let text = format!(
            "The namespaces of group {group} have different failover modes, so the quorum would move only some."
        );
        let finding = Finding {
            command: "meridian policy".into(),
            ..warning("groups", "", names, text, "Give them the same mode.")
        };
        members.iter().any(|(_, it)| mode(it) != mode(first)).then_some(finding)
    });
    findings.collect()
}

const MAX_LAG: Duration = Duration::from_secs(10);
