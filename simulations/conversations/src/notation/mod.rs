//! A short text notation for messages: `task_queue=q retry_policy={initial_interval=2s} memo.colour=red`.
//!
//! A single word in place of a message sets its first field. Times are relative to the start of the conversation:
//! `@5s`.

mod read;
mod write;

use std::sync::LazyLock;

use prost::Name;
use prost_reflect::{DescriptorPool, DynamicMessage, EnumDescriptor, EnumValueDescriptor};

pub(crate) use read::{change, duration, message};
pub(crate) use write::{changes, fields, show, time};

/// Converts a message to one whose fields can be accessed by name.
pub(crate) fn reflect<M: Name>(message: &M) -> DynamicMessage {
    decode(&M::full_name(), &message.encode_to_vec())
}

fn decode(name: &str, bytes: &[u8]) -> DynamicMessage {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("the build made them"));
    let descriptor = POOL.get_message_by_name(name).expect("every generated message has a descriptor");
    DynamicMessage::decode(descriptor, bytes).expect("it was just encoded")
}

/// The name of an enum value, without its type's prefix.
fn short_name(all: &EnumDescriptor, value: &EnumValueDescriptor) -> String {
    let first = all.default_value();
    value.name().trim_start_matches(first.name().strip_suffix("UNSPECIFIED").unwrap_or_default()).into()
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest as Start;

    use super::*;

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
}
