//! The histories whose inputs a reset reapplies: those of the base run and of the runs that followed it.
//!
//! A reset names its base run, and follows that run's successors, as Temporal does. A rewind names a time, and goes back from the last
//! run. It therefore finds the runs that earlier resets have created, with the inputs that they have received since.

use alloc::{format, string::String, vec::Vec};

use super::{
    scan::{Cut, Prefix, Purpose, Scan, Scanned, Size},
    selection::Selection,
};
use crate::{
    history::EventRange,
    ids::{EventId, RunId},
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        MutableState,
        transaction::{
            draft::{Draft, Run},
            limits::RunLimits,
            postponed::{Need, Postponed},
        },
    },
};

/// Scanned histories, oldest first. The first is the base run's current branch, which has the cut.
#[derive(Debug, Default)]
pub struct Chain<'a> {
    links: Vec<(RunId, &'a Scanned)>,
}

/// Why a chain cannot be built.
#[derive(Debug)]
pub enum Obstacle {
    /// A read or a write must come first.
    Postponed(Postponed),
    /// The reset is refused, for this reason.
    Refused(String),
}

impl From<Need> for Obstacle {
    fn from(need: Need) -> Self {
        Self::Postponed(need.into())
    }
}

impl<'a> Chain<'a> {
    /// A run without new events, by itself.
    ///
    /// # Errors
    ///
    /// Its history must be scanned first.
    pub fn of_one_run(draft: &Draft<'a>, base: RunId, cut: EventId, selection: &Selection) -> Result<Self, Need> {
        let range = draft.runs[&base].stored_events();
        let scan = Scan { range, cut: Cut::Before(cut), selection: selection.clone(), purpose: Purpose::Use };
        Ok(Self { links: [(base, draft.scanned(scan)?)].into() })
    }

    /// The base run and, if their messages are to be reapplied, the runs that followed it.
    ///
    /// # Errors
    ///
    /// [`Obstacle`].
    pub fn from_base(draft: &Draft<'a>, base: RunId, cut: EventId, selection: &Selection) -> Result<Self, Obstacle> {
        let (mut chain, mut next, mut cut) = (Self::default(), Some(base), Cut::Before(cut));
        let follows = selection.signals || selection.updates;
        let scan = |range, cut| Scan { range, cut, selection: selection.clone(), purpose: Purpose::Use };
        while let Some(run) = next.map_or(Ok(None), |id| retained_run(draft, id))? {
            chain.add(draft, run.state.run.run, scan(run.stored_events(), cut))?;
            next = run.state.execution.close().and_then(|close| close.next_run).filter(|_| follows);
            cut = Cut::AtStart;
        }
        if follows {
            for (id, range) in path_via_losing_branch(draft, &chain)? {
                chain.add(draft, id, scan(range, Cut::AtStart))?;
            }
        }
        Ok(chain)
    }

    /// The runs that lead to `last`, from the one that was open at the time. That is the first run if the workflow started later.
    pub(super) fn back_from(
        draft: &Draft<'a>,
        last: RunId,
        (to, selection): (Timestamp, &Selection),
        purpose: Purpose,
    ) -> Result<Self, Obstacle> {
        let (mut chain, mut run) = (Self::default(), &*draft.runs[&last]);
        let scan = |range, cut| Scan { range, cut, selection: selection.clone(), purpose };
        loop {
            let (id, start) = (run.state.run.run, &run.state.execution.start);
            let previous = RunId::parse(&start.attributes.continued_execution_run_id).ok();
            if start.time <= to || previous.is_none() {
                let has_task = chain.add(draft, id, scan(run.stored_events(), Cut::At(to)))?.prefix().has_task;
                // A run that has closed before its first workflow task cannot be reset. The run before it can start it again.
                if has_task || run.state.is_open() || previous.is_none() {
                    chain.links.reverse();
                    return Ok(chain);
                }
                chain.links.pop();
            }
            chain.add(draft, id, scan(run.stored_events(), Cut::AtStart))?;
            run = previous.map_or(Ok(None), |id| retained_run(draft, id))?.ok_or_else(not_retained)?;
            if let Some(branch) = lost_branch(&run.state, start.version) {
                chain.add(draft, run.state.run.run, scan(branch, Cut::AtStart))?;
            }
        }
    }

    /// The runs that a reset of `base` has replaced, each with the cut of a rewind to the time.
    pub(super) fn replaced(
        draft: &Draft<'a>,
        base: RunId,
        (to, selection): (Timestamp, &Selection),
    ) -> Result<Self, Obstacle> {
        let (mut chain, mut next) = (Self::default(), Some(base));
        while let Some(run) = next.map_or(Ok(None), |id| retained_run(draft, id))? {
            let (id, state) = (run.state.run.run, &run.state);
            let cut = if id == base { Cut::At(to) } else { Cut::AtStart };
            let range = run.stored_events();
            chain.add(draft, id, Scan { range, cut, selection: selection.clone(), purpose: Purpose::Plan })?;
            next = if id == base { state.execution.close().and_then(|close| close.next_run) } else { following(state) };
        }
        Ok(chain)
    }

    fn add(&mut self, draft: &Draft<'a>, id: RunId, scan: Scan) -> Result<&'a Scanned, Obstacle> {
        check_length(self.links.len())?;
        if draft.runs[&id].changes.has_new_events() {
            return Err(Obstacle::Postponed(Postponed::AfterWrite));
        }
        // The inputs that are held in memory have the same bound as those that are written.
        if scan.purpose == Purpose::Use && draft.limits.history_size.max < self.inputs_from(0).bytes {
            return Err(Obstacle::Refused(too_large("size")));
        }
        let scanned = draft.scanned(scan)?;
        self.links.push((id, scanned));
        Ok(scanned)
    }

    /// The run whose history the new run shares.
    #[must_use]
    pub fn base(&self) -> RunId {
        self.links[0].0
    }

    /// The first event that the new run does not share.
    #[must_use]
    pub fn cut(&self) -> EventId {
        let (_, base) = self.links[0];
        if let Cut::Before(event) = base.scan().cut { event } else { base.prefix().end() }
    }

    /// The events that it shares.
    #[must_use]
    pub fn prefix(&self) -> &'a Prefix {
        self.links[0].1.prefix()
    }

    pub(in crate::workflow) fn is_of_rewind(&self) -> bool {
        self.links[0].1.scan().selection.rewind.is_some()
    }

    pub(super) fn links(&self) -> &[(RunId, &'a Scanned)] {
        &self.links
    }

    /// The size of the inputs of the histories from this index on.
    pub(super) fn inputs_from(&self, index: usize) -> Size {
        self.links[index..].iter().fold(Size::default(), |sum, (_, scanned)| sum + scanned.tail().size)
    }

    /// Requires that the server would not terminate the new run for the size of its history.
    ///
    /// The new run gets the inputs of all runs at once. After a rewind it must also have room to do again what its base run has done,
    /// and for the inputs that arrive until it continues as new.
    ///
    /// # Errors
    ///
    /// The reason, as a clause.
    pub fn check_room(&self, limits: &RunLimits) -> Result<(), String> {
        let (of_later_runs, (_, base)) = (self.inputs_from(1), self.links[0]);
        let merges_runs = self.is_of_rewind() && 0 < of_later_runs.events;
        let of_base = match merges_runs {
            true => base.total() + Size { events: EVENTS_OF_A_REWIND, bytes: 0 },
            false => base.prefix().size + base.tail().size,
        };
        let usable = |limit: i64| if merges_runs { limit - limit / FREE_PART_OF_A_LIMIT } else { limit };
        match of_base + of_later_runs {
            _ if self.inputs_from(0).events == 0 => Ok(()),
            Size { bytes, .. } if usable(limits.history_size.max) < bytes => Err(too_large("size")),
            Size { events, .. } if usable(limits.history_count.max) < events + EVENTS_OF_A_RESET => {
                Err(too_large("length"))
            }
            _ => Ok(()),
        }
    }
}

/// The last run of a chain. `named`: any of its runs; `None` for the current chain.
pub(super) fn last_run(draft: &Draft<'_>, named: Option<RunId>) -> Result<Option<RunId>, Obstacle> {
    let current = draft.resolve(None);
    let first_run = |id: RunId| draft.runs.get(&id).map_or(id, |run| run.state.execution.start.first_run);
    let Some(named) = named.filter(|named| current.map(first_run) != Some(first_run(*named))) else {
        return Ok(current);
    };
    let Some(mut run) = retained_run(draft, named)? else { return Ok(None) };
    for length in 0.. {
        let Some(next) = following(&run.state) else { break };
        check_length(length)?;
        run = retained_run(draft, next)?.ok_or_else(not_retained)?;
    }
    Ok(Some(run.state.run.run))
}

/// The run that has taken the place of a run, or has continued it.
fn following(state: &MutableState) -> Option<RunId> {
    state.local.reset_run.or(state.execution.close().and_then(|close| close.next_run))
}

/// The path to the current run, if the workflow continued from a losing branch of a run in the chain: that branch from
/// its fork on, then the runs that followed it.
fn path_via_losing_branch(draft: &Draft<'_>, chain: &Chain<'_>) -> Result<Vec<(RunId, EventRange)>, Obstacle> {
    let states = || chain.links.iter().map(|(id, _)| &draft.runs[id].state);
    let Some(forked) = states().find(|state| state.histories.all().len() > 1) else { return Ok(Vec::new()) };
    let first_run = |state: &MutableState| state.execution.start.attributes.first_execution_run_id.clone();
    let in_chain = |id: RunId| states().find(|state| state.run.run == id);
    let mut path = Vec::new();
    let mut later = draft.current.filter(|current| in_chain(*current).is_none());
    while let Some(id) = later {
        let Some(run) = retained_run(draft, id)?.filter(|run| first_run(&run.state) == first_run(forked)) else {
            break;
        };
        check_length(path.len())?;
        path.push((id, run.stored_events()));
        let start = &run.state.execution.start;
        later = RunId::parse(&start.attributes.continued_execution_run_id).ok();
        if let Some(before) = later.and_then(in_chain) {
            let Some(branch) = lost_branch(before, start.version) else { break };
            path.push((before.run.run, branch));
            path.reverse();
            return Ok(path);
        }
    }
    Ok(Vec::new())
}

/// The events that a losing branch ending at `version` has and the current branch does not. A run closes in the transaction that
/// starts the next one, so both have the same version.
fn lost_branch(state: &MutableState, version: FailoverVersion) -> Option<EventRange> {
    let current = &state.histories.current().versions;
    let candidates = state.histories.all().iter().filter(|history| history.versions.last().version == version);
    let lost = candidates.max_by_key(|history| history.versions.last().event_id)?;
    let shared = lost.versions.lowest_common_ancestor(current).map_or(EventId::NONE, |item| item.event_id);
    let (first, end) = (shared.next(), lost.versions.last().event_id.next());
    (first < end).then(|| EventRange { branch: lost.branch.clone(), first, end })
}

/// A run, unless it was removed after its retention. A deleted run also counts as gone, though it may still be stored.
fn retained_run<'d>(draft: &'d Draft<'_>, id: RunId) -> Result<Option<&'d Run>, Need> {
    match draft.runs.get(&id) {
        Some(run) => Ok(run.state.is_visible().then_some(run)),
        None if draft.absent.contains(&id) => Ok(None),
        None => Err(Need::Run(id)),
    }
}

/// Rejects a chain that is already at its maximum length.
fn check_length(length: usize) -> Result<(), Obstacle> {
    if length < MAX_RUNS {
        return Ok(());
    }
    Err(Obstacle::Refused(format!(
        "more than {MAX_RUNS} runs followed the one to be reset: exclude signals and updates, or reset a later run"
    )))
}

fn not_retained() -> Obstacle {
    Obstacle::Refused("a run that it has had since that time is no longer stored".into())
}

fn too_large(measure: &str) -> String {
    format!(
        "its later inputs would take the new run beyond the limit of a history's {measure}: exclude them, or go back less far"
    )
}

/// The number of runs that one request follows.
pub const MAX_RUNS: usize = 200;

/// The workflow task that fails, and the start of the next one.
const EVENTS_OF_A_RESET: i64 = 4;

/// A rewind may add a whole task that fails, and the next one is an extra task too.
const EVENTS_OF_A_REWIND: i64 = 2;

/// A rewind that merges runs leaves a quarter of each limit of a history to new inputs.
const FREE_PART_OF_A_LIMIT: i64 = 4;
