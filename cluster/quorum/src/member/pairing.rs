//! Manages the synchronous replicas of this cluster's namespaces, which receive each write before it is acknowledged.
//!
//! The shards first start waiting for a replica. Only when it also has all earlier writes does the quorum record it:
//! from then on no other cluster may take over the namespace automatically. In the other direction, the quorum first
//! decides that there is no synchronous replica, and only then do the shards stop waiting.

use std::collections::BTreeSet;

use replicator_types::{
    defects::{Defect, planted},
    ids::NamespaceId,
    version::ClusterName,
};

use super::{Member, Output, Wish};
use crate::{
    decisions::{Governed, Tenancy},
    order::{Order, What},
    policy::Durability,
    reports::Partner,
    timing::{LONELY, Steady},
};

/// What is known about this cluster's shards, for one namespace.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pairing {
    /// The shards are being switched to another synchronous replica.
    is_changing: bool,
    /// How often this cluster has checked the shards since then.
    looks: u8,
    /// The revision at which the replica was proposed to the quorum, which may still commit it.
    offered: Option<u64>,
    /// A synchronous replica was late. None is selected until this time.
    alone_until: Option<Steady>,
}

impl Pairing {
    /// Whether the last check certainly happened after the last change.
    fn is_known(&self) -> bool {
        !self.is_changing && 1 < self.looks
    }
}

/// Whether a synchronous replica has every write that was ever acknowledged.
fn is_complete(partner: &Partner) -> bool {
    partner.is_complete || planted(Defect::PartnerIsNamedTooEarly)
}

impl Member {
    /// Reports that this cluster's shards wait for the synchronous replica that [`Output::Pair`] named.
    pub fn handle_paired(&mut self, namespace: NamespaceId) {
        let pairing = self.pairings.entry(namespace).or_default();
        (pairing.is_changing, pairing.looks) = (false, 0);
    }

    fn alone_until(&self, namespace: NamespaceId) -> Option<Steady> {
        self.pairings.get(&namespace).and_then(|pairing| pairing.alone_until)
    }

    /// Counts another check of the shards.
    pub(super) fn look_at_pairings(&mut self) {
        for namespace in self.own.standings.keys() {
            let pairing = self.pairings.entry(*namespace).or_default();
            pairing.looks = pairing.looks.saturating_add(1);
        }
    }

    /// Namespaces whose shards wait for a synchronous replica.
    pub(super) fn paired(&self) -> BTreeSet<NamespaceId> {
        let known = self.pairings.iter().filter(|(_, pairing)| pairing.is_known());
        known.map(|(namespace, _)| *namespace).filter(|namespace| self.enforced(*namespace).is_some()).collect()
    }

    fn enforced(&self, namespace: NamespaceId) -> Option<&Partner> {
        self.own.standings.get(&namespace)?.partner.as_ref()
    }

    /// Reconciles the shards and the quorum with the desired synchronous replica.
    pub(super) fn pair(&mut self) {
        if self.me.versions.is_none() {
            return;
        }
        let decisions = self.decisions().clone();
        for (id, governed) in &decisions.namespaces {
            let is_leased = decisions.is_leased(governed);
            let is_settled = governed.tenancy == Tenancy::Held(self.incarnation) || !is_leased;
            let is_known = self.pairings.get(id).is_some_and(Pairing::is_known);
            if governed.holder != self.me.name || !is_settled || !is_known || self.yielded.contains_key(id) {
                continue;
            }
            let enforced = self.enforced(*id).cloned();
            if enforced.as_ref().is_some_and(|partner| partner.is_late)
                && let Some(pairing) = self.pairings.get_mut(id)
            {
                pairing.alone_until = Some(self.now + LONELY);
            }
            let wanted = if is_leased { self.wanted_partner(*id, governed, enforced.as_ref()) } else { None };
            let name = enforced.as_ref().map(|partner| &partner.name);
            let is_offered = self.pairings.get(id).is_some_and(|pairing| pairing.offered == Some(governed.revision));
            match (&governed.partner, &enforced) {
                // The shards disagree with the quorum, whose record is what callers were guaranteed.
                (Some(partner), _) if name != Some(partner) => self.change_partner(*id, Some(partner.clone())),
                (Some(partner), _) if wanted.as_ref() != Some(partner) => self.wish_pair(*id, governed, None),
                (Some(_), _) => {}
                (None, _) if name != wanted.as_ref() && is_offered => self.wish_pair(*id, governed, None),
                (None, _) if name != wanted.as_ref() => self.change_partner(*id, wanted),
                (None, Some(partner)) if is_complete(partner) && !partner.is_late => {
                    self.wish_pair(*id, governed, wanted);
                }
                (None, _) => {}
            }
        }
    }

    fn change_partner(&mut self, namespace: NamespaceId, partner: Option<ClusterName>) {
        let pairing = self.pairings.entry(namespace).or_default();
        (pairing.is_changing, pairing.looks) = (true, 0);
        self.outbox.now(Output::Pair(namespace, partner));
    }

    /// The desired synchronous replica: the current one while it is healthy, otherwise the first eligible cluster.
    fn wanted_partner(&self, id: NamespaceId, governed: &Governed, enforced: Option<&Partner>) -> Option<ClusterName> {
        let durability = governed.policy.durability;
        if durability == Durability::Local {
            return None;
        }
        let moment = self.moment();
        let is_well = |name: &ClusterName| *name != self.me.name && moment.ailment(id, governed, name).is_none();
        let known = enforced.filter(|partner| !partner.is_late && is_well(&partner.name)).map(|partner| &partner.name);
        let near = self.own.standings.get(&id).map(|standing| &standing.near);
        let is_alone = self.alone_until(id).is_some_and(|until| self.now < until);
        let mut order = governed.policy.order.iter();
        let next = order.find(|name| !is_alone && near.is_some_and(|near| near.contains(name)) && is_well(name));
        match known.or(next) {
            // Waiting for an unavailable replica is better than waiting for none.
            None if durability == Durability::RemoteOrWait => {
                let first = governed.policy.order.iter().find(|name| **name != self.me.name);
                enforced.map(|partner| &partner.name).or(first).cloned()
            }
            found => found.cloned(),
        }
    }

    fn wish_pair(&mut self, namespace: NamespaceId, governed: &Governed, partner: Option<ClusterName>) {
        let (revision, ours) = (governed.revision, partner.clone());
        let what = What::Pair { namespace, revision, partner: ours };
        if self.wishes.values().any(|wish: &Wish| wish.order.what == what) {
            return;
        }
        if partner.is_some()
            && let Some(pairing) = self.pairings.get_mut(&namespace)
        {
            pairing.offered = Some(revision);
        }
        let why = match &partner {
            Some(_) => "it has everything that was acknowledged".to_owned(),
            None => format!("cluster {} no longer confirms writes", governed.partner.as_ref().unwrap_or(&self.me.name)),
        };
        let (at, who, ticket) = (self.wall, self.me.name.to_string(), self.entropy.next_u64() | 1);
        self.want(Order { at, who, why, ticket, what }, false, false);
    }
}
