//! The limit on the payloads in a run's state: heartbeat details, the memo and the search attributes.
//!
//! Temporal terminates a run whose state is too large. Here only the call that adds to these payloads is refused, so a run that is
//! beyond the limit can still finish. The rest of a state is bounded by the limits on the history and on pending items.

use alloc::{collections::BTreeMap, format, string::String};

use prost::Message;
use proto::temporal::api::common::v1::{Payload, Payloads};

use super::draft::{Draft, Transition};
use crate::{
    ids::{EventId, RunId},
    io::{Failure, Report},
    workflow::{MutableState, activities::activity::Activity},
};

impl Draft<'_> {
    /// Checks that a pending activity may get these heartbeat details.
    pub(in crate::workflow) fn check_heartbeat(
        &mut self,
        run: RunId,
        scheduled: EventId,
        details: Option<&Payloads>,
    ) -> Result<(), Failure> {
        let (state, limits) = (&self.runs[&run].state, self.limits);
        let replaced = state.activities.table.get(&scheduled).map_or(0, heartbeat_bytes);
        let growth = details.map_or(0, Message::encoded_len).saturating_sub(replaced);
        let threshold = limits.state_size_warning.min(limits.state_size);
        let Some(bytes) = state.payload_bytes_beyond(threshold, growth) else { return Ok(()) };
        if limits.state_size < bytes {
            return Err(Failure::InvalidArgument(refusal("the heartbeat details", bytes, limits.state_size)));
        }
        if bytes - growth <= threshold {
            self.reports.push(Report::StateLimitWarning { run: state.run.clone(), bytes });
        }
        Ok(())
    }
}

impl Transition<'_> {
    /// Checks that the memo or the search attributes may change from `old` by these upserts. `what` names them in the refusal.
    pub(in crate::workflow) fn check_upserts(
        &self,
        what: &str,
        old: &BTreeMap<String, Payload>,
        upserts: &BTreeMap<String, Payload>,
    ) -> Result<(), String> {
        let replaced = field_bytes(old.iter().filter(|(key, _)| upserts.contains_key(*key)));
        let (growth, limit) = (field_bytes(upserts).saturating_sub(replaced), self.limits.state_size);
        self.run.state.payload_bytes_beyond(limit, growth).map_or(Ok(()), |bytes| Err(refusal(what, bytes, limit)))
    }
}

impl MutableState {
    /// The size of the payloads after a change that adds `growth` bytes, if it adds any and they then exceed `threshold`.
    fn payload_bytes_beyond(&self, threshold: usize, growth: usize) -> Option<usize> {
        if growth == 0 {
            return None;
        }
        let others = growth + field_bytes(&self.execution.memo) + field_bytes(&self.execution.search_attributes);
        // The table has a sum that is too high, so most runs need no pass over their activities.
        if others + self.activities.table.estimated_size_with_changes() <= threshold {
            return None;
        }
        let heartbeats = self.activities.table.iter().map(|(_, activity)| heartbeat_bytes(activity));
        Some(others + heartbeats.sum::<usize>()).filter(|bytes| threshold < *bytes)
    }
}

fn heartbeat_bytes(activity: &Activity) -> usize {
    activity.heartbeat.as_ref().and_then(|heartbeat| heartbeat.details.as_ref()).map_or(0, Message::encoded_len)
}

fn field_bytes<'a>(fields: impl IntoIterator<Item = (&'a String, &'a Payload)>) -> usize {
    fields.into_iter().map(|(key, payload)| key.len() + payload.encoded_len()).sum()
}

fn refusal(what: &str, bytes: usize, limit: usize) -> String {
    format!("with {what}, the run's state would have {bytes} bytes; limit.mutableStateSize.error is {limit}")
}
