//! Request cancellation of an activity. An activity that no worker has started is closed immediately.

use alloc::format;

use proto::temporal::api::{
    command::v1::RequestCancelActivityTaskCommandAttributes,
    enums::v1::WorkflowTaskFailedCause as Cause,
    history::v1::{ActivityTaskCancelRequestedEventAttributes, ActivityTaskCanceledEventAttributes},
};

use super::{Completion, Refusal};
use crate::{
    history::event::Attributes,
    ids::EventId,
    workflow::{EventMeta, api_values::json_string},
};

const BAD: Cause = Cause::BadRequestCancelActivityAttributes;

impl Completion<'_, '_> {
    pub(super) fn cancel_activity(
        &mut self,
        command: &RequestCancelActivityTaskCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        let scheduled = EventId(command.scheduled_event_id);
        if scheduled <= EventId::NONE {
            return Err(Refusal::new(BAD, "ScheduledEventId is not set on RequestCancelActivityTaskCommand."));
        }
        let activity = self.transition.run.state.activities.table.get(&scheduled);
        // The workflow cannot have seen a buffered closing event, so it may still request cancellation, even a second
        // time.
        let Some(activity) = activity.filter(|activity| activity.is_closing || activity.cancel_requested.is_none())
        else {
            let detail = format!(
                "invalid history builder state for action: add-activitytask-cancel-requested-event, ScheduledEventID: \
                 {scheduled}"
            );
            return Err(Refusal::new(BAD, detail));
        };
        let closes_immediately = activity.started.is_none() && !activity.is_closing;
        self.transition.adopt_activity(scheduled);
        let requested = ActivityTaskCancelRequestedEventAttributes {
            scheduled_event_id: scheduled.0,
            workflow_task_completed_event_id: self.event.0,
        };
        let requested = Attributes::ActivityTaskCancelRequestedEventAttributes(requested);
        let requested = self.transition.record_with(requested, meta);
        if closes_immediately {
            let canceled = ActivityTaskCanceledEventAttributes {
                details: Some(json_string("ACTIVITY_ID_NOT_STARTED")),
                latest_cancel_requested_event_id: requested.0,
                scheduled_event_id: scheduled.0,
                identity: self.identity.into(),
                ..ActivityTaskCanceledEventAttributes::default()
            };
            self.transition.buffer_after_commands(Attributes::ActivityTaskCanceledEventAttributes(canceled));
            self.own_buffered_events += 1;
        }
        Ok(())
    }
}
