//! What has happened, in one line: "a is down; shop moved to b 20 s ago; nothing lost".

use std::{collections::BTreeSet, time::Duration};

use proto::meridian::{
    doctor::v1::{Availability, ClusterState, Finding, NamespaceHealth},
    timeline::v1::FailoverEntry,
    verification::v1::{Damage, Sacrifice, Scrubs},
};
use replicator_types::{
    namespace::{Holds, Namespace},
    time::Timestamp,
};
use reports::{text::plural, time::format_duration};

use crate::{
    Observations,
    damage::REPAIR_SHOWN_FOR,
    departures::{is_unplanned, latest},
};

pub(crate) fn of(seen: &Observations, namespaces: &[NamespaceHealth], findings: &[Finding]) -> String {
    let names_of = |is_included: &dyn Fn(&Namespace) -> bool| {
        BTreeSet::from_iter(seen.all_namespaces().filter(|it| is_included(it)).map(|it| &it.name))
    };
    let soft_deleted = names_of(&Namespace::is_soft_deleted);
    let held = names_of(&|it| Holds(&it.data).in_force(seen.now).next().is_some());
    let stopped = [(&soft_deleted, "soft-deleted"), (&held, "held")].map(|(names, words)| {
        (!names.is_empty()).then(|| format!("{words}: {}", few(&Vec::from_iter(names.iter().copied()))))
    });
    let service = [(Availability::NotServed, "not served"), (Availability::Unspecified, "unknown")].map(
        |(availability, words)| {
            let names = namespaces.iter().filter(|it| it.availability() == availability).map(|it| &it.name);
            let names = Vec::from_iter(names.filter(|name| !soft_deleted.contains(name)));
            (!names.is_empty()).then(|| format!("{words}: {}", few(&names)))
        },
    );
    let unserved = Vec::from_iter(service.into_iter().flatten().chain(only_in_lost_clusters(seen)));
    let parts = Vec::from_iter(
        clusters(seen)
            .into_iter()
            .chain(failovers(seen, unserved.is_empty()))
            .chain(unrecorded(seen))
            .chain(unserved)
            .chain(stopped.into_iter().flatten()),
    );
    match (parts.is_empty(), findings.len()) {
        (true, 0) => format!("Nothing is down: {} served.", plural(namespaces.len(), "namespace")),
        (true, count) => format!("All namespaces are served, with {}.", plural(count, "warning")),
        (false, _) => parts.join("; ") + ".",
    }
}

fn clusters(seen: &Observations) -> Vec<String> {
    let here = &seen.here;
    if seen.lacks_majority() {
        let whom = if seen.reaches_nobody() { "nobody" } else { "no majority" };
        return vec![format!("{here} reaches {whom}, and may be the one that is cut off")];
    }
    let clusters = seen.cluster_names().filter_map(|name| match seen.state(name) {
        ClusterState::Up => {
            let member = seen.quorum.members.iter().find(|it| it.name == name.as_str() && seen.hears(it))?;
            (!member.trouble.is_empty()).then(|| format!("{name} reports a fault"))
        }
        ClusterState::Faulty => Some(format!("{name} cannot write")),
        ClusterState::OtherDatabase => Some(format!("{name} has another database")),
        ClusterState::Unspecified if seen.peers[name].refusal().is_some() => {
            Some(format!("{name} has a data format that is too old"))
        }
        ClusterState::Unspecified if seen.is_down(name) => Some(format!("{name} is down")),
        ClusterState::Unspecified if seen.is_link_cut(name) => {
            Some(format!("the link between {here} and {name} is cut"))
        }
        ClusterState::Unspecified if seen.reaches_nobody() => Some(format!("{name} is down, or {here} is cut off")),
        ClusterState::Unspecified => Some(format!("{name} does not respond")),
    });
    let witnesses =
        seen.quorum.members.iter().filter(|it| seen.is_witness(&it.name.as_str().into()) && !seen.hears(it));
    let state = |is_denied| if is_denied { "runs, but calls are denied" } else { "is down" };
    clusters.chain(witnesses.map(|it| format!("witness {} {}", it.name, state(!it.denial.is_empty())))).collect()
}

/// The namespaces of which this cluster knows only from the last heartbeat of a peer that is lost.
fn only_in_lost_clusters(seen: &Observations) -> impl Iterator<Item = String> {
    let lost = seen.peers.iter().filter(|(name, _)| seen.state(name) != ClusterState::Up && !seen.is_link_cut(name));
    lost.filter_map(|(name, contact)| {
        let count = contact.heartbeat.as_ref().map(|it| it.unreplicated_namespaces).filter(|count| 0 < *count)?;
        Some(format!("only in {name}: {}", plural(count, "namespace")))
    })
}

/// The failovers that an outage has caused, while it lasts and a little longer.
fn news(seen: &Observations) -> Vec<&FailoverEntry> {
    let current = BTreeSet::from_iter(seen.namespaces.iter().map(|it| (&it.name, it.home().cluster.as_str())));
    let is_news = |it: &&FailoverEntry| {
        let source = seen.cluster_names().find(|name| name.as_str() == it.from_cluster);
        is_unplanned(it)
            && current.contains(&(&it.namespace, it.to_cluster.as_str()))
            && (source.is_some_and(|name| seen.state(name) != ClusterState::Up)
                || (it.is_automatic || it.outage.is_some()) && age(seen, it) < NEWS_AGE)
    };
    latest(seen.failovers.entries.iter()).filter(is_news).collect()
}

fn age(seen: &Observations, failover: &FailoverEntry) -> Duration {
    seen.now.since(failover.time.unwrap_or_default().into())
}

/// What some failovers have cost.
enum Loss<'a> {
    /// This cluster has not been heard since, so its last writes are unknown.
    Unsettled(&'a str),
    /// So many writes have arrived after their failover.
    Late(usize),
    /// This cluster has taken over, and has damaged runs or has given writes up.
    Damaged(&'a str),
    Nothing,
}

impl<'a> Loss<'a> {
    fn of(moves: &[&'a FailoverEntry], scrubs: &Scrubs) -> Self {
        let is_damaged = |moved: &&&FailoverEntry| scrubs.damage.iter().any(|it| may_have_cost_writes(it, moved));
        let lossy = || moves.iter().filter(|it| !it.is_lossless && it.writes_paused.is_none());
        match (lossy().find(|it| !it.is_settled), lossy().map(|it| it.late_tasks).sum::<i64>()) {
            (Some(open), _) => Self::Unsettled(&open.from_cluster),
            (None, 0) => moves.iter().find(is_damaged).map_or(Self::Nothing, |it| Self::Damaged(&it.to_cluster)),
            (None, late) => Self::Late(late.try_into().unwrap_or(0)),
        }
    }
}

/// Whether damage in the target of a failover leaves it open that the target has every write.
fn may_have_cost_writes(damage: &Damage, failover: &FailoverEntry) -> bool {
    let [found, moved] = [damage.time, failover.time].map(|time| Timestamp::from(time.unwrap_or_default()));
    let lacks_writes = match damage.sacrifice() {
        Sacrifice::Unspecified => false,
        Sacrifice::Pending => true,
        // An older loss is no news about this failover.
        Sacrifice::Final => moved.since(found) < REPAIR_SHOWN_FOR,
    };
    let is_of_target = damage.cluster == failover.to_cluster && damage.namespace == failover.namespace;
    is_of_target && (lacks_writes || !damage.obstacle.is_empty())
}

/// The failovers of which the headline says that they have lost nothing.
pub(crate) fn lossless_failovers(seen: &Observations) -> Vec<FailoverEntry> {
    let moves = news(seen);
    match Loss::of(&moves, &seen.scrubs) {
        Loss::Nothing => moves.into_iter().cloned().collect(),
        Loss::Unsettled(_) | Loss::Late(_) | Loss::Damaged(_) => Vec::new(),
    }
}

/// "Nothing lost" speaks for the whole deployment, so it is said only if `is_all_served`.
fn failovers(seen: &Observations, is_all_served: bool) -> Option<String> {
    let moves = news(seen);
    let ago = match moves.iter().map(|it| age(seen, it)).min()? {
        age if age.as_secs() < 120 => format!("{} s", age.as_secs()),
        age => format_duration(age),
    };
    let loss = match Loss::of(&moves, &seen.scrubs) {
        Loss::Unsettled(source) => format!("what {source} had not replicated is missing"),
        Loss::Damaged(target) => format!("damage in {target} may have cost writes"),
        Loss::Nothing if is_all_served => "nothing lost".into(),
        Loss::Nothing => "what moved is complete".into(),
        Loss::Late(writes) => format!("{} arrived late", plural(writes, "write")),
    };
    let targets = Vec::from_iter(BTreeSet::from_iter(moves.iter().map(|it| it.to_cluster.as_str()))).join(" and ");
    Some(format!("{} moved to {targets} {ago} ago; {loss}", few(&Vec::from_iter(moves.iter().map(|it| &it.namespace)))))
}

/// A cluster that cannot write still lists itself as active.
fn unrecorded(seen: &Observations) -> Option<String> {
    let moved = seen.namespaces.iter().filter(|it| seen.outdated.contains(&it.id));
    let (names, targets): (Vec<_>, BTreeSet<_>) = moved.map(|it| (&it.name, it.home().cluster.as_str())).unzip();
    let targets = Vec::from_iter(targets).join(" and ");
    (!names.is_empty()).then(|| format!("{} moved to {targets}, which {} has not recorded", few(&names), seen.here))
}

fn few(namespaces: &[&String]) -> String {
    match namespaces {
        [one] => (*one).clone(),
        [one, other] => format!("{one} and {other}"),
        all => plural(all.len(), "namespace"),
    }
}

const NEWS_AGE: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damage_of_the_target_that_is_open_or_recent_withdraws_nothing_lost() {
        let at = |hours: u64| Some((Timestamp::ZERO + Duration::from_secs(hours * 3600)).into());
        let failover =
            FailoverEntry { to_cluster: "b".into(), namespace: "shop".into(), time: at(100), ..Default::default() };
        for (cluster, obstacle, sacrifice, hours, expected) in [
            ("b", "", Sacrifice::Unspecified, 100, false),
            ("b", "no copy", Sacrifice::Unspecified, 1, true),
            ("a", "no copy", Sacrifice::Unspecified, 100, false),
            ("b", "", Sacrifice::Pending, 1, true),
            ("b", "", Sacrifice::Final, 1, false),
            ("b", "", Sacrifice::Final, 99, true),
            ("b", "", Sacrifice::Final, 200, true),
        ] {
            let damage = Damage {
                cluster: cluster.into(),
                namespace: "shop".into(),
                obstacle: obstacle.into(),
                sacrifice: sacrifice.into(),
                time: at(hours),
                ..Damage::default()
            };
            assert_eq!(may_have_cost_writes(&damage, &failover), expected, "{damage:?}");
        }
    }
}
