//! An activity closes: the deferred event of its start is written, and its end right after.

use proto::temporal::api::history::v1::ActivityTaskStartedEventAttributes;

use crate::{
    history::event::Attributes,
    ids::EventId,
    workflow::{EventMeta, transaction::draft::Transition},
};

impl Transition<'_> {
    /// The activity closes with the event `closing`, whose `started_event_id` is filled in here. If no worker has the
    /// attempt, `identity` counts as the worker that started it, if it is given.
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
            self.receive_at(time, attributes, EventMeta::default());
        }
        self.receive(closing, EventMeta::default());
    }
}
