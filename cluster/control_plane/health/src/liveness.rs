//! Whether a failover may treat a cluster as lost, or rely on it.

use proto::meridian::doctor::v1::ClusterState;
use replicator_types::version::ClusterName;

use crate::{Observations, verdicts::HEARSAY_AGE};

/// What is known of a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Liveness {
    /// It answers, and reports no fault.
    Up,
    /// It is silent here, and another member hears it.
    HeardByOthers,
    /// It reports that it cannot write.
    CannotWrite,
    /// Nobody hears it, or its database is gone.
    Down,
    /// It is silent here, and this cluster may be the one that is cut off.
    Unknown,
    /// The next few heartbeats will tell.
    Undecided,
}

impl Liveness {
    /// Whether the cluster can hand nothing over.
    #[must_use]
    pub fn is_lost(self) -> bool {
        matches!(self, Self::CannotWrite | Self::Down)
    }
}

impl Observations {
    /// What is known of a cluster. One that an operator has disconnected is down. So is the silent one of two clusters without a
    /// witness: nobody could tell its loss from a cut link, and the operator who asks the other one has judged it.
    #[must_use]
    pub fn liveness(&self, cluster: &ClusterName) -> Liveness {
        let silent = match (self.state(cluster), self.peers.get(cluster)) {
            (ClusterState::Up, _) => return Liveness::Up,
            (ClusterState::Faulty, _) => return Liveness::CannotWrite,
            (ClusterState::OtherDatabase, _) | (ClusterState::Unspecified, None) => return Liveness::Down,
            (ClusterState::Unspecified, Some(contact)) if contact.is_answering() => return Liveness::Up,
            (ClusterState::Unspecified, Some(contact)) => contact,
        };
        let is_first_heartbeat_open = silent.last_answer.is_none() && !silent.has_failed;
        let mut reports = self.peers.values().filter_map(|it| it.report());
        let is_hearsay_open = silent.last_answer.is_some_and(|age| age <= HEARSAY_AGE)
            && reports.any(|it| it.answering.iter().any(|name| name == cluster.as_str()));
        let has_third_party = 1 < self.peers.len() || 2 < self.quorum.members.len();
        match () {
            () if !silent.is_silent() || is_first_heartbeat_open => Liveness::Undecided,
            () if self.is_link_cut(cluster) => Liveness::HeardByOthers,
            () if is_hearsay_open => Liveness::Undecided,
            () if self.is_down(cluster) || !has_third_party => Liveness::Down,
            () => Liveness::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::meridian::{doctor::v1::Heartbeat, quorum::v1::MemberStatus};
    use replicator_types::time::proto_duration;

    use super::*;
    use crate::Contact;

    fn silent_for(seconds: u64) -> Contact {
        Contact { last_answer: Some(Duration::from_secs(seconds)), has_failed: true, ..Contact::default() }
    }

    fn answering(hears: &[&str], fault: &str) -> Contact {
        let answering = hears.iter().map(ToString::to_string).collect();
        let heartbeat = Heartbeat { answering, fault: fault.into(), ..Heartbeat::default() };
        Contact { last_answer: Some(Duration::ZERO), heartbeat: Some(heartbeat), ..Contact::default() }
    }

    /// What `b` knows of `a`. `heard`: if there is a witness `w`, the members whose reports arrive.
    fn judge(a: Contact, c: Option<Contact>, heard: Option<&str>) -> Liveness {
        let mut seen = Observations { here: "b".into(), ..Observations::default() };
        seen.peers.extend([("a".into(), a)].into_iter().chain(c.map(|c| ("c".into(), c))));
        let member = |name: &str, heard: &str| MemberStatus {
            name: name.into(),
            is_voter: true,
            heard: heard.contains(name).then(|| proto_duration(Duration::ZERO)),
            ..MemberStatus::default()
        };
        seen.quorum.members.extend(heard.into_iter().flat_map(|heard| ["a", "b", "w"].map(|name| member(name, heard))));
        seen.liveness(&"a".into())
    }

    #[test]
    fn a_cluster_is_down_only_if_no_third_party_says_otherwise() {
        let cases = [
            ("it answers", judge(answering(&[], ""), None, None), Liveness::Up),
            ("its database hangs", judge(answering(&[], "no commit"), None, None), Liveness::CannotWrite),
            ("this process is new", judge(Contact::default(), None, None), Liveness::Undecided),
            ("it may be restarting", judge(silent_for(1), None, None), Liveness::Undecided),
            ("there is nobody to ask", judge(silent_for(4), None, None), Liveness::Down),
            ("the witness hears it", judge(silent_for(4), None, Some("abw")), Liveness::HeardByOthers),
            ("the witness does not", judge(silent_for(4), None, Some("bw")), Liveness::Down),
            ("b is alone", judge(silent_for(4), None, Some("b")), Liveness::Unknown),
            ("c may not have noticed", judge(silent_for(4), Some(answering(&["a"], "")), None), Liveness::Undecided),
            ("c hears it", judge(silent_for(7), Some(answering(&["a"], "")), None), Liveness::HeardByOthers),
            ("c does not", judge(silent_for(4), Some(answering(&[], "")), None), Liveness::Down),
            ("c is silent too", judge(silent_for(4), Some(silent_for(4)), None), Liveness::Unknown),
        ];
        for (case, found, expected) in cases {
            assert_eq!(found, expected, "{case}");
        }
    }
}
