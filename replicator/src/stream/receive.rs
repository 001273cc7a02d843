//! A peer's task is applied to a run: how a draft follows a peer.

use alloc::{format, string::String, vec::Vec};

use super::{
    incoming::{Incoming, IncomingHistory, IncomingKind, IncomingRun},
    survivor,
};
use crate::{
    defects::{Defect, planted},
    history::{Branch, HistoryBatch, Stretch},
    ids::{EventId, RunId, RunKey},
    ndc::{
        RunClock, placement,
        resolution::{self, Resolution},
    },
    task::Removal,
    version::{Base, FailoverVersion, VersionHistory, VersionHistoryItem, histories::BranchHistory},
    workflow::{
        activities::sync_activity,
        chains::reset,
        conflicts::failover,
        state::execution::Phase,
        transaction::draft::{Draft, Run},
    },
};

/// What became of a task.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
    /// It changed the run.
    Applied {
        /// Whether the peer's digest of the run differs from ours: the same events led to different states. That is
        /// reported, and the events stay.
        digest_differs: bool,
        /// Another branch of the run became current.
        conflict: Option<Conflict>,
        /// How much turned out to have lost.
        lost: Lost,
    },
    /// The run has it already, or has come further.
    Duplicate,
    /// The run has to be removed. This is how far it had come where it was removed first.
    Deleted(Removal),
    /// A peer removed the run after this event. It has come further here, so it stays, and peers have to get it back.
    Survives(VersionHistoryItem),
    /// Events between the two are missing and must be fetched first.
    Missing {
        /// Last event that is here; `None`: the run is not known.
        after: Option<VersionHistoryItem>,
        /// First event that came; `None`: all that follows is missing.
        before: Option<VersionHistoryItem>,
    },
    /// It belongs to a newer run, for which an open run of ours would be terminated. But that run may have ended, and
    /// its end may still be on the way. So its later events have to be fetched first.
    Unheard {
        /// The open run.
        run: RunId,
        /// Its last event here.
        after: VersionHistoryItem,
    },
    /// Events that are stored here must be read first. Nothing was changed.
    Needs(Stretch),
    /// What the draft did so far must be written first. Then the task is decided again.
    Later,
    /// It cannot be applied. The draft may be half changed and must be dropped.
    Refused(String),
}

/// How much turned out to be on a branch that is not current.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Lost {
    /// Events.
    pub events: i64,
    /// Their bytes.
    pub bytes: i64,
}

/// A branch of a run gave way to another.
#[derive(Clone, Debug, PartialEq)]
pub struct Conflict {
    /// The branch that is current.
    pub won: VersionHistory,
    /// The branch that was.
    pub lost: VersionHistory,
}

/// Apply a task to the draft. The runs that it concerns are loaded if they exist.
pub fn receive(draft: &mut Draft<'_>, incoming: &Incoming) -> Received {
    let id = incoming.run.run;
    match &incoming.kind {
        IncomingKind::History(history) => match receive_history(draft, id, history) {
            Ok(received) => {
                let is_applied = matches!(received, Received::Applied { .. });
                if is_applied && history.is_past && !planted(Defect::PastRunIsCurrent) {
                    draft.deleted = draft.deleted.max(history.batches.last().map(|end| RunClock::after(end).next()));
                }
                if is_applied && draft.require_active().is_ok() {
                    let next = history.new_run.as_ref().map(|new| new.run);
                    next.into_iter().chain([id]).for_each(|run| ask_children(draft, run));
                }
                received
            }
            Err(reason) => Received::Refused(reason),
        },
        IncomingKind::Deletion { is_gone: true, .. } if !draft.runs.contains_key(&id) => Received::Duplicate,
        IncomingKind::Deletion { removal, is_gone } => match removal.as_deref() {
            Some(removal) if removal.is_over => receive_end(draft, id, removal),
            Some(removal) if !draft.runs.contains_key(&id) => remove(draft, id, removal),
            removal => receive_deletion(draft, id, removal, *is_gone),
        },
        IncomingKind::Reference { versions, last, new_run } => {
            receive_reference(draft, id, versions, *last, new_run.as_deref())
        }
        IncomingKind::Activity { versions, attributes } if !attributes.meridian_callbacks.is_empty() => {
            // Without this news a callback is only delivered once more. So nothing is fetched for it.
            let run = draft.runs.get_mut(&id).filter(|run| run.state.histories.current().versions == *versions);
            let Some(run) = run else { return Received::Duplicate };
            if run.changes.is_touched() && !run.changes.passive {
                return Received::Later;
            }
            if !run.state.callbacks.follow(&attributes.meridian_callbacks) {
                return Received::Duplicate;
            }
            (run.changes.changed, run.changes.passive) = (true, true);
            Received::Applied { digest_differs: false, conflict: None, lost: Lost::default() }
        }
        IncomingKind::Activity { versions, attributes } => {
            let is_active = draft.require_active_for(id).is_ok();
            let Some(run) = draft.runs.get_mut(&id) else { return Received::Missing { after: None, before: None } };
            if let Some(received) = place_activity(run, versions) {
                return received;
            }
            if run.changes.is_touched() && run.changes.passive == is_active {
                return Received::Later;
            }
            if !sync_activity::apply(&mut run.state, attributes, versions.last()) {
                return Received::Duplicate;
            }
            run.changes.changed = true;
            if is_active && run.state.is_open() {
                // Peers may have had the attempt on a branch that has lost since, and forgotten it. So the active
                // cluster sends it again.
                run.changes.retold_activities.insert(EventId(attributes.scheduled_event_id));
            } else {
                run.changes.passive = true;
            }
            Received::Applied { digest_differs: false, conflict: None, lost: Lost::default() }
        }
    }
}

/// The run comes late: the namespace has moved here since it was written. Its children may have come sooner, have ended here,
/// and have found no run to tell.
fn ask_children(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id).filter(|run| run.state.is_open()) {
        run.state.ties.doubt_all();
    }
}

/// A peer had the run deleted. If the run has come further here than there, it stays, because whoever wrote the rest
/// did not know of the deletion.
///
/// A peer may not say how far the run had come. Then the deletion only counts for a closed run whose namespace is not
/// active here.
///
/// `is_gone`: the task only stands for events that are gone. The deletion itself comes later.
fn receive_deletion(draft: &mut Draft<'_>, id: RunId, removal: Option<&Removal>, is_gone: bool) -> Received {
    let run = draft.runs.get(&id);
    let here = run.map(|run| run.state.histories.current().versions.last());
    match (removal, run.zip(here)) {
        (Some(removal), Some((_, here))) if removal.covers(here) => remove(draft, id, removal),
        (Some(removal), Some((run, _))) if !is_gone && !survivor::was_removed(&run.state, removal.last()) => {
            Received::Survives(removal.last())
        }
        (None, Some((run, here))) if !run.state.is_open() && draft.require_active().is_err() => {
            Received::Deleted(Removal::after(here))
        }
        _ => Received::Duplicate,
    }
}

/// A run had closed elsewhere, and was removed there since; an open run here is an older copy. If this cluster wrote
/// events to it that no other cluster has, operators must be able to find them. Then the run is not removed but
/// terminated, and stays for its retention.
fn receive_end(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> Received {
    let version = removal.last().version;
    let Some(run) = draft.runs.get(&id) else {
        let first = supersede(draft, id, version).or_else(|| follow(draft, removal.successor?));
        return first.unwrap_or_else(|| Received::Deleted(removal.clone()));
    };
    let ours = &run.state.histories.current().versions;
    let shared = ours.lowest_common_ancestor(&removal.versions);
    let last = ours.last();
    if let Phase::Closed(_) = run.state.execution.phase {
        // This cluster removes it by its own clock.
        return match removal.successor {
            _ if shared == Some(last) => Received::Duplicate,
            Some(successor) => receive_successor(draft, id, successor, version, shared),
            None => supersede(draft, id, version).unwrap_or(Received::Duplicate),
        };
    }
    if shared == Some(last) || !draft.topology.is_mine(last.version) || draft.recovers {
        return remove(draft, id, removal);
    }
    if run.changes.is_touched() {
        return Received::Later;
    }
    placement::end_outlived(draft, id, version, shared);
    Received::Later
}

/// Remove a run as a peer did. It may have come further there than here, and have won over the current run.
fn remove(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> Received {
    let may_have_won = removal.successor.is_none() && *draft.current != Some(id);
    let first = may_have_won.then(|| supersede(draft, id, removal.last().version)).flatten();
    first.unwrap_or_else(|| Received::Deleted(removal.clone()))
}

/// A task of a run that was removed here. If another cluster went on with that run, under a newer version than that of the
/// current one, the current one has lost to it. Answers whether that is to be written first.
pub fn outlives(draft: &mut Draft<'_>, incoming: &Incoming) -> bool {
    let version = match &incoming.kind {
        IncomingKind::History(_) | IncomingKind::Reference { .. } => incoming.version(),
        IncomingKind::Deletion { removal: Some(removal), .. } => removal.last().version,
        IncomingKind::Deletion { .. } | IncomingKind::Activity { .. } => return false,
    };
    supersede(draft, incoming.run.run, version).is_some()
}

/// A run that ended elsewhere was removed there, and no other one followed it. An older run that is open here has lost to
/// it. Answers what to do first, if anything.
fn supersede(draft: &mut Draft<'_>, id: RunId, version: FailoverVersion) -> Option<Received> {
    let current = draft.current.and_then(|current| draft.runs.get(&current));
    let is_touched = current.is_some_and(|run| run.changes.is_touched());
    (is_touched || placement::end_superseded(draft, id, version)).then_some(Received::Later)
}

/// A removed run that is not here was followed by this one. The current run here may have had another end elsewhere, before
/// both. Then the follower takes its place. Answers what to do first, if anything.
pub fn follow(draft: &mut Draft<'_>, successor: RunId) -> Option<Received> {
    let is_touched = |run: &RunId| draft.runs.get(run).is_some_and(|run| run.changes.is_touched());
    let waits = draft.current.iter().chain([&successor]).any(is_touched);
    (waits || placement::follow_outlived(draft, successor)).then_some(Received::Later)
}

/// A run that is closed here had another end elsewhere, and another run followed it there. That one may have lost here, or
/// may still come. It goes on, because no cluster ends it.
fn receive_successor(
    draft: &mut Draft<'_>,
    id: RunId,
    successor: RunId,
    version: FailoverVersion,
    shared: Option<VersionHistoryItem>,
) -> Received {
    let is_touched = |run: &RunId| draft.runs.get(run).is_some_and(|run| run.changes.is_touched());
    if [id, successor].iter().any(is_touched) {
        return Received::Later;
    }
    match placement::give_way_to_successor(draft, id, successor, version, shared) {
        true => Received::Applied { digest_differs: false, conflict: None, lost: Lost::default() },
        false => Received::Duplicate,
    }
}

/// Events that are not in the task: they are fetched, unless they are here.
fn receive_reference(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    last: VersionHistoryItem,
    new_run: Option<&IncomingRun>,
) -> Received {
    let run = draft.runs.get(&id);
    let histories = run.map(|run| &run.state.histories);
    if histories.is_none_or(|histories| histories.containing(last).is_none()) {
        let after = histories.and_then(|histories| histories.lowest_common_ancestor(versions));
        let next = last.event_id.next();
        let before = versions.version_of(next).map(|version| VersionHistoryItem { event_id: next, version });
        return Received::Missing { after: after.map(|(_, item)| item), before };
    }
    let Some(new) = new_run.filter(|new| !draft.runs.contains_key(&new.run)) else { return Received::Duplicate };
    let is_ours = run.is_some_and(|run| run.changes.is_touched() && !run.changes.passive);
    if is_ours || placement::must_wait(draft, new.run, RunClock::after(&new.batch)) {
        return Received::Later;
    }
    match begin_next(draft, id, Some(new)) {
        Ok(digest_differs) => Received::Applied { digest_differs, conflict: None, lost: Lost::default() },
        Err(reason) => Received::Refused(reason),
    }
}

/// Whether a peer's attempt was made on our current branch; else what to do instead.
fn place_activity(run: &Run, versions: &VersionHistory) -> Option<Received> {
    let ours = &run.state.histories.current().versions;
    let (here, there) = (ours.last(), versions.last());
    if ours.contains(there) {
        return None;
    }
    // The attempt came before the events that precede it. If their branch loses, the attempt never counts.
    if versions.contains(here) {
        return Some(Received::Missing { after: Some(here), before: None });
    }
    // The attempt's branch lost, or its events are still on the way.
    if there.version <= here.version {
        return Some(Received::Duplicate);
    }
    let after = run.state.histories.lowest_common_ancestor(versions).map(|(_, item)| item);
    Some(Received::Missing { after, before: None })
}

fn receive_history(draft: &mut Draft<'_>, id: RunId, history: &IncomingHistory) -> Result<Received, String> {
    let batches = &history.batches;
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(Received::Duplicate) };
    let new_run = history.new_run.as_ref().filter(|new| !draft.runs.contains_key(&new.run));
    let Some(run) = draft.runs.get(&id) else { return receive_new_run(draft, id, history, (first, last), new_run) };
    let resolution = resolution::resolve(run, &history.versions, batches)?;
    match &resolution {
        Resolution::Gap { after, before } => {
            return Ok(Received::Missing { after: Some(*after), before: Some(*before) });
        }
        Resolution::Duplicate if is_left_to_us(draft, id, history) => {
            placement::end_forgotten(draft, id);
            return Ok(Received::Later);
        }
        Resolution::Duplicate if new_run.is_none() => return Ok(Received::Duplicate),
        _ if run.changes.is_touched() && !run.changes.passive => return Ok(Received::Later),
        Resolution::Switch(_) if run.changes.is_touched() => return Ok(Received::Later),
        // A fork needs a branch as it is stored.
        Resolution::Backfill(place) if place.fork.is_some() && run.changes.is_touched() => return Ok(Received::Later),
        _ => {}
    }
    if must_wait(draft, id, last, new_run) || flush(draft, id) {
        return Ok(Received::Later);
    }
    if let Some(unheard) = unheard(draft, id, RunClock::after(last)) {
        return Ok(unheard);
    }
    apply_resolution(draft, id, history, &resolution, last, new_run)
}

/// Whether the events, or the run that they start, have to wait for the next turn.
fn must_wait(draft: &Draft<'_>, id: RunId, last: &HistoryBatch, new_run: Option<&IncomingRun>) -> bool {
    let new_run_waits = |new: &IncomingRun| placement::must_wait(draft, new.run, RunClock::after(&new.batch));
    placement::must_wait(draft, id, RunClock::after(last)) || new_run.is_some_and(new_run_waits)
}

/// Events of a run that is not here yet.
fn receive_new_run(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    (first, last): (&HistoryBatch, &HistoryBatch),
    new_run: Option<&IncomingRun>,
) -> Result<Received, String> {
    let batches = &history.batches;
    let base = history.base.as_ref().and_then(|base| shared(draft, history, base));
    if first.first() > EventId::FIRST && base.is_none() {
        let before = VersionHistoryItem { event_id: first.first(), version: first.version() };
        return Ok(Received::Missing { after: None, before: Some(before) });
    }
    if must_wait(draft, id, last, new_run) {
        return Ok(Received::Later);
    }
    if let Some(unheard) = unheard(draft, id, RunClock::after(last)) {
        return Ok(unheard);
    }
    match base {
        None => begin(draft, id, batches, &history.start_request_id, &history.reset_request_id)?,
        Some((_, stretch)) if !draft.read.contains_key(&stretch) => return Ok(Received::Needs(stretch)),
        Some((branch, stretch)) => begin_reset(draft, id, history, branch, &stretch)?,
    }
    let mut digest_differs = differs(draft, id, history.digest);
    digest_differs |= begin_next(draft, id, new_run)?;
    if is_left_to_us(draft, id, history) {
        return Ok(Received::Later);
    }
    Ok(Received::Applied { digest_differs, conflict: None, lost: Lost::default() })
}

/// Put events where the version histories say that they belong.
fn apply_resolution(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    resolution: &Resolution,
    last: &HistoryBatch,
    new_run: Option<&IncomingRun>,
) -> Result<Received, String> {
    let batches = &history.batches;
    let read = draft.read;
    let current = draft.current.filter(|current| *current != id).and_then(|current| draft.runs.get(&current));
    // A current run that is about to give way has no successor that counts.
    let current = current.filter(|run| RunClock::after(last) <= RunClock::of(&run.state));
    let current_start = current.map(|run| RunClock::of_start(&run.state));
    let run = draft.runs.get_mut(&id).ok_or("the run is gone")?;
    if draft.recovers && matches!(resolution, Resolution::Extend { .. } | Resolution::Switch(_)) {
        // Lists show a pause that is buffered.
        run.changes.visibility |= !run.state.local.buffered.is_empty();
        run.state.forget_buffered();
    }
    let mut conflict = None;
    let mut lost = Lost::default();
    let mut digest_differs = false;
    match resolution {
        Resolution::Gap { .. } | Resolution::Duplicate => {}
        Resolution::Extend { skip } => {
            resolution::extend(run, batches.get(*skip..).unwrap_or_default())?;
            placement::update(draft, id, false);
            digest_differs = differs(draft, id, history.digest);
        }
        Resolution::Backfill(place) => {
            if let Some(tail) = resolution::tail(run, place).filter(|tail| !read.contains_key(tail)) {
                return Ok(Received::Needs(tail));
            }
            // The following run comes first, while the current run is still the same.
            begin_next(draft, id, new_run)?;
            let run = draft.runs.get_mut(&id).ok_or("the run is gone")?;
            resolution::backfill(run, place, batches, read, draft.entropy);
            let lost = Lost::in_batches(batches.get(place.skip..).unwrap_or_default());
            return Ok(Received::Applied { digest_differs: false, conflict: None, lost });
        }
        Resolution::Switch(place) => {
            let base = resolution::base(run, place);
            if !read.contains_key(&base) {
                return Ok(Received::Needs(base));
            }
            let old = run.state.histories.current().versions.clone();
            let old_size = run.state.local.history_size;
            let is_followed = placement::is_followed(&run.state, current_start, draft.topology);
            resolution::switch(run, place, batches, read, is_followed, draft.entropy)?;
            let won = run.state.histories.current().versions.clone();
            let shared = won.lowest_common_ancestor(&old).map_or(EventId::NONE, |item| item.event_id);
            lost = Lost::behind(shared, &old, old_size, read.get(&base).map(Vec::as_slice).unwrap_or_default());
            run.state.local.resolved = Some(draft.now);
            conflict = Some(Conflict { won, lost: old });
            placement::update(draft, id, true);
            digest_differs = differs(draft, id, history.digest);
        }
    }
    digest_differs |= begin_next(draft, id, new_run)?;
    Ok(Received::Applied { digest_differs, conflict, lost })
}

/// Whether a peer has sent back all of a run that this cluster wrote and lost with its store, and that has lost to another run
/// since. No other cluster ends it.
fn is_left_to_us(draft: &Draft<'_>, id: RunId, history: &IncomingHistory) -> bool {
    placement::is_forgotten(draft, id) && draft.runs[&id].state.histories.current().versions == history.versions
}

impl Lost {
    fn in_batches(batches: &[HistoryBatch]) -> Self {
        let events = |batch: &HistoryBatch| batch.last().0 - batch.first().0 + 1;
        Self { events: batches.iter().map(events).sum(), bytes: batches.iter().map(HistoryBatch::size).sum() }
    }

    /// What a branch of `size` bytes has after the last event that it shares with one that begins with these batches.
    fn behind(last_shared: EventId, branch: &VersionHistory, size: i64, shared: &[HistoryBatch]) -> Self {
        let shared = shared.iter().filter(|batch| batch.last() <= last_shared).map(HistoryBatch::size).sum::<i64>();
        Self { events: branch.last().event_id.0 - last_shared.0, bytes: size - shared }
    }
}

/// Tasks may come out of order, because of a full resend, quarantine or fetched events. So a run may come before the
/// end of the one that it follows. This says whether applying it would wrongly end that other run here. Then the end
/// has to be fetched first; or, if that run has tasks in quarantine, the new run has to wait there, too.
fn unheard(draft: &Draft<'_>, id: RunId, target: RunClock) -> Option<Received> {
    let (run, state) = placement::loser(draft, id, target)?;
    if draft.quarantined.contains(&run) {
        return Some(Received::Refused("it would end a run that has tasks in quarantine".into()));
    }
    let after = state.histories.current().versions.last();
    (draft.answered.get(&run) != Some(&(Some(after), None))).then_some(Received::Unheard { run, after })
}

/// Before branches are compared, write the events that are buffered here behind a started workflow task, so that our
/// branch is complete. Answers whether there were any. A run that lost while this cluster recovered is terminated with
/// them. During the recovery nothing is written: peers send back what this cluster had written before.
fn flush(draft: &mut Draft<'_>, id: RunId) -> bool {
    if draft.recovers {
        return false;
    }
    let topology = draft.topology;
    let Some(mut transition) = draft.transition(id) else { return false };
    let last = transition.run.state.last_write_version();
    if !topology.is_mine(last) {
        return false;
    }
    // A transaction either follows a peer in a run or writes to it.
    if transition.run.changes.is_touched() {
        return failover::buffers_events(&transition);
    }
    if transition.run.state.execution.is_zombie() {
        placement::end_forgotten(draft, id);
        return draft.runs.get(&id).is_some_and(|run| run.changes.is_touched());
    }
    transition.version = last;
    failover::demote(&mut transition)
}

/// Begin the run that followed in the same transaction. Answers whether the peer's state of it differs.
fn begin_next(draft: &mut Draft<'_>, before: RunId, new: Option<&IncomingRun>) -> Result<bool, String> {
    let Some(new) = new else { return Ok(false) };
    let current = *draft.current;
    begin(draft, new.run, core::slice::from_ref(&new.batch), &new.start_request_id, "")?;
    if current.is_none() {
        draft.carry_over(Some(before), new.run, false);
    }
    if let Some(run) = draft.runs.get_mut(&before) {
        run.changes.new_run = Some(new.run);
    }
    Ok(differs(draft, new.run, new.digest))
}

/// For a run that a reset made: the branch of its base on which it forks off, and the shared events; `None` when they
/// are not here.
fn shared(draft: &Draft<'_>, history: &IncomingHistory, base: &Base) -> Option<(usize, Stretch)> {
    let histories = &draft.runs.get(&base.run)?.state.histories;
    let leads = |branch: &BranchHistory| {
        branch.versions.contains(base.last)
            && history.versions.contains(base.last)
            && branch.versions.truncated(base.last) == history.versions.truncated(base.last)
    };
    let index = histories.all().iter().position(leads)?;
    let branch = histories.all()[index].branch.clone();
    Some((index, Stretch { branch, first: EventId::FIRST, end: base.last.event_id.next() }))
}

/// A run that a reset made, from the events that it shares and its own first ones.
fn begin_reset(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    branch: usize,
    stretch: &Stretch,
) -> Result<(), String> {
    let base = history.base.as_ref().ok_or("no base was told")?;
    let from = draft.runs.get(&base.run).ok_or("the base run is gone")?;
    let events = draft.read.get(stretch).map(Vec::as_slice).unwrap_or_default();
    let mut run = reset::fork(&from.state, branch, base.last, id, events, draft.entropy)?;
    run.state.reset_request_id = base.request_id.clone();
    resolution::extend(&mut run, &history.batches)?;
    placement::create(draft, id, run);
    reset::note_reset(draft, base.run, id, true);
    Ok(())
}

/// A run that is not here yet, from its first events and the ids of the requests that made it.
fn begin(draft: &mut Draft<'_>, id: RunId, batches: &[HistoryBatch], start: &str, reset: &str) -> Result<(), String> {
    let key = RunKey { workflow: draft.key.clone(), run: id };
    let branch = Branch::root(id, draft.entropy);
    let (first, rest) = batches.split_first().ok_or("no events were told")?;
    let run = Run::received(key, branch, start.into(), first.clone());
    let mut run = run.map_err(|error| format!("{error}"))?;
    run.state.reset_request_id = reset.into();
    resolution::extend(&mut run, rest)?;
    placement::create(draft, id, run);
    Ok(())
}

/// Whether the peer's state differs after the same events. Attempts of activities have no events, so one side may not
/// know of them. So states are not compared while activities are pending whose version is not that of the last event,
/// nor in a run that was written on both sides of a failover, nor in one that came back after it was deleted here or
/// the store was restored.
fn differs(draft: &Draft<'_>, run: RunId, told: Option<u64>) -> bool {
    let Some((state, told)) = draft.runs.get(&run).map(|run| &run.state).zip(told) else { return false };
    let last = state.last_write_version();
    let pending = &state.activities.table;
    let is_comparable = pending.is_empty()
        || state.is_comparable()
            && draft.buried.is_none()
            && !draft.recovers
            && pending.versions() == Some((last, last));
    is_comparable && state.digest() != told
}
