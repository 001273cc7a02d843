//! Which cluster should be the synchronous replica of a share. [`crate::in_sync`] has the steps that lead there.
//!
//! The present replica stays until a write has waited too long for it, or until it cannot take over and another cluster can.

use replicator_types::version::ClusterName;

use crate::policy::Durability;

/// Whether the quorum would fail the share over to a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Standing {
    /// It would.
    Eligible,
    /// The policy names the cluster, but it is evacuated, or is leaving the namespace.
    Departing,
    /// The policy does not name the cluster.
    Unnamed,
}

/// A replica, or a cluster that could become one now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    pub(crate) name: &'a ClusterName,
    pub(crate) standing: Standing,
}

/// Whether the replica confirms writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Confirmations {
    Timely,
    /// A write waits too long, or the replica is silent. That may be the fault of this cluster's network.
    Missing,
    /// Writes have waited for the replica's whole timeout, through no fault of this cluster.
    Overdue,
}

/// What the active cluster knows of its share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation<'a> {
    pub(crate) durability: Durability,
    /// No ID of the share is served, because a restore has replaced the only copy.
    pub(crate) is_all_lost: bool,
    /// The replica that the log names, unless that has withdrawn.
    pub(crate) present: Option<Candidate<'a>>,
    /// Those of the present replica, or of the cluster that is entering.
    pub(crate) confirmations: Confirmations,
}

/// The replica that the log should name, and why.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Choice<'a> {
    /// The share has no writes to protect.
    Unneeded,
    /// The policy prefers to go on without a replica to waiting longer.
    GoOnAlone,
    /// The present replica works, and no better one is at hand.
    Keep(&'a ClusterName),
    /// This cluster takes the place of a replica that is missing or cannot take over, or is the first.
    Succeed(&'a ClusterName),
    /// The present replica is missing, but writes go on waiting for it.
    Await(&'a ClusterName),
    /// No cluster can be the replica now.
    Nobody,
}

impl<'a> Situation<'a> {
    /// Chooses. `successors` gives the other clusters that could enter, the preferred one first. It is rarely needed.
    pub(crate) fn choice(&self, successors: impl FnOnce() -> Vec<Candidate<'a>>) -> Choice<'a> {
        match (self.durability, self.confirmations) {
            (Durability::Local, _) => return Choice::Unneeded,
            _ if self.is_all_lost => return Choice::Unneeded,
            (Durability::Remote, Confirmations::Overdue) => return Choice::GoOnAlone,
            (Durability::Remote | Durability::RemoteOrWait, _) => {}
        }
        let working = if self.confirmations == Confirmations::Timely { self.present } else { None };
        if let Some(Candidate { name, standing: Standing::Eligible }) = working {
            return Choice::Keep(name);
        }
        let successors = successors();
        if let Some(eligible) = successors.iter().find(|it| it.standing == Standing::Eligible) {
            return Choice::Succeed(eligible.name);
        }
        // No replica could take over by itself. Then one that works is better than a change, and any change is better than none.
        if let Some(Candidate { name, standing: Standing::Departing }) = working {
            return Choice::Keep(name);
        }
        if let Some(any) = successors.first() {
            return Choice::Succeed(any.name);
        }
        match (self.present, self.durability) {
            (Some(Candidate { standing: Standing::Unnamed, .. }), Durability::Remote) | (None, _) => Choice::Nobody,
            (Some(present), _) => Choice::Await(present.name),
        }
    }
}

impl<'a> Choice<'a> {
    /// The cluster.
    pub(crate) fn replica(self) -> Option<&'a ClusterName> {
        match self {
            Self::Keep(name) | Self::Succeed(name) | Self::Await(name) => Some(name),
            Self::Unneeded | Self::GoOnAlone | Self::Nobody => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster such as `b` is eligible. `b-` is departing, and `b?` is not named by the policy.
    fn choose(durability: Durability, present: &str, confirmations: Confirmations, successors: &str) -> String {
        let names: [ClusterName; 3] = ["b".into(), "c".into(), "d".into()];
        let candidate = |word: &str| Candidate {
            name: names.iter().find(|it| word.starts_with(it.as_str())).unwrap(),
            standing: match &word[1..] {
                "" => Standing::Eligible,
                "-" => Standing::Departing,
                _ => Standing::Unnamed,
            },
        };
        let present = present.split_whitespace().next().map(candidate);
        let situation = Situation { durability, is_all_lost: false, present, confirmations };
        match situation.choice(|| successors.split_whitespace().map(candidate).collect()) {
            Choice::Keep(name) => format!("keep {name}"),
            Choice::Succeed(name) => format!("change to {name}"),
            Choice::Await(name) => format!("wait for {name}"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_replica_that_can_take_over_is_preferred_and_then_one_that_works() {
        use Confirmations::*;
        use Durability::*;
        for (durability, present, confirmations, successors, expected) in [
            (Local, "b", Timely, "c", "Unneeded"),
            (Remote, "", Timely, "", "Nobody"),
            (Remote, "", Timely, "c- d", "change to d"),
            (Remote, "b", Timely, "c", "keep b"),
            (Remote, "b-", Timely, "c", "change to c"),
            (Remote, "b-", Timely, "c-", "keep b"),
            (Remote, "b?", Timely, "c- d-", "change to c"),
            (Remote, "b?", Timely, "", "Nobody"),
            (RemoteOrWait, "b?", Timely, "", "wait for b"),
            (Remote, "b", Missing, "c", "change to c"),
            (Remote, "b-", Missing, "c-", "change to c"),
            (Remote, "b", Missing, "", "wait for b"),
            (Remote, "b", Overdue, "c", "GoOnAlone"),
            (RemoteOrWait, "b", Overdue, "c", "change to c"),
            (RemoteOrWait, "b", Overdue, "", "wait for b"),
        ] {
            let case = format!("{durability:?}, {present} is {confirmations:?}, successors: {successors}");
            assert_eq!(choose(durability, present, confirmations, successors), expected, "{case}");
        }
    }

    #[test]
    fn a_lost_share_needs_no_replica() {
        let (durability, confirmations) = (Durability::RemoteOrWait, Confirmations::Timely);
        let situation = Situation { durability, is_all_lost: true, present: None, confirmations };
        assert_eq!(situation.choice(Vec::new), Choice::Unneeded);
    }
}
