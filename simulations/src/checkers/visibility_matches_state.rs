//! Visibility shows the true state of every run, open or closed, in every cluster and after every transaction.

use std::collections::BTreeMap;

use prost::Message;
use proto::temporal::api::common::v1::{Memo, SearchAttributes};
use replicator::{
    ids::{EventId, RunId},
    io::{VisibilityRecord, VisibilityWrite},
    workflow::MutableState,
};

use super::{
    Checker, Finding, Observation, is_ordinary,
    verdict::{Verdict, same},
};
use crate::{
    exemption::{Exemption, Exemptions},
    program::SEARCH_ATTRIBUTE,
    store::Store,
};

/// The visibility records of all clusters.
#[derive(Default)]
pub(super) struct VisibilityMatchesState(BTreeMap<(usize, RunId), (Box<VisibilityRecord>, Memo, SearchAttributes)>);

impl Checker for VisibilityMatchesState {
    fn invariant(&self) -> &'static str {
        "visibility records match their runs"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Restored { cluster, runs, .. } => {
                self.0.retain(|(of, _), _| of != cluster);
                runs.iter()
                    .filter(|it| it.local.hidden.is_none())
                    .for_each(|state| self.put(*cluster, state.visibility()));
            }
            Observation::Committed { cluster, transaction, runs, store } => {
                transaction.visibility.iter().for_each(|write| self.put(*cluster, write.clone()));
                transaction
                    .removed()
                    .chain(&transaction.hidden)
                    .for_each(|run| drop(self.0.remove(&(*cluster, run.run))));
                for state in *runs {
                    self.check(*cluster, state, exemptions)
                        .and_then(|()| check_size(state, store))
                        .map_err(|text| Finding::of(&state.run, text))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl VisibilityMatchesState {
    fn put(&mut self, cluster: usize, VisibilityWrite::Put(record): VisibilityWrite) {
        let memo = Memo::decode(record.memo.clone()).unwrap_or_default();
        let attributes = SearchAttributes::decode(record.search_attributes.clone()).unwrap_or_default();
        self.0.insert((cluster, record.run.run), (record, memo, attributes));
    }

    fn check(&self, cluster: usize, state: &MutableState, exemptions: &mut Exemptions) -> Verdict {
        if state.local.hidden.is_some() {
            return same("whether a hidden run is listed", self.0.contains_key(&(cluster, state.run.run)), false);
        }
        let (record, memo, attributes) = self.0.get(&(cluster, state.run.run)).ok_or("it has no visibility record")?;
        let (close, attributes) = (state.execution.close(), &attributes.indexed_fields);
        same("its status", record.status, state.status().into())?;
        same("its close time", record.close_time, close.map(|close| close.time))?;
        same("its length", record.history_length, close.map_or(0, |close| close.event.0))?;
        let start = &state.execution.start.attributes;
        same("its type", Some(&record.workflow_type), start.workflow_type.as_ref().map(|kind| &kind.name))?;
        same("its queue", Some(&record.task_queue), start.task_queue.as_ref().map(|queue| &queue.name))?;
        same("its times", (record.start_time, record.execution_time), (state.start_time(), state.execution_time()))?;
        same("its parent", &record.parent, &start.parent_workflow_execution)?;
        same("whether it has a size", [0 < record.history_size, 0 < record.state_transitions], [close.is_some(); 2])?;
        if !is_ordinary(state) {
            return Ok(());
        }
        same("its memo", &memo.fields, &state.execution.memo)?;
        same(
            "its search attribute",
            attributes.get(SEARCH_ATTRIBUTE),
            state.execution.search_attributes.get(SEARCH_ATTRIBUTE),
        )?;
        let VisibilityWrite::Put(now) = state.visibility();
        if now.search_attributes != record.search_attributes {
            let now = SearchAttributes::decode(now.search_attributes).unwrap_or_default().indexed_fields;
            let is_unversioned = now.get("BuildIds").is_some_and(|ids| ids.data.as_ref() == br#"["unversioned"]"#);
            let is_skipped = is_unversioned && close.is_none() && !attributes.contains_key("BuildIds");
            exemptions.hit_if(is_skipped, Exemption::StaleBuildIds);
            let differs =
                |name: &&String| !(is_skipped && *name == "BuildIds") && attributes.get(*name) != now.get(*name);
            same("a search attribute that is out of date", now.keys().chain(attributes.keys()).find(differs), None)?;
        }
        let is_paused = state.pause().is_some()
            || state.activities.table.iter().any(|(_, activity)| activity.control.pause.is_some());
        same("whether something is paused", attributes.contains_key("TemporalPauseInfo"), is_paused)
    }
}

/// Visibility shows the history size of a closed run.
fn check_size(state: &MutableState, store: &Store) -> Verdict {
    let Some(close) = state.execution.close() else { return Ok(()) };
    let batches = store.history(&state.histories.current().branch, EventId::FIRST, close.event.next());
    same("its size", state.local.history_size, batches.iter().map(|batch| batch.len() as i64).sum())
}
