//! Creates the runs that a peer has started.

use alloc::{format, string::String};

use crate::{
    history::{Branch, EventRange},
    ids::{EventId, RunId, RunKey},
    ndc::{placement, resolution},
    stream::incoming::{IncomingHistory, IncomingRun},
    version::{Base, histories::BranchHistory},
    workflow::{
        MutableState,
        chains::reset,
        resets::scan::Prefix,
        transaction::{
            changes::TransactionPolicy,
            draft::{Draft, Run},
        },
    },
};

/// Creates a run from its first batches and what is replicated with them.
pub(super) fn create_run(draft: &mut Draft<'_>, id: RunId, history: &IncomingHistory) -> Result<(), String> {
    let key = RunKey { workflow: draft.key.clone(), run: id };
    let branch = Branch::root(id, draft.entropy);
    let (first, rest) = history.batches.split_first().ok_or("no events were told")?;
    let run = Run::from_replicated(key, branch, history.start_request_id.clone(), first.clone());
    let mut run = run.map_err(|error| format!("{error}"))?;
    run.state.reset_request_id.clone_from(&history.reset_request_id);
    run.state.chain = history.chain.clone();
    resolution::extend(&mut run, rest)?;
    placement::create(draft, id, run);
    Ok(())
}

/// Creates the run that `predecessor` started in the same transaction. Returns whether its digest differs from the peer's.
pub(super) fn create_successor(
    draft: &mut Draft<'_>,
    predecessor: RunId,
    new: Option<&IncomingRun>,
) -> Result<bool, String> {
    let Some(new) = new else { return Ok(false) };
    let had_current_run = draft.current.is_some();
    let mut history = IncomingHistory::from(new.clone());
    let lacks_record = draft.topology.is_of_temporal(new.batch.version()) && history.chain == Default::default();
    if lacks_record
        && let Some(derived) = draft.runs.get(&predecessor).and_then(|it| it.state.inputs_for_successor(new.run))
    {
        history.chain = derived;
    }
    create_run(draft, new.run, &history)?;
    if !had_current_run {
        draft.carry_over_reapplied(Some(predecessor), new.run, false);
    }
    if let Some(run) = draft.runs.get_mut(&predecessor) {
        run.changes.new_run = Some(new.run);
        if run.state.local.conflict_resolved_at.is_some() {
            retain_as_possible_loser(draft, new.run);
        }
    }
    Ok(digest_mismatch(draft, new.run, new.digest))
}

/// Starts the retention of a run that follows a conflict and is not current. It may have closed long ago, and must not
/// expire before a reapplication has found that it lost.
pub(super) fn retain_as_possible_loser(draft: &mut Draft<'_>, id: RunId) {
    if *draft.current != Some(id)
        && let Some(run) = draft.runs.get_mut(&id)
    {
        run.state.local.conflict_resolved_at = Some(draft.now);
    }
}

/// The stored branch from which a reset has forked a run.
pub(super) struct ResetBase<'a> {
    base: &'a Base,
    /// The index of the branch in the base run.
    branch: usize,
    /// The events that both runs have.
    pub(super) shared: EventRange,
}

impl<'a> ResetBase<'a> {
    /// `None` if no reset has created the run, or if the shared events are not stored here.
    pub(super) fn find(draft: &Draft<'_>, history: &'a IncomingHistory) -> Option<Self> {
        let base = history.base.as_ref()?;
        let branches = draft.runs.get(&base.run)?.state.histories.all();
        let shares_prefix = |branch: &BranchHistory| {
            branch.versions.contains(base.last)
                && history.versions.contains(base.last)
                && branch.versions.truncated(base.last) == history.versions.truncated(base.last)
        };
        let branch = branches.iter().position(shares_prefix)?;
        let shared = EventRange {
            branch: branches[branch].branch.clone(),
            first: EventId::FIRST,
            end: base.last.event_id.next(),
        };
        Some(Self { base, branch, shared })
    }
}

/// Creates a reset run from the events that it shares with its base run, and its own first events.
pub(super) fn create_reset_run(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    ResetBase { base, branch, .. }: &ResetBase<'_>,
    shared: &Prefix,
) -> Result<(), String> {
    let mut run = reset::fork(&draft.runs[&base.run].state, *branch, base.last, id, shared, draft.entropy)?;
    run.state.reset_request_id = base.request_id.clone();
    run.state.chain.apply_reset(&history.chain);
    resolution::extend(&mut run, &history.batches)?;
    placement::create(draft, id, run);
    reset::record_reset_run(draft, base.run, id, TransactionPolicy::Passive);
    Ok(())
}

/// Whether the peer's digest differs after the same events.
pub(super) fn digest_mismatch(draft: &Draft<'_>, run: RunId, peer_digest: Option<u64>) -> bool {
    let (Some(run), Some(peer_digest)) = (draft.runs.get(&run), peer_digest) else { return false };
    !may_attempts_differ(draft, &run.state) && run.state.digest() != peer_digest
}

/// Attempts of activities have no events, so one side may lack an attempt that the other side has.
fn may_attempts_differ(draft: &Draft<'_>, state: &MutableState) -> bool {
    let pending = &state.activities.table;
    if pending.is_empty() {
        return false;
    }
    let last = state.last_write_version();
    let has_attempt_of_other_version = pending.versions() != Some((last, last));
    let was_written_on_both_sides = !state.is_comparable();
    let may_have_been_sent_back = draft.erased.highest_version.is_some() || draft.is_recovering();
    has_attempt_of_other_version || was_written_on_both_sides || may_have_been_sent_back
}
