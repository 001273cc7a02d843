//! The settings of a schedule are registers: each has the stamp of its newest change, and an older change does not
//! replace a newer one.

use alloc::{collections::BTreeSet, string::String};

use proto::{
    meridian::schedule::v1::{Setting, Stamp, State},
    temporal::api::{
        common::v1::{Memo, SearchAttributes},
        history::v1::UpsertWorkflowSearchAttributesEventAttributes,
        schedule::v1::Schedule,
        workflowservice::v1::{StartWorkflowExecutionRequest, UpdateScheduleRequest},
    },
};

use super::{signals::Signal, state::SchedulerState};
use crate::{
    history::event::Attributes,
    io::Failure,
    search::value,
    workflow::{request::start, state::execution::Payloads as Fields, transaction::draft::Transition},
};

/// The stamp of a change that is being accepted. It is greater than the others, even if the clock was set back.
pub(super) fn next_stamp(transition: &Transition<'_>, state: &State) -> Stamp {
    let version = transition.version.0;
    let earlier = state.stamps.values().filter(|stamp| stamp.version == version);
    Stamp { version, time: earlier.map(|stamp| stamp.time.saturating_add(1)).fold(transition.now.0, i64::max) }
}

/// Whether a setting has a newer change than the one with this stamp.
pub(super) fn is_overridden(state: &State, setting: Setting, stamp: Stamp) -> bool {
    let newest = state.stamps.get(&i32::from(setting));
    newest.is_some_and(|newest| order(&stamp) < order(newest))
}

/// Record that a change has set a setting.
pub(super) fn set_stamp(state: &mut State, setting: Setting, stamp: Stamp) {
    let newest = state.stamps.entry(setting.into()).or_insert(stamp);
    *newest = core::cmp::max_by_key(*newest, stamp, order);
}

fn order(stamp: &Stamp) -> (i64, i64) {
    (stamp.version, stamp.time)
}

/// The settings that an update changes, given the upserts that it causes.
///
/// A caller reads the whole schedule and writes it back, so only what differs counts. An update in which nothing
/// differs confirms the definition, and the memo and search attributes if it has them.
pub(super) fn changed_by(
    transition: &Transition<'_>,
    before: &SchedulerState,
    update: &UpdateScheduleRequest,
    search_attributes: Option<&Fields>,
    memo: Option<&Fields>,
) -> BTreeSet<Setting> {
    let mut schedule: Schedule = update.schedule.clone().unwrap_or_default();
    let (old, new) = (before.state.state.clone().unwrap_or_default(), schedule.state.take().unwrap_or_default());
    let execution = &transition.run.state.execution;
    let alters = |upsert: Option<&Fields>, fields: &Fields| {
        upsert.map(|upsert| upsert.iter().any(|(name, payload)| fields.get(name) != Some(payload)))
    };
    // `None`: the update does not have the setting.
    let differs = [
        (Setting::Definition, Some(schedule != before.schedule)),
        (Setting::Pause, Some((old.paused, &old.notes) != (new.paused, &new.notes))),
        (
            Setting::RemainingActions,
            Some((old.limited_actions, old.remaining_actions) != (new.limited_actions, new.remaining_actions)),
        ),
        (Setting::Memo, alters(memo, &execution.memo)),
        (Setting::SearchAttributes, alters(search_attributes, &execution.search_attributes)),
    ];
    let is_same = differs.iter().all(|(_, differs)| *differs != Some(true));
    let is_confirmed = |setting| is_same && !matches!(setting, Setting::Pause | Setting::RemainingActions);
    // The state does not show the earlier signals of this transaction yet.
    let signals = transition.run.changes.events.iter().filter_map(Signal::of);
    let undecided: BTreeSet<_> = signals.flat_map(|signal| signal.settings()).collect();
    let changed = differs.into_iter().filter(|(setting, differs)| {
        differs.is_some_and(|differs| differs || is_confirmed(*setting) || undecided.contains(setting))
    });
    changed.map(|(setting, _)| setting).collect()
}

/// The upsert that replaces the search attributes that callers set. Fails unless the namespace defines all of them.
pub(super) fn search_attributes_upsert(
    transition: &Transition<'_>,
    given: Option<&SearchAttributes>,
) -> Result<Option<Fields>, Failure> {
    let Some(given) = given else { return Ok(None) };
    let request = StartWorkflowExecutionRequest {
        search_attributes: Some(given.clone()),
        ..StartWorkflowExecutionRequest::default()
    };
    let checked = start::with_types(transition.namespace, &request)?.search_attributes.clone().unwrap_or_default();
    Ok(Some(replacing(&transition.run.state.execution.search_attributes, checked.indexed_fields)))
}

/// The upsert that replaces the memo that callers set.
pub(super) fn memo_upsert(transition: &Transition<'_>, given: Option<&Memo>) -> Option<Fields> {
    given.map(|memo| replacing(&transition.run.state.execution.memo, memo.fields.clone()))
}

/// Record the events of the two upserts.
pub(super) fn record_upserts(transition: &mut Transition<'_>, search_attributes: Option<Fields>, memo: Option<Fields>) {
    if let Some(indexed_fields) = search_attributes.filter(|fields| !fields.is_empty()) {
        let attributes = UpsertWorkflowSearchAttributesEventAttributes {
            search_attributes: Some(SearchAttributes { indexed_fields }),
            ..UpsertWorkflowSearchAttributesEventAttributes::default()
        };
        transition.record(Attributes::UpsertWorkflowSearchAttributesEventAttributes(attributes));
    }
    if let Some(fields) = memo {
        transition.upsert_memo(fields);
    }
}

/// The upsert that replaces a schedule's fields with `given`, except for the schedule's own reserved fields.
fn replacing(before: &Fields, mut given: Fields) -> Fields {
    let is_reserved = |name: &String| name.starts_with("Temporal") || SchedulerState::reserves(name);
    given.retain(|name, _| !is_reserved(name));
    for name in before.keys().filter(|name| !is_reserved(name)) {
        given.entry(name.clone()).or_insert_with(value::null_payload);
    }
    given
}
