//! Sends packets to other members, around a broken link if necessary ([`crate::links`]).

use proto::meridian::quorum::{v1 as wire, v1::packet::Body};

use super::Member;
use crate::{
    member::outbox::Output,
    peer::{Group, MemberId},
};

impl Member {
    /// Sends a message that depends on the state, once that state is durable.
    pub(super) fn send(&mut self, to: MemberId, body: Body) {
        self.packets(to, body).into_iter().for_each(|output| self.outbox.push_after_write(output));
    }

    /// Sends a transient message immediately.
    pub(super) fn send_now(&mut self, to: MemberId, body: Body) {
        self.packets(to, body).into_iter().for_each(|output| self.outbox.push_now(output));
    }

    /// Passes on a packet for another member. A packet is relayed at most once.
    pub(super) fn relay(&mut self, packet: &wire::Packet) {
        if packet.group != self.group.id || packet.is_relayed || self.outdated.contains(&MemberId(packet.to)) {
            return;
        }
        if let Some(peer) = self.decisions().members.get(&MemberId(packet.to)).cloned() {
            self.outbox.push_now(Output::Send(peer, Box::new(wire::Packet { is_relayed: true, ..packet.clone() })));
        }
    }

    /// The direct link is always tried, so that its repair is noticed.
    fn packets(&self, to: MemberId, body: Body) -> Vec<Output> {
        let (members, inviter) = (&self.decisions().members, self.inviter.as_ref().filter(|inviter| inviter.id == to));
        let Some(peer) = members.get(&to).or(inviter).filter(|_| !self.outdated.contains(&to)) else {
            return Vec::new();
        };
        let sender = matches!(body, Body::Message(_)).then(|| (&self.me).into());
        let (Group { generation, id: group }, from, body) = (self.group, self.me.id.0, Some(body));
        let packet = Box::new(wire::Packet { group, generation, from, to: to.0, sender, body, is_relayed: false });
        let relay = self.links.relay(self.me.id, to, &self.reports, self.now).and_then(|via| members.get(&via));
        let relayed = relay.map(|via| Output::Send(via.clone(), packet.clone()));
        [Output::Send(peer.clone(), packet)].into_iter().chain(relayed).collect()
    }
}
