//! Decodes the attributes of a history event, with one copy of the machine code.
//!
//! prost's decoders are generic over the buffer, so every crate compiles them again for every kind of buffer. The
//! decoder of the attributes is by far the largest, and is part of every message that contains events. `build.rs`
//! routes it through this module.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, check_wire_type, decode_varint, encode_varint},
};

use crate::temporal::api::history::v1::history_event::Attributes;

/// Equivalent to the generated `Attributes::merge`.
pub(crate) fn merge(
    attributes: &mut Option<Attributes>,
    tag: u32,
    wire_type: WireType,
    buffer: &mut impl Buf,
    context: DecodeContext,
) -> Result<(), DecodeError> {
    check_wire_type(WireType::LengthDelimited, wire_type)?;
    merge_field(attributes, tag, take_field(buffer)?, context)
}

/// prost expects this function next to [`merge`].
pub(crate) fn encoded_len(attributes: &Attributes) -> usize {
    attributes.encoded_len()
}

#[inline(never)]
fn merge_field(
    attributes: &mut Option<Attributes>,
    tag: u32,
    mut field: Bytes,
    context: DecodeContext,
) -> Result<(), DecodeError> {
    Attributes::merge(attributes, tag, WireType::LengthDelimited, &mut field, context)
}

/// Takes the next field with its length prefix. Does not copy from [`Bytes`]. If the field is truncated, the decoder
/// reports it.
fn take_field(buffer: &mut impl Buf) -> Result<Bytes, DecodeError> {
    let size = |length| usize::try_from(length).unwrap_or(usize::MAX);
    let mut after_prefix = buffer.chunk();
    if let Ok(length) = decode_varint(&mut after_prefix) {
        let prefix = buffer.chunk().len() - after_prefix.len();
        return Ok(buffer.copy_to_bytes(size(length).saturating_add(prefix).min(buffer.remaining())));
    }
    // The prefix is malformed, or continues in the next chunk.
    let (length, mut field) = (decode_varint(buffer)?, BytesMut::new());
    encode_varint(length, &mut field);
    field.put(buffer.take(size(length)));
    Ok(field.freeze())
}
