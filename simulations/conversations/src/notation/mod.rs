//! A short text notation for messages: `task_queue=q retry_policy={initial_interval=2s} memo.colour=red`.
//!
//! A single word in place of a message sets its first field. Times are relative to the start of the conversation:
//! `@5s`.

mod read;
mod write;

use std::sync::LazyLock;

use prost::Name;
use prost_reflect::{DescriptorPool, DynamicMessage, EnumDescriptor, EnumValueDescriptor};

pub use read::message;
pub(crate) use read::{change, duration};
pub use write::show;
pub(crate) use write::{changes, fields, time};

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
