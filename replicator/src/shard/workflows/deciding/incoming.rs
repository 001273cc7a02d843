//! Admits and applies the tasks of peers.

use alloc::{boxed::Box, collections::BTreeMap};

use super::Turn;
use crate::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, TaskId},
    io::Report,
    ndc::RunClock,
    shard::{
        decisions::{Deletion, StopReason},
        erasure::RemovalReason,
        quarantine::Quarantine,
        receiver::Receiver,
        tombstones::Tombstones,
        work::{InboundOrigin, InboundTask, Work},
        workflows::{
            admission::{Admission, AdmissionFacts, Blocker, admit},
            slot::Fetch,
        },
    },
    stability::{Backup, VersionVector},
    stream::{
        Incoming, erased_rivals,
        incoming::IncomingKind,
        outcome::{Applied, BranchSwitch, Obstacle, Received},
        receive, relay, salvage, survivor, whole_run,
    },
    task::{ExpiredBranch, Removal},
    time::Timestamp,
    version::FailoverVersion,
    workflow::transaction::{changes::TransactionPolicy, draft::Draft, postponed::Postponed},
};

/// The components that are consulted to admit a peer's task.
pub(crate) struct AdmissionContext<'a> {
    receiver: &'a Receiver,
    quarantine: &'a Quarantine,
    pub(super) tombstones: &'a Tombstones,
    vector: Option<&'a VersionVector>,
    /// The store has existed at least since this time.
    existed_since: Timestamp,
}

impl<'a> AdmissionContext<'a> {
    pub(crate) fn new(
        receiver: &'a Receiver,
        quarantine: &'a Quarantine,
        tombstones: &'a Tombstones,
        vector: Option<&'a VersionVector>,
        existed_since: Timestamp,
    ) -> Self {
        Self { receiver, quarantine, tombstones, vector, existed_since }
    }
}

impl Turn {
    /// Acts on the decision of [`admit`] for a peer's task.
    pub(super) fn admit_inbound(
        &mut self,
        draft: &mut Draft<'_>,
        mut inbound: Box<InboundTask>,
        fetching: &mut BTreeMap<RunId, Fetch>,
        context: &AdmissionContext<'_>,
    ) {
        let tombstones = context.tombstones;
        let is_orphaned = core::mem::take(&mut inbound.incoming.is_orphaned);
        if is_orphaned && self.discard_orphan(draft, &mut inbound.incoming, tombstones) {
            return self.finish_incoming(inbound);
        }
        let from = inbound.stream.cluster;
        let task = inbound.incoming.task;
        let own_version = match inbound.origin {
            InboundOrigin::Requested(_) => None,
            _ => version_of_expired_runs(draft, &inbound.incoming, context.existed_since),
        };
        let facts = AdmissionFacts {
            was_skipped: context.quarantine.was_removed(&inbound.origin),
            is_redelivered: context.receiver.is_redelivered(&inbound)
                || planted(Defect::TaskIsConfirmedUnstored) && task.0 % 16 == 0
                || is_covered(draft, &inbound.incoming, context.vector, context.receiver.backup_of(inbound.stream)),
            is_loaded: draft.runs.contains_key(&inbound.incoming.run.run),
            own_version,
            tombstones,
            is_from_temporal: draft.topology.is_temporal(from),
            blocker: &|run| match blocking_fetch(fetching, run) {
                Some(fetched) => Some(Blocker::Fetch(fetched)),
                // Any cluster's task may bring a removed run back.
                None if tombstones.removal(run).is_some() => {
                    context.quarantine.contains_run(run).then_some(Blocker::Quarantine)
                }
                None => context.quarantine.blocks(run, from, task).then_some(Blocker::Quarantine),
            },
        };
        if !facts.is_redelivered {
            self.note_expired_branch(draft, &inbound.incoming, tombstones);
        }
        match admit(&mut inbound, &facts) {
            Admission::Apply => {
                let workflow = draft.key;
                let removal_of = |run| tombstones.removal(&RunKey { workflow: workflow.clone(), run });
                if self.policy.is_none()
                    && erased_rivals::promote_continuation(draft, inbound.incoming.run.run, removal_of)
                {
                    self.postpone(Work::Incoming(inbound), Postponed::AfterWrite);
                } else {
                    self.decide(draft, Work::Incoming(inbound));
                }
            }
            Admission::Skipped => {}
            Admission::Wait(Blocker::Fetch(run)) => {
                fetching.get_mut(&run).expect("the fetch is in flight").waiting.push_back(*inbound);
            }
            Admission::Wait(Blocker::Quarantine) => self.decisions.to_quarantine.push(*inbound),
            Admission::Stale => match self.receive_stale(draft, &inbound.incoming, tombstones) {
                Ok(()) => {
                    self.remove_peers_copy(&inbound, &facts);
                    self.finish_incoming(inbound);
                }
                Err(until) => self.postpone(Work::Incoming(inbound), until),
            },
        }
    }

    /// Handles a task for a run that is erased here. Such a task may still change which of the stored runs is current.
    fn receive_stale(
        &self,
        draft: &mut Draft<'_>,
        incoming: &Incoming,
        tombstones: &Tombstones,
    ) -> Result<(), Postponed> {
        let has_ended_chain = tombstones.ended_chain(draft.key, incoming.run.run);
        let may_change_current_run = has_ended_chain || incoming.successor().is_some();
        if may_change_current_run && self.policy == Some(TransactionPolicy::Active) {
            return Err(Postponed::AfterWrite);
        }
        erased_rivals::receive_for_erased_run(draft, incoming, has_ended_chain)
    }

    /// Names a branch in the report whose beginning no store has. Returns whether nothing else is left of the task.
    fn discard_orphan(&mut self, draft: &Draft<'_>, incoming: &mut Incoming, tombstones: &Tombstones) -> bool {
        let run = incoming.run.run;
        let (remote, batches) = match &incoming.kind {
            IncomingKind::History(history) => (&history.versions, &history.batches[..]),
            IncomingKind::Reference { versions, .. } => (versions, &[][..]),
            IncomingKind::Activity { .. } | IncomingKind::Deletion { .. } => return true,
        };
        if !batches.is_empty() || !tombstones.has_expired_branch(&incoming.run, remote.last().version) {
            self.decisions.expired_branches.push((run, erased_rivals::orphaned_branch(draft, run, remote, batches)));
        }
        incoming.strip_deleted_runs(false, |other, _| other == run)
    }

    /// Tells the peers to remove their copies of a run that ends with an event of this cluster's present version, and that was
    /// removed here. Without a tombstone, nothing else would.
    fn remove_peers_copy(&mut self, inbound: &InboundTask, facts: &AdmissionFacts<'_>) {
        let (IncomingKind::History(history), run) = (&inbound.incoming.kind, &inbound.incoming.run) else { return };
        let last = history.versions.last();
        let is_known = facts.tombstones.removal(run).is_some_and(|removal| removal.covers(last));
        let is_last_part = history.batches.last().is_some_and(|batch| batch.last() == last.event_id);
        if facts.own_version == Some(last.version) && is_last_part && !is_known {
            self.decisions.deletions.push(Deletion {
                run: run.run,
                completed_task: None,
                removal: Some(Removal::from_versions(history.versions.clone())),
                reason: RemovalReason::StaleCopy,
            });
        }
    }

    /// Records a conflict for the report if it cannot be resolved, because this cluster or the peer has removed the run.
    fn note_expired_branch(&mut self, draft: &Draft<'_>, incoming: &Incoming, tombstones: &Tombstones) {
        let run = &incoming.run;
        let Some((remote, branch)) = erased_rivals::unmerged_branches(draft, incoming, tombstones.removal(run)) else {
            return;
        };
        let version = remote.last().version;
        let is_same =
            |(other, noted): &(RunId, ExpiredBranch)| *other == run.run && noted.remote.last().version == version;
        let is_known =
            tombstones.has_expired_branch(run, version) || self.decisions.expired_branches.iter().any(is_same);
        if !is_known {
            self.decisions.expired_branches.push((run.run, branch));
        }
    }

    pub(super) fn decide_incoming(&mut self, draft: &mut Draft<'_>, inbound: Box<InboundTask>) {
        if draft.namespace.is_removed() {
            return self.finish_incoming(inbound);
        }
        let stop = match self.apply_incoming(draft, &inbound) {
            Ok(()) => return self.finish_incoming(inbound),
            Err(Obstacle::Postponed(until)) => StopReason::Postponed(Work::Incoming(inbound), until),
            Err(Obstacle::MissingEvents { after, before }) => StopReason::MissingEvents(inbound, (after, before)),
            Err(Obstacle::FetchBeforeTerminate { run, after }) => StopReason::MissingRunEnd(inbound, run, after),
            Err(Obstacle::Refused(reason)) => StopReason::Rejected(inbound, reason),
        };
        self.decisions.stop = Some(stop);
    }

    fn apply_incoming(&mut self, draft: &mut Draft<'_>, inbound: &InboundTask) -> Result<(), Obstacle> {
        let run = inbound.incoming.run.run;
        let buffer = whole_run::lost_buffer(draft, run);
        match receive::receive(draft, &inbound.incoming)? {
            Received::Duplicate => return Ok(()),
            Received::Applied(applied) => {
                self.decisions.resync_tasks.extend(whole_run::rescue_signals(draft, run, buffer));
                self.report_applied(inbound, applied);
                self.remove_or_relay(draft, inbound);
            }
            Received::Deleted(removal) => self.remove_for_peer(draft, inbound, removal)?,
            // The deletion is acknowledged with the write that sends the run back.
            Received::Survives(last) => {
                self.decisions.resync_tasks.extend(survivor::resend_to_peers(draft, run, last)?)
            }
        }
        self.policy = Some(TransactionPolicy::Passive);
        Ok(())
    }

    fn report_applied(&mut self, inbound: &InboundTask, Applied { digest_differs, conflict, lost }: Applied) {
        let run = || inbound.incoming.run.clone();
        let reports = &mut self.decisions.reports;
        // Tasks that leave quarantine may be applied in a different order than they arrived, so an activity's state may
        // still be missing.
        if digest_differs && !matches!(inbound.origin, InboundOrigin::Quarantined(_)) {
            reports.push(Report::DigestDiffers { run: run(), from: inbound.stream.cluster });
        }
        if let Some(BranchSwitch { winner, loser }) = conflict {
            reports.push(Report::Conflict { run: run(), won: winner, lost: loser });
        }
        if 0 < lost.events {
            let (events, bytes, versions) = (lost.events, lost.bytes, lost.versions);
            reports.push(Report::EventsLost { run: run(), events, bytes, versions });
        }
        reports.extend(progress_report(inbound));
    }

    /// Removes a run that an applied task has wrongly reopened. Otherwise passes the task on to the peers that need it.
    fn remove_or_relay(&mut self, draft: &mut Draft<'_>, inbound: &InboundTask) {
        let run = inbound.incoming.run.run;
        let from = inbound.stream.cluster;
        if let removal @ Some(_) = erased_rivals::removal_of_reopened(draft, run) {
            let reason = RemovalReason::Peer(from);
            self.decisions.deletions.push(Deletion { run, completed_task: None, removal, reason });
        } else if self.relay.includes(draft.topology, &inbound.incoming, from) {
            self.decisions.resync_tasks.extend(relay::tasks(draft, &inbound.incoming, from));
        }
    }

    fn remove_for_peer(
        &mut self,
        draft: &mut Draft<'_>,
        inbound: &InboundTask,
        removal: Removal,
    ) -> Result<(), Postponed> {
        let run = inbound.incoming.run.run;
        if let Some(salvaged) = salvage::before_removal(draft, &inbound.incoming, &removal).transpose() {
            // The record with the events takes the place of a record without them, also if the events must be read first.
            self.decisions.expired_branches.retain(|(other, _)| *other != run);
            self.decisions.expired_branches.push((run, salvaged?));
        }
        draft.erased.deleted_clock = draft.erased.deleted_clock.max(RunClock::from_removal(&removal));
        let reason = RemovalReason::Peer(inbound.stream.cluster);
        self.decisions.deletions.push(Deletion { run, completed_task: None, removal: Some(removal), reason });
        self.decisions.reports.extend(progress_report(inbound));
        Ok(())
    }

    fn finish_incoming(&mut self, inbound: Box<InboundTask>) {
        self.decisions.applied.extend(inbound.task_to_ack());
        match inbound.origin {
            InboundOrigin::Quarantined(key) => self.decisions.released.push(key),
            // If the write fails, the caller is told so and retries.
            InboundOrigin::Requested(id) => return self.decisions.requested.push((id, inbound)),
            InboundOrigin::Streamed(_) | InboundOrigin::Piggybacked | InboundOrigin::Fetched(_) => {}
        }
        // A duplicate may repeat what this same turn applied. If the write fails, it must be decided again.
        self.decisions.work_to_retry.push(Work::Incoming(inbound));
    }
}

/// Whether a recovering peer sends events that this shard has had. If their run is not here, it was erased, and the peer
/// will find that out by the same vector.
fn is_covered(draft: &Draft<'_>, incoming: &Incoming, vector: Option<&VersionVector>, backup: Backup) -> bool {
    let IncomingKind::History(history) = &incoming.kind else { return false };
    if !incoming.is_from_recovery {
        return false;
    }
    let last = history.batches.last().and_then(|batch| batch.events().last());
    last.zip(vector).is_some_and(|(last, it)| {
        it.covers(draft.topology, draft.key, (FailoverVersion(last.version), TaskId(last.task_id)), backup)
    })
}

/// The version under which this cluster is active, if a task's events are old enough for their run to have expired, and
/// the store can have lost nothing. A restored or rebuilt one needs its own runs back.
fn version_of_expired_runs(
    draft: &Draft<'_>,
    incoming: &Incoming,
    existed_since: Timestamp,
) -> Option<FailoverVersion> {
    let IncomingKind::History(history) = &incoming.kind else { return None };
    let written = Timestamp::from(history.batches.last()?.events().last()?.event_time?);
    // Half the period allows for clock skew.
    let is_old = draft.now.since(written) >= draft.namespace.retention / 2;
    let is_intact = !draft.peers.is_restored() && existed_since < written;
    (is_old && is_intact && draft.require_active().is_ok()).then_some(draft.assignment.version)
}

/// The run of the fetch that blocks a run's tasks, if any.
fn blocking_fetch(fetching: &BTreeMap<RunId, Fetch>, run: &RunKey) -> Option<RunId> {
    let blocks_run = |fetch: &Fetch| fetch.waiting.iter().any(|inbound| inbound.blocks(run.run));
    fetching.iter().find(|(fetched, fetch)| **fetched == run.run || blocks_run(fetch)).map(|(fetched, _)| *fetched)
}

/// Only tasks from the stream tell how far replication lags.
fn progress_report(InboundTask { stream, incoming, origin }: &InboundTask) -> Option<Report> {
    let namespace = incoming.run.workflow.namespace;
    matches!(origin, InboundOrigin::Streamed(_)).then_some(Report::Applied {
        from: stream.cluster,
        namespace,
        written: incoming.written_at,
    })
}
