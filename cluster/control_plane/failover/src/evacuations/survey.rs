//! What one cluster contributes to the plan of an evacuation. No cluster knows all namespaces, and only the active one knows
//! what is not replicated yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use monitoring::lags::PeerLag;
use proto::meridian::evacuation::v1::{EvacuationRequest, GetSurveyRequest, Selector, Survey, SurveyedNamespace};
use replicator::{
    namespace::{GroupMembership, Namespace, NamespaceState, workers::matches_pattern},
    placement::{IdSet, NamedPlacement},
    version::ClusterName,
};
use takeover_readiness::{
    requirements,
    requirements::{Takeover, Waivers},
};
use tokio::time::{sleep, timeout};

use crate::{Failovers, outage};

impl Failovers {
    pub(super) async fn survey(&self, asked: &GetSurveyRequest) -> Survey {
        let (request, lags) = (asked.request.clone().unwrap_or_default(), self.reconciler.lags.by_peer().await);
        if request.is_failback {
            self.log_handovers().await;
        }
        let selected = select(self.driver.metadata.namespaces().list(), &request, &asked.namespaces);
        let waivers = Waivers {
            lost_clusters: request.without_clusters.iter().map(|it| it.as_str().into()).collect(),
            is_automatic: false,
        };
        let surveyed = Vec::from_iter(
            selected.iter().map(|namespace| self.survey_namespace(namespace, &lags, &waivers, &request)),
        );
        let surveyed: Vec<_> = stream::iter(surveyed).buffered(CONCURRENCY).collect().await;
        let namespaces = selected
            .iter()
            .zip(surveyed)
            .flat_map(|(namespace, whole)| {
                let ids = moving_ids(namespace, asked);
                Vec::from_iter(namespace.placement.shares_of(&ids).map(|(from, ids)| SurveyedNamespace {
                    active_cluster: from.to_string(),
                    clusters: self.preferred_clusters(namespace, &ids),
                    ids: ids.to_wire(),
                    ..whole.clone()
                }))
            })
            .collect();
        let contacts = lags.iter().map(|(peer, lag)| (peer.to_string(), outage::outage(lag))).collect();
        Survey { namespaces, contacts }
    }

    /// Until its source has logged a handover, the target's entry looks like that of a forced failover, which a failback
    /// would undo.
    async fn log_handovers(&self) {
        let (driver, here) = (&self.driver, self.driver.metadata.clusters().own().name.clone());
        let is_ending = || {
            driver.metadata.namespaces().list().iter().any(|it| !it.is_active_in(&here) && driver.running.drives(it.id))
        };
        let _ = timeout(MAX_WAIT, async {
            while is_ending() {
                sleep(MAX_WAIT / 50).await;
            }
        })
        .await;
        driver.log.store(&self.reconciler.lags, &driver.quorum.decisions()).await;
    }

    async fn survey_namespace(
        &self,
        namespace: &Namespace,
        lags: &BTreeMap<Arc<str>, PeerLag>,
        waivers: &Waivers,
        request: &EvacuationRequest,
    ) -> SurveyedNamespace {
        let here = self.driver.metadata.clusters().own().name.clone();
        let GroupMembership { group, position } =
            GroupMembership::of(&namespace.data).unwrap_or(GroupMembership { group: String::new(), position: 0 });
        let mut surveyed = SurveyedNamespace {
            name: namespace.name.clone(),
            failover_version: namespace.placement.highest().version.0,
            group,
            position,
            ..SurveyedNamespace::default()
        };
        if namespace.has_share_in(&here) {
            for (peer, lag) in lags.iter().filter(|(peer, _)| namespace.is_on(&ClusterName::from(&***peer))) {
                let unreplicated = lag.unreplicated.get(&namespace.id).cloned().unwrap_or_default();
                let is_complete = lag.is_complete && !lag.has_gap && !lag.resyncing.contains(&namespace.id);
                surveyed
                    .exposures
                    .insert(peer.to_string(), self.exposure(&(&**peer).into(), &unreplicated, is_complete));
            }
        }
        if !namespace.is_active_in(&here) {
            let mut target = self.driver.inspector().local(namespace).await;
            if !request.is_forced {
                target.serving_obstacle = self.serving_obstacle(namespace).await.unwrap_or_default();
            }
            let target = &target;
            surveyed.blockers =
                requirements::blockers(&Takeover { namespace, to: &here, target, active: None, waivers }.unmet());
        }
        surveyed
    }

    /// For some IDs of one share: the synchronous replica comes first, then the orders of their placement and of the policy.
    fn preferred_clusters(&self, namespace: &Namespace, ids: &IdSet) -> Vec<String> {
        let decisions = self.driver.quorum.decisions();
        let governed = decisions.namespaces.get(&namespace.id);
        let replica = governed.and_then(|it| it.part(ids)?.sync_replica).map(|it| it.to_string());
        let of_policy = governed.into_iter().flat_map(|it| &it.policy.order).map(ToString::to_string);
        let preferred =
            Vec::from_iter(replica.into_iter().chain(NamedPlacement::order_of(&namespace.data, ids)).chain(of_policy));
        let mut clusters = Vec::from_iter(namespace.members().map(ToString::to_string));
        clusters.sort_by_key(|cluster| preferred.iter().position(|it| it == cluster).unwrap_or(usize::MAX));
        clusters
    }
}

/// The namespaces that a request is about. `absent`: those that a failback brings back.
fn select(mut all: Vec<Arc<Namespace>>, request: &EvacuationRequest, absent: &[String]) -> Vec<Arc<Namespace>> {
    let (cluster, selector) =
        (ClusterName::from(request.cluster.as_str()), request.selector.clone().unwrap_or_default());
    all.retain(|it| {
        it.state != NamespaceState::Deleted
            && it.is_on(&cluster)
            && it.active_clusters().any(|active| (*active == cluster) != request.is_failback)
    });
    let absent = BTreeSet::from_iter(absent);
    let is_chosen = |it: &Namespace| matches(&selector, it) && (!request.is_failback || absent.contains(&it.name));
    let group = |it: &Namespace| GroupMembership::of(&it.data).map(|membership| membership.group);
    let groups = BTreeSet::from_iter(all.iter().filter(|it| is_chosen(it)).filter_map(|it| group(it)));
    all.retain(|it| is_chosen(it) || group(it).is_some_and(|group| groups.contains(&group)));
    all
}

/// The share that leaves the cluster, or what has yet to return of it.
fn moving_ids(namespace: &Namespace, asked: &GetSurveyRequest) -> IdSet {
    let Some(request) = &asked.request else { return IdSet::NONE };
    let there = namespace.placement.share_of(&request.cluster.as_str().into());
    let left = asked.shares.get(&namespace.name).map_or(IdSet::ALL, |it| IdSet::from_wire(&it.ids).unwrap_or_default());
    if request.is_failback { left.without(&there) } else { there }
}

pub(super) fn matches(selector: &Selector, namespace: &Namespace) -> bool {
    (selector.patterns.is_empty() || selector.patterns.iter().any(|pattern| matches_pattern(pattern, &namespace.name)))
        && selector.labels.iter().all(|(key, value)| namespace.data.get(key) == Some(value))
}

/// Whether a selector selects a namespace by its name alone.
pub(super) fn names(selector: &Selector, name: &str) -> bool {
    selector.labels.is_empty() && selector.patterns.iter().any(|pattern| matches_pattern(pattern, name))
}

const CONCURRENCY: usize = 16;

/// For a handover that has switched to be confirmed.
const MAX_WAIT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use replicator::{ids::NamespaceId, version::FailoverVersion};

    use super::*;

    #[test]
    fn a_selected_namespace_brings_its_group() {
        let namespace = |(name, active, data): (&str, &str, &[(&str, &str)])| {
            let clusters = vec![active.into(), if active == "a" { "b" } else { "a" }.into()];
            let mut namespace =
                Namespace::global(NamespaceId::from_bytes([1; 16]), name, clusters, FailoverVersion(1), Duration::MAX);
            namespace.data = data.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
            Arc::new(namespace)
        };
        let (gold, grouped) = (("tier", "gold"), (GroupMembership::KEY, "pay/1"));
        let all = [
            ("shop", "a", &[gold, grouped][..]),
            ("bank", "a", &[grouped]),
            ("mail", "a", &[]),
            ("away", "b", &[gold]),
            ("own", "b", &[]),
        ];
        let selected = |is_failback, patterns: &[&str], label: Option<(&str, &str)>| {
            let labels = label.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
            let selector = Some(Selector { patterns: patterns.iter().map(|it| (*it).into()).collect(), labels });
            let request = EvacuationRequest { cluster: "a".into(), is_failback, selector, ..Default::default() };
            Vec::from_iter(
                select(all.map(namespace).into(), &request, &["away".into(), "mail".into()])
                    .iter()
                    .map(|it| it.name.clone()),
            )
        };
        assert_eq!(selected(false, &[], None), ["shop", "bank", "mail"]);
        assert_eq!(selected(false, &[], Some(gold)), ["shop", "bank"]);
        assert_eq!(selected(false, &["m*", "away"], None), ["mail"]);
        assert_eq!(selected(true, &[], None), ["away"]);
    }
}
