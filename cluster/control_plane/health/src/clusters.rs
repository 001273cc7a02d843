//! The findings about clusters that are not up, each with a command that works in that state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proto::meridian::doctor::v1::{ClusterState, Finding, Remedy};
use replicator_types::command_line::CommandLine;
use replicator_types::namespace::Namespace;
use replicator_types::version::ClusterName;
use reports::text::plural;

use crate::{
    Contact, Observations, departed,
    observations::{critical, warning},
};

pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    let concerned = seen.cluster_names().filter(|it| **it == seen.here || !seen.shared_by(&[it]).is_empty());
    let findings = concerned.filter_map(|cluster| match seen.state(cluster) {
        ClusterState::Up => None,
        ClusterState::Unspecified if seen.peers[cluster].refusal().is_some() => Some(refused(seen, cluster)),
        ClusterState::Unspecified => Some(unreachable(seen, cluster, &seen.peers[cluster])),
        ClusterState::Faulty => Some(faulty(seen, cluster)),
        ClusterState::OtherDatabase => Some(other_database(seen, cluster)),
    });
    lost_majority(seen)
        .or_else(|| no_majority(seen))
        .into_iter()
        .chain(findings)
        .chain(unfinished_replacements(seen))
        .collect()
}

/// `cluster replace` takes the old cluster out of its namespaces before it adds the new one. If the command dies in between, only the
/// marks in the namespaces show that a cluster is missing.
fn unfinished_replacements(seen: &Observations) -> Vec<Finding> {
    let mut awaited = BTreeMap::<ClusterName, Vec<String>>::new();
    for namespace in seen.namespaces.iter().chain(&seen.unreplicated) {
        let entries = namespace.data.iter().filter(|(_, address)| !address.is_empty());
        for cluster in entries.filter_map(|(key, _)| key.strip_prefix(Namespace::REPLACING_PREFIX)) {
            awaited.entry(cluster.into()).or_default().push(namespace.name.clone());
        }
    }
    // A cluster cannot replace itself. And a cluster that is still in a namespace, and is not up, has a finding of its own.
    let is_reported =
        |cluster: &ClusterName| !seen.shared_by(&[cluster]).is_empty() && seen.state(cluster) != ClusterState::Up;
    awaited.retain(|cluster, _| *cluster != seen.here && !is_reported(cluster));
    let finding = |(cluster, namespaces): (ClusterName, Vec<String>)| {
        let text = format!(
            "The replacement of cluster {cluster} has not finished in {}.",
            plural(namespaces.len(), "namespace")
        );
        let advice = "If the command is no longer running, run it again.";
        Finding {
            command: CommandLine::new("cluster replace").operand(&cluster).into(),
            ..warning("database", &cluster, namespaces, text, advice)
        }
    };
    awaited.into_iter().map(finding).collect()
}

/// The majority cannot come back by itself, because too many voters answer with other stores.
fn lost_majority(seen: &Observations) -> Option<Finding> {
    let lost = Some(&seen.quorum.lost_voters).filter(|it| !it.is_empty())?;
    let text =
        format!("The quorum has lost its majority: the stores of {} are empty or were restored.", lost.join(", "));
    let advice = "Start these members on their original stores, if the stores still exist. Otherwise rebuild the quorum, and \
                  accept the loss of what only the original stores had.";
    let finding = critical("quorum", "", seen.automatic(), text, advice);
    Some(Finding { command: "meridian quorum rebuild".into(), ..finding })
}

fn no_majority(seen: &Observations) -> Option<Finding> {
    let here = seen.lacks_majority().then_some(&seen.here)?;
    let text = format!("Cluster {here} reaches no majority of the quorum, and may be the one that is cut off.");
    let advice =
        "Ask another cluster before you act. If most members are lost for good, see `meridian quorum rebuild --plan`.";
    let finding = match seen.names(|it| seen.lacks_majority_for(it) && seen.obstacle(it).is_some()) {
        none if none.is_empty() => warning("quorum", here, seen.automatic(), text, advice),
        some => {
            critical("quorum", here, some, format!("{text} It serves no namespace with automatic failover."), advice)
        }
    };
    let other = seen.peers.iter().find(|(_, it)| !it.is_answering() && !it.is_temporal);
    Some(Finding {
        command: other.map(|(name, _)| command_at(seen, name, CommandLine::new("status"))).unwrap_or_default(),
        ..finding
    })
}

fn refused(seen: &Observations, cluster: &ClusterName) -> Finding {
    let advice = "Until then nothing is replicated to it or from it. Do not fail over: it may be serving its callers.";
    critical("peers", cluster, seen.shared_by(&[cluster]), sentence(seen, cluster), advice)
}

fn unreachable(seen: &Observations, cluster: &ClusterName, contact: &Contact) -> Finding {
    let (here, heard) = (&seen.here, contact.evidence());
    let (shared, active) = (seen.shared_by(&[cluster]), active_in(seen, cluster));
    if !contact.is_silent() {
        let text = format!("The connection from {here} to {cluster} is interrupted; {heard}.");
        return warning("peers", cluster, shared, text, "If it lasts, check the network between them, and their logs.");
    }
    if seen.is_link_cut(cluster) {
        let text = format!("The link between {here} and {cluster} is cut; {heard}. Others still hear {cluster}.");
        let advice = "Repair the link. Do not fail over: the cluster may be serving its callers.";
        let finding = match active.is_empty() {
            true => warning("peers", cluster, shared, text, advice),
            false => {
                critical("peers", cluster, names(&active), format!("{text} Calls cannot be forwarded to it."), advice)
            }
        };
        return Finding { command: command_at(seen, cluster, CommandLine::new("status")), ..finding };
    }
    let doubt = match seen.reaches_nobody() {
        true => format!(" Cluster {here} reaches nobody, so it may be the one that is cut off."),
        false => String::new(),
    };
    if active.is_empty() {
        let text = format!("Cluster {cluster} is unreachable; {heard}.{doubt}");
        return warning(
            "peers",
            cluster,
            shared,
            text,
            "Bring the cluster back, or repair the link. Until then the cluster is no standby.",
        );
    }
    let text = format!(
        "Cluster {cluster} is down or cut off; {heard}. It is the active cluster of {}. What it wrote since then, or had \
         not replicated yet, is missing here.{doubt}",
        plural(active.len(), "namespace"),
    );
    let advice =
        "If it is down, fail over by force. If only the link is cut and it still serves its callers, repair the link.";
    with_failover(seen, &active, critical("peers", cluster, names(&active), text, advice))
}

fn faulty(seen: &Observations, cluster: &ClusterName) -> Finding {
    let (text, active) = (sentence(seen, cluster), active_in(seen, cluster));
    match active.is_empty() {
        true => warning(
            "store",
            cluster,
            seen.shared_by(&[cluster]),
            text,
            "Repair the store. Until then the cluster is no standby.",
        ),
        // A graceful failover needs writes there.
        false => with_failover(
            seen,
            &active,
            critical("store", cluster, names(&active), text, "Repair it, or fail over by force."),
        ),
    }
}

fn other_database(seen: &Observations, cluster: &ClusterName) -> Finding {
    let (text, active) = (sentence(seen, cluster), active_in(seen, cluster));
    if *cluster == seen.here {
        let advice = "Start it on its own database, or on a backup. If there is none, `meridian status` at a peer says what to do.";
        return critical("database", cluster, names(&active), text, advice);
    }
    if !active.is_empty() {
        let advice = "Start it on its own database. If that is lost, fail over by force, and then replace the cluster.";
        return with_failover(seen, &active, critical("database", cluster, names(&active), text, advice));
    }
    let advice = "Start it on its own database, or on a backup. If there is none, replace it.";
    // All such clusters are replaced at once, when nothing is active in them. The quorum must agree, so it needs a majority.
    let lost = Vec::from_iter(seen.peers.keys().filter(|it| seen.state(it) == ClusterState::OtherDatabase));
    let is_decidable = !seen.lacks_majority() || seen.automatic().is_empty();
    let can_replace = is_decidable && lost.iter().all(|it| active_in(seen, it).is_empty());
    let finding = warning("database", cluster, seen.shared_by(&[cluster]), text, advice);
    if !can_replace {
        return finding;
    }
    match first_split_namespace(seen, &lost) {
        None => Finding { command: CommandLine::new("cluster replace").operands(lost).into(), ..finding },
        Some((name, target)) => {
            let advice = format!("{advice} No cluster can join a split namespace, so end the split of {name} first.");
            let failover = CommandLine::new("failover").operand(name).option("--to", target);
            let command = lost.iter().fold(failover, |command, cluster| command.option("--without", cluster)).into();
            Finding { advice, command, ..finding }
        }
    }
}

/// A split namespace of which one of these clusters is a member, with one of its active clusters. Every cluster names the same one.
fn first_split_namespace<'a>(seen: &'a Observations, members: &[&ClusterName]) -> Option<(&'a str, &'a ClusterName)> {
    let shared = seen.namespaces.iter().filter(|it| members.iter().any(|cluster| it.is_on(cluster)));
    let shares = BTreeSet::from_iter(shared.map(|view| (view.name.as_str(), &view.home().cluster)));
    shares.iter().zip(shares.iter().skip(1)).find(|(share, next)| share.0 == next.0).map(|(share, _)| *share)
}

/// Adds the command that moves namespaces away from the finding's cluster, if one would succeed.
fn with_failover(seen: &Observations, active: &[&Arc<Namespace>], finding: Finding) -> Finding {
    let movable = Vec::from_iter(active.iter().filter(|it| !seen.lacks_majority_for(it)));
    let targets = movable.iter().flat_map(|it| seen.healthy_standbys(it).map(|target| (&it.name, target)));
    let Some((name, target)) = targets.min_by_key(|(name, it)| (seen.is_evacuated(it, name), **it != seen.here)) else {
        return Finding {
            advice: "Bring it back: from here, no other cluster can take its namespaces over.".into(),
            ..finding
        };
    };
    let unfenced = Vec::from_iter(movable.iter().filter(|it| seen.cannot_be_fenced(it)));
    if let [first, more @ ..] = &unfenced[..] {
        let command = CommandLine::new("quorum pause").optional("-n", more.is_empty().then_some(&first.name)).into();
        let advice = "It has not taken a lease yet, so the quorum cannot make sure that it has stopped. If it is down, pause the \
                      quorum, and then fail over by force.";
        return Finding { command, advice: advice.into(), ..finding };
    }
    let left = departed(target.as_str(), &seen.evacuations, &seen.failovers);
    let is_temporal = |cluster: &ClusterName| seen.peers.get(cluster).is_some_and(|it| it.is_temporal);
    let (command, remedy) = if is_temporal(&finding.cluster.as_str().into()) || is_temporal(target) {
        (CommandLine::new("failover").operand(name).option("--to", target), Remedy::Unspecified)
    } else if seen.is_evacuated(target, name) && movable.iter().all(|it| left.contains(&it.name)) {
        (CommandLine::new("failback").operand(target), Remedy::Evacuate)
    } else {
        (CommandLine::new("evacuate").operand(&finding.cluster), Remedy::Evacuate)
    };
    let (runner, remedy) = match seen.state(&seen.here) {
        ClusterState::Up => (&seen.here, remedy),
        _ => (target, Remedy::Unspecified),
    };
    let advice = match active.iter().all(|it| seen.expects_takeover(it)) {
        true => "The quorum is about to fail over. If it has not in a few seconds, do it by force.".into(),
        false => finding.advice.clone(),
    };
    let command = command_at(seen, runner, command.flag("--force"));
    Finding { command, remedy: remedy.into(), advice, ..finding }
}

/// A command line that goes to a cluster.
fn command_at(seen: &Observations, cluster: &ClusterName, command: CommandLine) -> String {
    command.optional("--address", seen.peers.get(cluster).map(|it| &it.address)).into()
}

fn sentence(seen: &Observations, cluster: &ClusterName) -> String {
    seen.problem(cluster).unwrap_or_default().replacen("cluster", "Cluster", 1) + "."
}

fn active_in<'a>(seen: &'a Observations, cluster: &ClusterName) -> Vec<&'a Arc<Namespace>> {
    seen.all_namespaces().filter(|it| &it.home().cluster == cluster).collect()
}

fn names(namespaces: &[&Arc<Namespace>]) -> Vec<String> {
    namespaces.iter().map(|it| it.name.clone()).collect()
}
