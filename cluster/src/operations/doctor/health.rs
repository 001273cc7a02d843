//! The checks of what is wrong now.

use std::{collections::BTreeMap, time::Duration};

use cli::{
    evacuation::{Progress, is_running},
    plural, shell_word,
    time::format_duration,
};
use proto::meridian::{
    doctor::v1::{Finding, Remedy},
    evacuation::v1::MoveState,
    quorum::v1::{Governed, MemberStatus, Mode, Policy, Unprotected},
    status::v1::PeerStatus,
};
use replicator::{
    namespace::{GroupMembership, Namespace},
    time::duration,
};

use super::observations::{Observations, critical, warning};

pub(super) fn check(seen: &Observations) -> Vec<Finding> {
    let links = seen.links().filter_map(|(from, peer)| link(seen, from, peer)).collect();
    [links, evacuations(seen), quorum(seen), quarantine(seen), unserved(seen), groups(seen)].concat()
}

fn link(seen: &Observations, from: &str, peer: &PeerStatus) -> Option<Finding> {
    let (to, lag) = (&peer.cluster_name, duration(peer.lag.as_ref()));
    let shared = Some(seen.shared_by(&[from, to])).filter(|shared| !shared.is_empty())?;
    let silence = peer.last_heard.map(|ago| duration(Some(&ago)));
    if !peer.connected {
        return match (seen.facts.contains_key(to) || silence.is_some_and(|it| it < RECONNECT_TIME), from == seen.here) {
            (false, true) => Some(unreachable(seen, peer, shared, silence)),
            (false, false) => None,
            (true, _) => {
                let text = format!("Replication from {from} to {to} is interrupted.");
                Some(warning("peers", to, shared, text, "If it lasts, check the network between them, and their logs."))
            }
        };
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

fn unreachable(seen: &Observations, peer: &PeerStatus, shared: Vec<String>, silence: Option<Duration>) -> Finding {
    let (cluster, here) = (&peer.cluster_name, &seen.here);
    let heard = silence.map_or_else(
        || format!("{here} has not heard from it since its own start"),
        |it| format!("it was last heard {} ago", format_duration(it)),
    );
    let down = seen.names(|it| it.active.as_str() == cluster);
    if down.is_empty() {
        let text = format!("Cluster {cluster} is unreachable; {heard}. No namespace is active there.");
        return warning(
            "peers",
            cluster,
            shared,
            text,
            "Until it is back, it is no standby: bring it back, or repair the link.",
        );
    }
    let text = format!(
        "Cluster {cluster} is down or cut off; {heard}. It is the active cluster of {}. What it wrote since then, or had not replicated yet, is missing here.",
        plural(down.len(), "namespace"),
    );
    let advice = "If it is down, evacuate it by force. If only the link is cut and it still serves its callers, repair the link.";
    if peer.temporal.is_some() {
        let command = format!("meridian failover {} --to {} --force", shell_word(&down[0]), shell_word(here));
        return Finding {
            command,
            ..critical("peers", cluster, down, text, "If it is down, force a failover of each namespace.")
        };
    }
    let command = format!("meridian evacuate {} --force", shell_word(cluster));
    Finding { command, remedy: Remedy::Evacuate.into(), ..critical("peers", cluster, down, text, advice) }
}

fn evacuations(seen: &Observations) -> Vec<Finding> {
    let is_connected = |cluster: &String| {
        seen.links().any(|(from, peer)| *from == seen.here && peer.cluster_name == *cluster && peer.connected)
    };
    let findings = seen.evacuations.by_cluster.iter().filter_map(|(cluster, last)| {
        let (is_failback, word) = (last.request.as_ref().is_some_and(|it| it.is_failback), shell_word(cluster));
        let (what, verb) = if is_failback { ("failback", "failback") } else { ("evacuation", "evacuate") };
        let failed = last.moves.iter().filter(|it| it.state() == MoveState::Failed);
        let failed = BTreeMap::from_iter(failed.map(|it| (&it.namespace, it.from_cluster.as_str())));
        let left = seen.names(|it| failed.get(&it.name) == Some(&it.active.as_str()));
        let (namespaces, text, advice, command, remedy) = if is_running(last) {
            let text = format!("The {what} of cluster {cluster} is in progress: {}.", Progress::of(last));
            (Vec::new(), text, "It needs no operator.", format!("meridian {verb} {word} --watch"), Remedy::Watch)
        } else if *cluster != seen.here && !is_connected(cluster) {
            return None;
        } else if !left.is_empty() {
            let text = format!("The {what} of cluster {cluster} has left {} behind.", plural(left.len(), "namespace"));
            (left, text, "See why, and repeat it.", format!("meridian {verb} {word} --watch"), Remedy::Watch)
        } else if last.is_cluster_evacuated || !last.evacuated_namespaces.is_empty() {
            let text = format!("Cluster {cluster} is reachable, but evacuated: the quorum does not fail over to it.");
            (
                last.evacuated_namespaces.clone(),
                text,
                "Fail back once it is healthy.",
                format!("meridian failback {word}"),
                Remedy::FailBack,
            )
        } else {
            return None;
        };
        Some(Finding { command, remedy: remedy.into(), ..warning("evacuation", cluster, namespaces, text, advice) })
    });
    findings.collect()
}

/// Whether this cluster is in contact with a member of the quorum.
pub(super) fn is_heard(seen: &Observations, member: &MemberStatus) -> bool {
    member.name == seen.here || member.heard.is_some_and(|ago| duration(Some(&ago)) < MAX_SILENCE)
}

fn quorum(seen: &Observations) -> Vec<Finding> {
    let (quorum, mut findings) = (&seen.quorum, Vec::new());
    let Some(decisions) = quorum.decisions.as_ref().filter(|_| !quorum.members.is_empty()) else { return findings };
    let names = |is_concerned: &dyn Fn(&Governed, &Policy) -> bool| {
        let all =
            decisions.namespaces.iter().filter(|it| it.policy.as_ref().is_some_and(|policy| is_concerned(it, policy)));
        Vec::from_iter(all.map(|it| it.name.clone()))
    };
    let automatic = seen.automatic();
    let status = |finding| Finding { command: "meridian quorum status".into(), ..finding };
    let is_heard = |member: &&MemberStatus| is_heard(seen, member);
    let voters = Vec::from_iter(quorum.members.iter().filter(|it| it.is_voter));
    let (heard, silent): (Vec<&MemberStatus>, Vec<_>) = voters.iter().copied().partition(is_heard);
    if quorum.leader.is_empty() && silent.len() < heard.len() {
        findings.push(status(warning(
            "quorum",
            "",
            automatic.clone(),
            "The quorum is electing a leader.".into(),
            "That takes a few seconds.",
        )));
    } else if quorum.leader.is_empty() {
        let advice =
            "Bring its members back. If most are lost for good, use `meridian failover --force --without-quorum`.";
        let text = format!("Cluster {} reaches no majority of the quorum", seen.here);
        return vec![status(match automatic.is_empty() || decisions.is_paused {
            true => warning("quorum", "", automatic, format!("{text}."), advice),
            false => critical(
                "quorum",
                "",
                automatic,
                format!("{text}, so it serves no namespace with automatic failover."),
                advice,
            ),
        })];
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
                    "The quorum has {} of its {} voters; it does not hear from {silent}.",
                    heard.len(),
                    voters.len()
                ),
                "Bring them back, or replace them.",
            ),
        };
        findings.push(status(warning("quorum", "", automatic.clone(), text, advice)));
    }
    for member in quorum.members.iter().filter(is_heard).filter(|it| !it.trouble.is_empty()) {
        let (name, active) = (&member.name, seen.names(|it| it.active.as_str() == member.name));
        let text = format!("Cluster {name} reports a fault: {}.", member.trouble);
        let (command, remedy) = (format!("meridian evacuate {}", shell_word(name)), Remedy::Evacuate.into());
        findings.push(match active.is_empty() {
            true => warning("quorum", name, active, text, "Repair it; until then it is no standby."),
            false => {
                Finding { command, remedy, ..critical("quorum", name, active, text, "Repair it, or evacuate it.") }
            }
        });
    }
    let paused = names(&|it, policy| policy.mode() == Mode::Automatic && (it.is_paused || decisions.is_paused));
    if let Some(first) = paused.first() {
        let only = if decisions.is_paused { String::new() } else { format!(" -n {}", shell_word(first)) };
        let finding = warning(
            "quorum",
            "",
            paused,
            "Automatic failover is paused.".into(),
            "Resume it when the maintenance is over.",
        );
        findings.push(Finding { command: format!("meridian quorum resume{only}"), ..finding });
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

/// One finding for each reason for which namespaces lack the protection of a synchronous replica.
fn unprotected(all: &[Unprotected]) -> impl Iterator<Item = Finding> {
    let mut by_reason = BTreeMap::<_, Vec<String>>::new();
    for it in all {
        by_reason.entry((&it.reason, it.blocks_writes, &it.force_target)).or_default().push(it.namespace.clone());
    }
    by_reason.into_iter().map(|((reason, blocks_writes, target), names)| {
        let (count, first) = (plural(names.len(), "namespace"), shell_word(&names[0]));
        let (command, advice) = match (blocks_writes, target.is_empty()) {
            (true, false) => (
                format!("meridian failover {first} --to {} --force", shell_word(target)),
                "Bring that cluster back with its database, or accept the loss.",
            ),
            (true, true) => (
                format!("meridian policy {first} --durability remote"),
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
        plural(seen.quarantined.values().sum(), "replication task")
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
        if members.iter().any(|(_, it)| it.active != first.active) {
            let command =
                format!("meridian failover {} --to {}", shell_word(&first.name), shell_word(first.active.as_str()));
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

/// Streams are closed for this long when shards move between processes.
const RECONNECT_TIME: Duration = Duration::from_secs(3);
const MAX_LAG: Duration = Duration::from_secs(10);
const MAX_SILENCE: Duration = Duration::from_secs(5);
