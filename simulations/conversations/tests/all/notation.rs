//! The text notation for messages.

use conversations::notation::{message, show};
use proto::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest as Start;

#[test]
fn a_message_is_shown_as_it_was_written() {
    let text = "task_queue=q input=[1 2] identity='two words' workflow_id_reuse_policy=REJECT_DUPLICATE \
                retry_policy={initial_interval=1.5s maximum_attempts=3} memo={colour=red}";
    let start: Start = message(text).unwrap();
    assert_eq!(start.task_queue.as_ref().unwrap().name, "q");
    assert_eq!(show(&start), text);
}

#[test]
fn a_parse_error_names_its_cause() {
    assert!(format!("{:#}", message::<Start>("task_queue.nmae=q").unwrap_err()).contains("no field nmae"));
    assert!(message::<Start>("memo={a=1").is_err());
}
