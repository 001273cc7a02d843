//! Decides what may be written for one damaged run. [`planning`](super::planning) gathers the evidence, and carries the verdict out.
//!
//! | What is intact here | What proves the content |
//! | --- | --- |
//! | The record and the items | Their checksums prove the events, from whichever cluster. Tasks follow from the state. |
//! | Less | A peer's copy that matches its own checksums, if it has [all that this cluster has acknowledged](replicator::workflow::copies). |
//!
//! A run that was rolled back matches its checksums. Only the rows that follow from its state give it away: its tasks, its pointer and
//! its visibility record. So those are written anew only after the peers were asked: otherwise the repair would erase the evidence,
//! and an activity that has completed since would run again.
//!
//! The type parameter `C` stands for a peer's copy of the run.

use integrity::Fault;
use proto::meridian::verification::v1::Remedy;
use replicator::{version::ClusterName, workflow::copies::Objection};

/// The evidence about a run whose record and items match their checksums.
#[derive(Clone, Copy, Debug)]
pub(super) struct IntactState<'a, C> {
    pub(super) remedy: Remedy,
    pub(super) occasion: Occasion,
    pub(super) role: Role,
    pub(super) is_open: bool,
    /// Whether it is open, and no zombie.
    pub(super) is_running: bool,
    /// What is wrong with its other rows.
    pub(super) faults: &'a [Fault],
    pub(super) pointer: Pointer,
    /// The namespace has other clusters, and none has answered.
    pub(super) are_peers_silent: bool,
    /// Every other cluster has said that it does not have the run.
    pub(super) is_only_copy: bool,
    /// A copy with the original of events that were [written again](super::contradictions) here.
    pub(super) original: Option<C>,
    /// A copy with all the events of this cluster, and more.
    pub(super) longer_copy: Option<C>,
    /// A peer that has had the run, and has it no longer.
    pub(super) eraser: Option<&'a ClusterName>,
}

/// Why a run is inspected.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Occasion {
    /// The scrubber or a reader has met a fault.
    Fault,
    /// The run differs from a peer's copy, or an operator has named a remedy. The peers are asked even if the run has no fault.
    Comparison,
}

/// What this cluster is for the run's workflow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    Active,
    Standby,
}

/// The workflow's current-run pointer, compared with that of a peer which has the same state of the run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Pointer {
    /// Nothing speaks against it.
    Plausible,
    /// The run is current at the peer, and no run is current here.
    Missing,
    /// The run is current at the peer, and an earlier run is current here.
    Outdated,
}

/// What is wrong with a run whose state is intact.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Diagnosis<'a, C> {
    /// It has gone on from an older state, and this copy has the events that it had first.
    RewrittenEvents(C),
    /// It is open here, although this peer has erased it.
    ErasedBy(&'a ClusterName),
    /// Some of its rows are missing or wrong.
    Faults,
    NoCurrentRun,
    EarlierRunIsCurrent,
}

/// What is done about a [`Diagnosis`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Treatment<C> {
    /// Write the other rows anew, from the state.
    Rebuild,
    /// The same, once the peers that have erased the run have taken it back. Otherwise it would run without a replica.
    Revive,
    /// Take this copy, which has all the events of this cluster.
    CatchUp(C),
    /// Give up the later events of this cluster for this copy.
    TakeOriginal(C),
    Discard,
    /// The run ends for good, so its parent and its callers must stop waiting for it.
    TerminateBeforeDiscard,
    /// Only an operator may give up events.
    RefuseToGiveUpEvents,
    /// The state may be an old one, and no peer can tell.
    RefuseWithoutPeers,
    /// With new tasks, the run would run a second time.
    RefuseToRunAgain,
}

impl<'a, C: Copy> IntactState<'a, C> {
    /// What is wrong, and what to do about it. `None`: the run is not damaged.
    pub(super) fn verdict(&self) -> Option<(Diagnosis<'a, C>, Treatment<C>)> {
        self.diagnosis().map(|diagnosis| (diagnosis, self.treatment(diagnosis)))
    }

    /// Whether rows are missing that make the run go on.
    pub(super) fn lacks_tasks(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault, Fault::Tasks(_) | Fault::Pointer))
    }

    fn diagnosis(&self) -> Option<Diagnosis<'a, C>> {
        if let Some(original) = self.original {
            return Some(Diagnosis::RewrittenEvents(original));
        }
        // If the active cluster executes the run and has its tasks, it is the peer that has lost rows.
        let is_compared_standby = self.occasion == Occasion::Comparison && self.role == Role::Standby;
        let may_be_revived = self.is_open && (self.lacks_tasks() || is_compared_standby);
        match (self.eraser, self.faults, self.occasion, self.pointer) {
            (Some(eraser), ..) if may_be_revived => Some(Diagnosis::ErasedBy(eraser)),
            (_, [_, ..], ..) => Some(Diagnosis::Faults),
            (_, [], Occasion::Comparison, Pointer::Missing) => Some(Diagnosis::NoCurrentRun),
            (_, [], Occasion::Comparison, Pointer::Outdated) => Some(Diagnosis::EarlierRunIsCurrent),
            (_, [], Occasion::Comparison, Pointer::Plausible) | (_, [], Occasion::Fault, _) => None,
        }
    }

    fn treatment(&self, diagnosis: Diagnosis<'a, C>) -> Treatment<C> {
        // A run that is not its workflow's current run takes no request.
        let is_executed = self.is_running && self.role == Role::Active && !self.faults.contains(&Fault::Pointer);
        match (diagnosis, self.remedy) {
            (Diagnosis::Faults, Remedy::Discard) if is_executed && self.is_only_copy => {
                Treatment::TerminateBeforeDiscard
            }
            (_, Remedy::Discard) => Treatment::Discard,
            (Diagnosis::RewrittenEvents(_), Remedy::Unspecified) => Treatment::RefuseToGiveUpEvents,
            (Diagnosis::RewrittenEvents(original), Remedy::Accept) => Treatment::TakeOriginal(original),
            (Diagnosis::ErasedBy(_), Remedy::Accept) => match (self.role, self.treatment_of_rows()) {
                (Role::Active, Treatment::Rebuild) => Treatment::Revive,
                // `--accept` keeps a run by giving it new tasks. A standby that has its tasks would gain nothing from that write.
                (Role::Standby, _) if !self.lacks_tasks() => Treatment::RefuseToRunAgain,
                (_, treatment) => treatment,
            },
            (Diagnosis::ErasedBy(_), Remedy::Unspecified) => Treatment::RefuseToRunAgain,
            (Diagnosis::Faults | Diagnosis::NoCurrentRun | Diagnosis::EarlierRunIsCurrent, _) => {
                self.treatment_of_rows()
            }
        }
    }

    fn treatment_of_rows(&self) -> Treatment<C> {
        let may_be_rolled_back = self.lacks_tasks() || self.faults.contains(&Fault::Visibility);
        let needs_confirmation = may_be_rolled_back && self.is_open && self.remedy != Remedy::Accept;
        match self.longer_copy {
            Some(copy) if may_be_rolled_back => Treatment::CatchUp(copy),
            _ if needs_confirmation && self.are_peers_silent => Treatment::RefuseWithoutPeers,
            _ => Treatment::Rebuild,
        }
    }
}

/// The evidence about a run whose record or items are damaged or missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostState<'a, C> {
    pub(super) remedy: Remedy,
    /// Whether any row here refers to the run: its record, a task, the pointer or its visibility record.
    pub(super) has_traces: bool,
    /// The most advanced copy.
    pub(super) best: Option<Offer<'a, C>>,
}

/// A peer's copy, compared with what is left here.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offer<'a, C> {
    pub(super) copy: C,
    pub(super) is_open: bool,
    /// Whether this cluster's version vector shows that it has had the run.
    pub(super) was_here: bool,
    pub(super) objection: Option<Objection<'a>>,
    pub(super) shortfall: Shortfall,
}

/// What this cluster is known to have that a copy lacks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Shortfall {
    Nothing,
    /// Events that the record names.
    Events,
    /// Events after the end of the copy. No record says where they end.
    UnnamedEvents,
    /// The events that this cluster had buffered when the peer took the run over.
    Buffer,
}

/// What is done about a run without an intact state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Replacement<'a, C> {
    /// The run is gone, as it should be.
    Unneeded,
    /// Take this copy, and give up what it lacks.
    Take(C, Shortfall),
    Discard,
    RefuseWithoutCopy,
    RefuseCopy(C, Objection<'a>),
    /// The run was erased here, and is open at the peer.
    RefuseToRunAgain,
}

impl<'a, C: Copy> LostState<'a, C> {
    /// What to do.
    pub(super) fn verdict(&self) -> Replacement<'a, C> {
        match (self.remedy, self.best) {
            (Remedy::Discard, _) | (_, None) if !self.has_traces => Replacement::Unneeded,
            (Remedy::Discard, _) => Replacement::Discard,
            (_, None) => Replacement::RefuseWithoutCopy,
            (Remedy::Accept, Some(offer)) => Replacement::Take(offer.copy, offer.shortfall),
            (Remedy::Unspecified, Some(offer)) => {
                // An erasure leaves no trace. So a run that was here, and of which nothing is left, is over.
                let is_erased = offer.was_here && !self.has_traces;
                match offer.objection {
                    _ if is_erased && offer.is_open => Replacement::RefuseToRunAgain,
                    _ if is_erased => Replacement::Unneeded,
                    Some(objection) => Replacement::RefuseCopy(offer.copy, objection),
                    None => Replacement::Take(offer.copy, Shortfall::Nothing),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict about an open run in the active cluster, whose peers answer, after each of these words has changed the evidence.
    fn of_intact_state(words: &str) -> String {
        let (peer, has) = (ClusterName::from("b"), |word: &str| words.split(' ').any(|it| it == word));
        let faults = [
            ("tasks", Fault::Tasks(1)),
            ("pointer", Fault::Pointer),
            ("listing", Fault::Visibility),
            ("events", Fault::Events(String::new())),
        ];
        let faults = Vec::from_iter(faults.into_iter().filter(|(word, _)| has(word)).map(|(_, fault)| fault));
        let evidence = IntactState {
            remedy: remedy(words),
            occasion: if has("compared") { Occasion::Comparison } else { Occasion::Fault },
            role: if has("standby") { Role::Standby } else { Role::Active },
            is_open: !has("closed"),
            is_running: !has("closed"),
            is_only_copy: has("alone"),
            faults: &faults,
            pointer: match (has("no-current"), has("old-current")) {
                (true, _) => Pointer::Missing,
                (_, true) => Pointer::Outdated,
                _ => Pointer::Plausible,
            },
            are_peers_silent: has("silent"),
            original: has("rewritten").then_some(1),
            longer_copy: has("behind").then_some(2),
            eraser: has("erased").then_some(&peer),
        };
        match evidence.verdict() {
            None => "intact".into(),
            Some((Diagnosis::ErasedBy(peer), treatment)) => format!("ErasedBy({peer}): {treatment:?}"),
            Some((diagnosis, treatment)) => format!("{diagnosis:?}: {treatment:?}"),
        }
    }

    fn remedy(words: &str) -> Remedy {
        match words.rsplit(' ').next() {
            Some("--accept") => Remedy::Accept,
            Some("--discard") => Remedy::Discard,
            _ => Remedy::Unspecified,
        }
    }

    #[test]
    fn a_state_that_matches_its_checksums_is_trusted_unless_it_may_be_an_old_one() {
        for (evidence, expected) in [
            ("compared", "intact"),
            ("compared behind", "intact"),
            ("compared --discard", "intact"),
            ("events", "Faults: Rebuild"),
            ("events behind", "Faults: Rebuild"),
            ("events silent", "Faults: Rebuild"),
            ("events --discard", "Faults: Discard"),
            ("events alone --discard", "Faults: TerminateBeforeDiscard"),
            ("events alone closed --discard", "Faults: Discard"),
            ("events alone standby --discard", "Faults: Discard"),
            ("pointer alone --discard", "Faults: Discard"),
            // Rows that follow from the state are wrong.
            ("tasks", "Faults: Rebuild"),
            ("tasks behind", "Faults: CatchUp(2)"),
            ("pointer behind", "Faults: CatchUp(2)"),
            ("listing behind", "Faults: CatchUp(2)"),
            ("tasks silent", "Faults: RefuseWithoutPeers"),
            ("listing silent", "Faults: RefuseWithoutPeers"),
            ("tasks silent closed", "Faults: Rebuild"),
            ("tasks silent --accept", "Faults: Rebuild"),
            ("no-current", "intact"),
            ("compared no-current", "NoCurrentRun: Rebuild"),
            ("compared old-current", "EarlierRunIsCurrent: Rebuild"),
            // A peer has erased the run.
            ("compared erased", "intact"),
            ("listing erased standby", "Faults: Rebuild"),
            ("tasks erased closed", "Faults: Rebuild"),
            ("tasks erased", "ErasedBy(b): RefuseToRunAgain"),
            ("tasks erased --accept", "ErasedBy(b): Revive"),
            ("tasks erased behind --accept", "ErasedBy(b): CatchUp(2)"),
            ("tasks erased standby --accept", "ErasedBy(b): Rebuild"),
            ("compared erased standby", "ErasedBy(b): RefuseToRunAgain"),
            ("compared erased standby --accept", "ErasedBy(b): RefuseToRunAgain"),
            ("compared erased standby --discard", "ErasedBy(b): Discard"),
            // A peer has other events under the same IDs.
            ("tasks erased rewritten", "RewrittenEvents(1): RefuseToGiveUpEvents"),
            ("compared rewritten --accept", "RewrittenEvents(1): TakeOriginal(1)"),
            ("compared rewritten --discard", "RewrittenEvents(1): Discard"),
        ] {
            assert_eq!(of_intact_state(evidence), expected, "{evidence}");
        }
    }

    #[test]
    fn a_lost_state_is_replaced_only_by_a_copy_without_objection() {
        for (evidence, expected) in [
            ("", "Unneeded"),
            ("traces", "RefuseWithoutCopy"),
            ("traces --accept", "RefuseWithoutCopy"),
            ("traces --discard", "Discard"),
            ("copy --discard", "Unneeded"),
            ("copy", "Take(1, Nothing)"),
            ("traces copy was-here", "Take(1, Nothing)"),
            ("traces copy short", "RefuseCopy(1, EndsEarly)"),
            ("traces copy short --accept", "Take(1, Events)"),
            ("copy was-here", "RefuseToRunAgain"),
            ("copy was-here short closed", "Unneeded"),
            ("copy was-here --accept", "Take(1, Nothing)"),
        ] {
            let has = |word| evidence.split(' ').any(|it| it == word);
            let offer = Offer {
                copy: 1,
                is_open: !has("closed"),
                was_here: has("was-here"),
                objection: has("short").then_some(Objection::EndsEarly),
                shortfall: if has("short") { Shortfall::Events } else { Shortfall::Nothing },
            };
            let best = has("copy").then_some(offer);
            let state = LostState { remedy: remedy(evidence), has_traces: has("traces"), best };
            assert_eq!(format!("{:?}", state.verdict()), expected, "{evidence}");
        }
    }
}
