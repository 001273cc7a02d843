//! Closing an activity: writes the deferred started event, directly followed by the closing event.

use proto::temporal::api::history::v1::ActivityTaskStartedEventAttributes;

use crate::{
    history::event::Attributes,
    ids::EventId,
    workflow::{EventMeta, transaction::draft::Transition},
};

impl Transition<'_> {
    /// Close the activity with the event `closing`, whose `started_event_id` is filled in here. If the attempt has not
    /// started and `identity` is given, `identity` counts as the worker that started it.
    pub(in crate::workflow) fn end_activity(
        &mut self,
        scheduled: EventId,
        identity: Option<&str>,
        closing: Attributes,
    ) {
        if self.run.state.is_activity() {
            return self.end_standalone(scheduled, identity, &closing);
        }
        let activity = self.activity(scheduled).expect("a pending activity");
        let start = activity.started.as_ref();
        let start = start.map(|start| (start.time, start.identity.clone(), start.request_id.clone()));
        let start = start.or_else(|| identity.map(|identity| (self.now, identity.into(), Default::default())));
        if let Some((time, identity, request_id)) = start {
            let attributes = ActivityTaskStartedEventAttributes {
                scheduled_event_id: scheduled.0,
                identity,
                request_id,
                attempt: activity.attempt_number(),
                last_failure: activity.last_failure.as_deref().cloned(),
                ..ActivityTaskStartedEventAttributes::default()
            };
            let attributes = Attributes::ActivityTaskStartedEventAttributes(attributes);
            self.record_or_buffer_at(time, attributes, EventMeta::default());
        }
        self.record_or_buffer(closing, EventMeta::default());
    }
}
