//! Messages in the canonical JSON mapping of Protocol Buffers, which Temporal's tools read.

use std::sync::LazyLock;

use prost::Name;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};
use store::Unavailable;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("our own descriptors"));

fn descriptor<M: Name>() -> MessageDescriptor {
    POOL.get_message_by_name(&M::full_name()).expect("a message of the public API")
}

/// Appends a message, without a line break.
pub(crate) fn write<M: Name>(message: &M, to: &mut Vec<u8>) -> Result<(), Unavailable> {
    let mut dynamic = DynamicMessage::new(descriptor::<M>());
    dynamic.transcode_from(message).map_err(archive_error)?;
    serde_json::to_writer(to, &dynamic).map_err(archive_error)
}

/// Parses the message at the start of `text`. Unknown fields are ignored, since a later release may have written it.
pub(crate) fn read<M: Name + Default>(text: &[u8]) -> Result<M, Unavailable> {
    let (mut reader, options) =
        (serde_json::Deserializer::from_slice(text), DeserializeOptions::new().deny_unknown_fields(false));
    let dynamic = DynamicMessage::deserialize_with_options(descriptor::<M>(), &mut reader, &options);
    dynamic.map_err(archive_error)?.transcode_to().map_err(archive_error)
}

pub(crate) fn archive_error(why: impl std::fmt::Display) -> Unavailable {
    Unavailable(format!("archive: {why}"))
}
