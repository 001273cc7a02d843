//! Change the run's search attributes.

use prost::Message;
use proto::temporal::api::{
    command::v1::UpsertWorkflowSearchAttributesCommandAttributes, common::v1::SearchAttributes,
    enums::v1::WorkflowTaskFailedCause as Cause, history::v1::UpsertWorkflowSearchAttributesEventAttributes,
};

use super::{Completion, Refusal, bad_search_attributes, check_search_attributes};
use crate::{
    history::event::Attributes,
    search::check::check_total,
    workflow::{EventMeta, transaction::changes::CloseStep},
};

const BAD: Cause = Cause::BadSearchAttributes;

impl Completion<'_, '_> {
    pub(super) fn upsert_search_attributes(
        &mut self,
        command: &UpsertWorkflowSearchAttributesCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        let given = command.search_attributes.as_ref();
        let Some(changes) = check_search_attributes(BAD, self.transition.namespace, given, &self.transition.run.state)?
        else {
            return Err(Refusal::new(BAD, "SearchAttributes is not set on UpsertWorkflowSearchAttributesCommand."));
        };
        if given.is_some_and(|given| given.indexed_fields.is_empty()) {
            return Err(Refusal::new(BAD, "IndexedFields is not set on UpsertWorkflowSearchAttributesCommand."));
        }
        let mut all = self.transition.run.state.execution.search_attributes.clone();
        all.extend(changes.indexed_fields.clone());
        check_total(SearchAttributes { indexed_fields: all }.encoded_len())
            .map_err(|problem| bad_search_attributes(BAD, problem))?;
        let before = &self.transition.run.state.execution.search_attributes;
        let checked = self.transition.check_upserts("the search attributes", before, &changes.indexed_fields);
        checked.map_err(|detail| Refusal::new(BAD, detail))?;
        let attributes = UpsertWorkflowSearchAttributesEventAttributes {
            workflow_task_completed_event_id: self.event.0,
            search_attributes: Some(changes),
        };
        self.transition.record_with(Attributes::UpsertWorkflowSearchAttributesEventAttributes(attributes), meta);
        self.transition.run.changes.request(CloseStep::WriteVisibility);
        Ok(())
    }
}
