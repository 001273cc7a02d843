//! How the leader gets from a request for a failover to its log entry: it fences the active cluster first.

use proto::meridian::{placement::v1::Purpose, quorum::v1::packet::Body};
use replicator_types::command_line::CommandLine;
use replicator_types::{ids::NamespaceId, version::ClusterName};

use super::Member;
use crate::{
    command::{Action, Command, Failover, QUORUM},
    evaluation::Judged,
    governed::Share,
    lease_state::StepDown,
    pending_failover::{Cause, Fence, Next, PendingFailover},
    proposals::PROPOSAL_TIMEOUT,
    timing::RETRY_INTERVAL,
    transitions::{STALE_REVISION, not_sync_replica},
};

impl Member {
    /// Whether the target is healthy, and its last report only precedes a change of the policy. The request is not
    /// refused then, because its sender repeats it.
    pub(super) fn is_premature(&self, request: &Failover) -> bool {
        let (evaluator, governed) = (self.evaluator(), self.decisions().namespaces.get(&request.namespace));
        let reported = evaluator.report_of(&request.to).zip(governed);
        reported.is_some_and(|(report, governed)| report.fault.is_none() && report.applied < governed.governed_from)
    }

    /// Rejects a member's request up front if committing it would have no effect.
    pub(super) fn check_failover(&self, request: &Failover, has_stepped_down: bool) -> Result<(), String> {
        let (decisions, evaluator, Failover { namespace, ids, to, .. }) = (self.decisions(), self.evaluator(), request);
        let governed = decisions.namespaces.get(namespace).ok_or("the quorum does not govern the namespace")?;
        let share = governed.part(ids).ok_or(STALE_REVISION)?;
        if share.cluster == *to {
            return Err(format!("it is already active in cluster {to}"));
        }
        // A member that lags behind the log takes an earlier decision in its record for an operator's.
        let has_happened = request.is_complete && !has_stepped_down;
        if has_happened && request.version <= governed.placement.version_of(ids) {
            return Err("the quorum has made that decision, or a later one".into());
        }
        // The log must have a failover that has happened even if its target is lost, or nobody could take over from there.
        let is_target_lost = has_happened && decisions.cluster(to).is_some() && evaluator.report_of(to).is_none();
        if let Some(ineligibility) = evaluator.ineligibility(governed, to).filter(|_| !is_target_lost) {
            return Err(format!("cluster {to}: {ineligibility}"));
        }
        let judged = Judged { namespace: *namespace, governed, share: &share };
        if !request.is_complete && decisions.is_leased(governed) && evaluator.is_stuck(judged) {
            return Err(format!(
                "cluster {} has not taken a lease yet, and may still be serving: if it is down, run `{}` first",
                share.cluster,
                CommandLine::new("quorum pause").option("-n", &governed.name)
            ));
        }
        // An operator may accept a loss, but not while a failover without one is possible.
        if let Some(replica) = share.complete_replica().filter(|it| !has_stepped_down && *it != to) {
            let is_lost = evaluator.replica_problem(*namespace, governed, replica).is_some();
            if !is_lost && !request.is_complete {
                return Err(not_sync_replica(replica, to));
            }
        }
        let is_complete = has_stepped_down && request.revision == share.revision;
        Cause::of_proposal(request).check(decisions, (governed, &share), to, is_complete)
    }

    /// Takes a member's request, or its repetition. It replaces other requests for the same workflow IDs.
    pub(super) fn request_failover(&mut self, command: &Command, request: &Failover, has_stepped_down: bool) {
        let replaced = self.leadership.end_failovers(request.namespace, &request.ids);
        let known = replaced.into_iter().rfind(|it| it.ticket == command.ticket);
        let stepped_down = has_stepped_down.then_some(request.revision);
        self.leadership.begin_failover(PendingFailover {
            namespace: request.namespace,
            ids: request.ids.clone(),
            to: request.to.clone(),
            requester: command.requester.clone(),
            reason: command.reason.clone(),
            at: command.at,
            ticket: command.ticket,
            version: request.version,
            stepped_down: stepped_down.or(known.as_ref().and_then(|known| known.stepped_down)),
            complete: stepped_down,
            cause: Cause::of_proposal(request),
            purpose: request.purpose,
            since: known.as_ref().map_or(self.now, |known| known.since),
            tried: known.and_then(|known| known.tried),
        });
        self.advance_failovers();
    }

    /// Begins the failover of a share whose cluster has a fault, unless one of its IDs is moving already.
    pub(super) fn fail_over_for_fault(&mut self, judged: Judged<'_>, to: ClusterName, reason: String) {
        let Judged { namespace, governed, share } = judged;
        if self.leadership.is_failing_over(namespace, &share.ids) {
            return;
        }
        self.leadership.begin_failover(PendingFailover {
            namespace,
            ids: share.ids.clone(),
            to,
            requester: QUORUM.into(),
            reason,
            at: self.wall,
            ticket: self.entropy.next_u64() | 1,
            version: governed.placement.highest().version,
            stepped_down: None,
            complete: None,
            cause: Cause::Fault,
            purpose: Purpose::Unspecified,
            since: self.now,
            tried: None,
        });
    }

    /// Advances the pending failovers.
    pub(super) fn advance_failovers(&mut self) {
        let (decisions, now, voters) = (self.decisions().clone(), self.now, self.voters().to_vec());
        let mut next = Vec::new();
        self.leadership.retain_failovers(|pending| {
            let Some(governed) = decisions.namespaces.get(&pending.namespace) else { return false };
            let Some(share) = governed.part(&pending.ids).filter(|it| it.cluster != pending.to) else { return false };
            let is_complete = pending.complete == Some(share.revision);
            if pending.cause.check(&decisions, (governed, &share), &pending.to, is_complete).is_err()
                || PROPOSAL_TIMEOUT <= now.since(pending.since)
            {
                return false;
            }
            if pending.tried.is_some_and(|tried| now.since(tried) < RETRY_INTERVAL) {
                return true;
            }
            // The cluster may count its grants by a membership that is not applied here yet.
            let is_lease_expired = !self.node.raft.has_pending_conf()
                && !self.grants.blocks_takeover(&share.cluster, u64::MAX, now)
                && self.reports.is_lease_expired(&share.cluster, &voters, now);
            let is_silent = decisions.cluster(&share.cluster).is_none_or(|it| self.reports.fresh(it.id, now).is_none());
            let fence = if is_silent && !decisions.is_leased(governed) {
                Fence::Impossible
            } else if is_lease_expired {
                Fence::LeaseExpired
            } else {
                Fence::Pending
            };
            pending.tried = Some(now);
            next.push((pending.clone(), pending.next(&share, fence), share));
            true
        });
        for (pending, next, share) in next {
            match next {
                Next::Propose { is_forced_takeover } => self.propose_failover(pending, share, is_forced_takeover),
                Next::RequestStepDown => self.request_step_down(pending.namespace, share),
            }
        }
    }

    fn propose_failover(&mut self, pending: PendingFailover, share: Share, is_forced_takeover: bool) {
        let PendingFailover {
            namespace,
            ids,
            to,
            requester,
            reason,
            at,
            ticket,
            version,
            complete,
            cause,
            purpose,
            ..
        } = pending;
        let action = Action::Failover(Failover {
            namespace,
            ids,
            revision: share.revision,
            from: share.cluster,
            to,
            version,
            is_forced_takeover,
            is_complete: complete == Some(share.revision),
            is_automatic: cause != Cause::Force,
            purpose,
        });
        self.propose(&Command { at, requester, reason, ticket, action });
    }

    fn request_step_down(&mut self, namespace: NamespaceId, Share { cluster, ids, revision, .. }: Share) {
        let step_down = StepDown { revision, ids };
        match self.decisions().cluster(&cluster).map(|peer| peer.id) {
            None => {}
            Some(active) if active != self.me.id => self.send_now(active, Body::Yield(step_down.to_wire(namespace))),
            Some(_) => {
                self.step_down_for(namespace, &step_down);
                if self.is_step_down_settled(namespace, &step_down) {
                    // The next tick proposes the failover.
                    self.leadership.on_step_down(namespace, &step_down);
                }
            }
        }
    }
}
