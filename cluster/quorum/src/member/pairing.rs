//! Who has the writes of this cluster's namespaces before callers are told of them.
//!
//! The shards begin to wait for a partner, and only when it has everything from before, too, the quorum names it: from then on
//! no other cluster may take the namespace over by itself. The other way round, the quorum first decides that there is no partner
//! any more, and only then the shards stop waiting.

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

/// What is known of the shards of this cluster, for one namespace.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pairing {
    /// They are being told of another partner.
    is_changing: bool,
    /// How often this cluster has looked at them since.
    looks: u8,
    /// At this revision the quorum was asked to name the partner, and may still do so.
    offered: Option<u64>,
    /// A partner was late. None is wanted until then.
    alone_until: Option<Steady>,
}

impl Pairing {
    /// Whether the last look was certainly taken after the last change.
    fn is_known(&self) -> bool {
        !self.is_changing && 1 < self.looks
    }
}

/// Whether a partner has everything that callers were ever promised.
fn is_complete(partner: &Partner) -> bool {
    partner.is_complete || planted(Defect::PartnerIsNamedTooEarly)
}

impl Member {
    /// The shards of this cluster wait for the partner that [`Output::Pair`] named.
    pub fn handle_paired(&mut self, namespace: NamespaceId) {
        let pairing = self.pairings.entry(namespace).or_default();
        (pairing.is_changing, pairing.looks) = (false, 0);
    }

    fn alone_until(&self, namespace: NamespaceId) -> Option<Steady> {
        self.pairings.get(&namespace).and_then(|pairing| pairing.alone_until)
    }

    /// There is another look at the shards.
    pub(super) fn look_at_pairings(&mut self) {
        for namespace in self.own.standings.keys() {
            let pairing = self.pairings.entry(*namespace).or_default();
            pairing.looks = pairing.looks.saturating_add(1);
        }
    }

    /// Namespaces whose shards wait for some partner.
    pub(super) fn paired(&self) -> BTreeSet<NamespaceId> {
        let known = self.pairings.iter().filter(|(_, pairing)| pairing.is_known());
        known.map(|(namespace, _)| *namespace).filter(|namespace| self.enforced(*namespace).is_some()).collect()
    }

    fn enforced(&self, namespace: NamespaceId) -> Option<&Partner> {
        self.own.standings.get(&namespace)?.partner.as_ref()
    }

    /// Bring shards and quorum towards the partner that is wanted.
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
                // The quorum knows it otherwise, so this is what callers were promised.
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

    /// Who should confirm writes: whoever does, as long as that goes well, or else the first that can.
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
            // Better wait for one that is gone than for none.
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
