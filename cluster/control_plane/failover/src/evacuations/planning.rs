//! Decides from the clusters' surveys where each namespace goes.

use std::collections::{BTreeMap, BTreeSet};

use documents::evacuations::evacuated_clusters;
use proto::meridian::evacuation::v1::{
    Evacuation, EvacuationRequest, Evacuations, Move, MoveState, Selector, Share, Survey, SurveyedNamespace,
};
use replicator::{placement::IdSet, version::ClusterName};

use super::survey::names;

/// The inputs of a plan.
pub(super) struct Planner<'a> {
    request: &'a EvacuationRequest,
    known: &'a Evacuations,
    /// By cluster, of those that have responded.
    surveys: &'a BTreeMap<ClusterName, Survey>,
    /// By cluster and namespace.
    index: BTreeMap<(&'a str, &'a str), &'a SurveyedNamespace>,
    /// The Temporal clusters, which are not surveyed.
    pub(super) temporal: BTreeSet<ClusterName>,
    /// The clusters that respond and are not healthy, each with its problem.
    pub(super) unfit: BTreeMap<ClusterName, String>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        request: &'a EvacuationRequest,
        known: &'a Evacuations,
        surveys: &'a BTreeMap<ClusterName, Survey>,
    ) -> Self {
        let all = surveys.iter().flat_map(|(cluster, survey)| {
            survey.namespaces.iter().map(|it| ((cluster.as_str(), it.name.as_str()), it))
        });
        Self { request, known, surveys, index: all.collect(), temporal: BTreeSet::new(), unfit: BTreeMap::new() }
    }

    /// Why a cluster can be neither a target nor the source of a graceful move.
    fn problem(&self, cluster: &ClusterName) -> Option<String> {
        if self.temporal.contains(cluster) {
            return Some(format!("cluster {cluster} is Temporal: use `meridian migrate switch` or `back`"));
        }
        let silence = || (!self.surveys.contains_key(cluster)).then(|| format!("cluster {cluster} does not respond"));
        self.unfit.get(cluster).cloned().or_else(silence)
    }

    /// The plan, without its number, time and author.
    pub(super) fn plan(&self) -> Evacuation {
        let mut newest: BTreeMap<&str, &[SurveyedNamespace]> = BTreeMap::new();
        for shares in
            self.surveys.values().flat_map(|survey| survey.namespaces.chunk_by(|one, other| one.name == other.name))
        {
            let known = newest.entry(&shares[0].name).or_insert(shares);
            *known = if known[0].failover_version < shares[0].failover_version { shares } else { known };
        }
        let (mut replicated, unreplicated): (Vec<_>, Vec<_>) =
            newest.into_values().flatten().partition(|it| 1 < it.clusters.len());
        replicated.sort_by_key(|it| (it.group.is_empty(), &it.group, it.position));
        let units = replicated.chunk_by(|one, other| !one.group.is_empty() && one.group == other.group);
        let moves: Vec<Move> = units.flat_map(|unit| self.moves_of(unit)).collect();
        let last = self.known.by_cluster.get(&self.request.cluster).cloned().unwrap_or_default();
        let is_whole = self.request.selector.as_ref().is_none_or(|selector| *selector == Selector::default());
        let moving = BTreeSet::from_iter(moves.iter().map(|it| &it.namespace));
        let absent = BTreeSet::from_iter(health::evacuated_namespaces(&last));
        let evacuated = match self.request.is_failback {
            true if is_whole => BTreeSet::new(),
            // Among them are those that were to leave, and have not.
            true => (&absent - &moving)
                .into_iter()
                .filter(|name| !self.request.selector.as_ref().is_some_and(|it| names(it, name)))
                .collect(),
            false => &absent | &moving,
        };
        let mut shares = BTreeMap::<String, IdSet>::new();
        let planned = moves.iter().map(|it| (&it.namespace, IdSet::from_wire(&it.ids).unwrap_or_default()));
        for (name, ids) in health::evacuated_ids(&last).filter(|(name, _)| evacuated.contains(name)).chain(planned) {
            let known = shares.entry(name.clone()).or_default();
            *known = known.union(&ids);
        }
        Evacuation {
            request: Some(self.request.clone()),
            shares: partial_shares(shares),
            evacuated_namespaces: evacuated.into_iter().cloned().collect(),
            is_cluster_evacuated: !self.request.is_failback && (is_whole || last.is_cluster_evacuated),
            unreplicated_namespaces: unreplicated.into_iter().map(|it| it.name.clone()).collect(),
            moves,
            ..Evacuation::default()
        }
    }

    /// The moves of namespaces that stay together. A target that has blockers is better than none: they may pass.
    fn moves_of(&self, unit: &[&SurveyedNamespace]) -> Vec<Move> {
        let EvacuationRequest { cluster, to_cluster, is_failback, .. } = self.request;
        let candidates: Vec<ClusterName> = match (*is_failback, to_cluster.is_empty()) {
            (true, _) => vec![cluster.as_str().into()],
            (false, false) => vec![to_cluster.as_str().into()],
            (false, true) => unit[0].clusters.iter().filter(|it| *it != cluster).map(|it| it.as_str().into()).collect(),
        };
        let exclusion = |to: &ClusterName| unit.iter().find_map(|namespace| self.exclusion(namespace, to));
        let is_blocked = |to: &ClusterName| unit.iter().any(|namespace| !self.blockers(namespace, to).is_empty());
        let eligible = candidates.iter().filter(|to| exclusion(to).is_none());
        let target = eligible.min_by_key(|to| (self.is_evacuated(unit[0], to), is_blocked(to)));
        let plan = |namespace: &&SurveyedNamespace| {
            let from = &ClusterName::from(namespace.active_cluster.as_str());
            let planned = Move {
                namespace: namespace.name.clone(),
                from_cluster: from.to_string(),
                group: namespace.group.clone(),
                old_version: namespace.failover_version,
                ids: namespace.ids.clone(),
                ..Move::default()
            };
            let Some(to) = target else {
                let reason = Vec::from_iter(candidates.iter().filter_map(exclusion)).join("; ");
                return Move { state: MoveState::Failed.into(), reason, ..planned };
            };
            let exposure =
                self.index.get(&(from.as_str(), &namespace.name)).and_then(|it| it.exposures.get(to.as_str())).copied();
            let outage = (!self.surveys.contains_key(from))
                .then(|| self.surveys[to].contacts.get(from.as_str()).copied().unwrap_or_default());
            let planned = Move {
                to_cluster: to.to_string(),
                reason: self.blockers(namespace, to).join("; "),
                exposure,
                outage,
                ..planned
            };
            match self.problem(from).filter(|_| !self.request.is_forced) {
                Some(reason) => Move { state: MoveState::Failed.into(), reason, ..planned },
                None => planned,
            }
        };
        unit.iter().map(plan).collect()
    }

    /// Why a cluster cannot be the target.
    fn exclusion(&self, namespace: &SurveyedNamespace, to: &ClusterName) -> Option<String> {
        let is_named = self.request.is_failback || !self.request.to_cluster.is_empty();
        if !namespace.clusters.iter().any(|it| it == to.as_str()) {
            return Some(format!("namespace {} is not replicated to {to}", namespace.name));
        }
        // An evacuated cluster is better than one that is down.
        let is_excluded = self.is_evacuated(namespace, to)
            && !is_named
            && self.problem(&namespace.active_cluster.as_str().into()).is_none();
        self.problem(to).or_else(|| is_excluded.then(|| format!("cluster {to} is evacuated")))
    }

    fn is_evacuated(&self, namespace: &SurveyedNamespace, cluster: &ClusterName) -> bool {
        evacuated_clusters(self.known, &namespace.name).contains(cluster)
    }

    fn blockers(&self, namespace: &SurveyedNamespace, to: &ClusterName) -> Vec<String> {
        let unknown = || vec![format!("cluster {to} lacks the latest record of the namespace")];
        self.index.get(&(to.as_str(), namespace.name.as_str())).map_or_else(unknown, |it| it.blockers.clone())
    }
}

/// The shares that are not a whole namespace.
pub(super) fn partial_shares(shares: BTreeMap<String, IdSet>) -> BTreeMap<String, Share> {
    shares
        .into_iter()
        .filter(|(_, ids)| !ids.is_all())
        .map(|(name, ids)| (name, Share { ids: ids.to_wire() }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The namespaces `bank` and `shop`, a group, and `mail` are active in `a`, and also in `b` and `c`. `own` is only in `a`.
    fn surveys(responding: &str, blocked: (&str, &str)) -> BTreeMap<ClusterName, Survey> {
        let survey = |cluster: &str| {
            let namespace = |(name, group, position): (&str, &str, u32)| SurveyedNamespace {
                name: name.into(),
                active_cluster: "a".into(),
                clusters: ["a", "b", "c"].into_iter().take(if name == "own" { 1 } else { 3 }).map(Into::into).collect(),
                group: group.into(),
                position,
                blockers: Vec::from_iter(((cluster, name) == blocked).then(|| "it lags".into())),
                ..SurveyedNamespace::default()
            };
            let all = [("bank", "pay", 2), ("mail", "", 0), ("shop", "pay", 1), ("own", "", 0)];
            Survey {
                namespaces: all.into_iter().take(if cluster == "a" { 4 } else { 3 }).map(namespace).collect(),
                ..Survey::default()
            }
        };
        responding.split(' ').map(|cluster| (cluster.into(), survey(cluster))).collect()
    }

    fn request() -> EvacuationRequest {
        EvacuationRequest { cluster: "a".into(), ..EvacuationRequest::default() }
    }

    fn moves(request: &EvacuationRequest, known: &Evacuations, surveys: &BTreeMap<ClusterName, Survey>) -> Vec<String> {
        let line = |it: &Move| {
            format!(
                "{} {} {}",
                it.namespace,
                if it.state() == MoveState::Failed { "-" } else { &it.to_cluster },
                it.reason
            )
        };
        Planner::new(request, known, surveys).plan().moves.iter().map(|it| line(it).trim_end().to_owned()).collect()
    }

    #[test]
    fn a_group_goes_in_order_to_the_first_cluster_that_is_ready_for_all() {
        let none = Evacuations::default();
        assert_eq!(moves(&request(), &none, &surveys("a b c", ("b", "bank"))), ["shop c", "bank c", "mail b"]);
        assert_eq!(moves(&request(), &none, &surveys("a b", ("b", "bank"))), ["shop b", "bank b it lags", "mail b"]);
        assert_eq!(Planner::new(&request(), &none, &surveys("a b", ("", ""))).plan().unreplicated_namespaces, ["own"]);
    }

    #[test]
    fn only_force_takes_from_a_cluster_that_does_not_respond() {
        let (none, surveys) = (Evacuations::default(), surveys("b c", ("", "")));
        assert_eq!(moves(&request(), &none, &surveys)[2], "mail - cluster a does not respond");
        assert_eq!(moves(&EvacuationRequest { is_forced: true, ..request() }, &none, &surveys)[2], "mail b");
    }

    #[test]
    fn an_evacuated_cluster_is_a_target_only_if_it_is_named() {
        let known = Evacuations {
            by_cluster: [("b".into(), Evacuation { is_cluster_evacuated: true, ..Default::default() })].into(),
        };
        let (all, two) = (surveys("a b c", ("", "")), surveys("a b", ("", "")));
        assert_eq!(moves(&request(), &known, &all)[2], "mail c");
        assert_eq!(moves(&request(), &known, &two)[2], "mail - cluster b is evacuated; cluster c does not respond");
        assert_eq!(moves(&EvacuationRequest { to_cluster: "b".into(), ..request() }, &known, &all)[2], "mail b");
    }

    #[test]
    fn namespaces_stay_evacuated_until_a_failback_asks_for_them() {
        let earlier =
            Evacuation { evacuated_namespaces: vec!["old".into()], is_cluster_evacuated: true, ..Default::default() };
        let (known, surveys) = (Evacuations { by_cluster: [("a".into(), earlier)].into() }, surveys("a b", ("", "")));
        let after = |is_failback, pattern: Option<&str>| {
            let selector = pattern.map(|it| Selector { patterns: vec![it.into()], ..Selector::default() });
            let plan = Planner::new(&EvacuationRequest { is_failback, selector, ..request() }, &known, &surveys).plan();
            (plan.evacuated_namespaces.join(" "), plan.is_cluster_evacuated)
        };
        assert_eq!(after(false, Some("*")), ("bank mail old shop".into(), true));
        assert_eq!(after(true, Some("s*")), ("old".into(), false));
        assert_eq!(after(true, Some("old")), (String::new(), false));
        assert_eq!(after(true, None), (String::new(), false));
    }
}
