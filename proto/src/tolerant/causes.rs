//! Cuts a chain of failures while it is decoded, wherever it comes from: a worker, a peer, a file or the store.
//!
//! Decoders stop at 100 levels, ours and those of the SDKs. A chain that fits into a request would not fit into the
//! event, the replication task or the response that wraps it.

use alloc::{boxed::Box, format, string::String, vec::Vec};

use bytes::{Buf, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};

use crate::{
    meridian::replication::v1::StreamExtension,
    temporal::api::{
        common::v1::Payload,
        failure::v1::{Failure, ServerFailureInfo, failure::FailureInfo},
        nexus::v1 as nexus,
    },
};

/// The most failures in a chain, including the outermost. A longer chain keeps its beginning and its root cause, with a
/// failure between them that says so. The other 20 levels are for wrappers, and for the details of the root cause.
pub const MAX_FAILURE_CHAIN: usize = 80;

pub(crate) fn merge(
    wire_type: WireType,
    field: &mut impl Field,
    buffer: &mut impl Buf,
    context: DecodeContext,
) -> Result<(), DecodeError> {
    field.merge_nested(wire_type, buffer, context)
}

/// The type of a field that [`merge`] is called for.
pub(crate) trait Field: Message + Sized {
    fn merge_nested(
        &mut self,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        encoding::message::merge(wire_type, self, buffer, context)
    }
}

impl Field for Payload {}
impl Field for StreamExtension {}
impl Field for prost_types::Timestamp {}

impl<F: Chained> Field for Box<F> {
    fn merge_nested(
        &mut self,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        let mut encoded = Bytes::new();
        encoding::bytes::merge(wire_type, &mut encoded, buffer, context.clone())?;
        **self = decode_causes(encoded, &context)?;
        Ok(())
    }
}

/// Decodes a cause and those behind it, without recursion.
fn decode_causes<F: Chained>(first: Bytes, context: &DecodeContext) -> Result<F, DecodeError> {
    let (mut causes, mut next) = (Vec::new(), Some(first));
    while let Some(mut encoded) = next.take() {
        let mut cause = F::default();
        while encoded.has_remaining() {
            match encoding::decode_key(&mut encoded)? {
                (tag, wire_type) if tag == F::CAUSE_TAG => {
                    encoding::bytes::merge(wire_type, next.insert(Bytes::new()), &mut encoded, context.clone())?;
                }
                (tag, wire_type) => cause.merge_field(tag, wire_type, &mut encoded, context.clone())?,
            }
        }
        if causes.len() == MAX_FAILURE_CHAIN - 1 {
            causes.truncate(causes.len() - 2);
            causes.push(F::notice(format!(
                "causes were left out: a chain has the limit of {MAX_FAILURE_CHAIN} failures"
            )));
        }
        causes.push(cause);
    }
    Ok(causes.into_iter().rev().reduce(|cause, outer| outer.caused_by(cause)).unwrap_or_default())
}

/// A message with a cause of its own type.
pub(crate) trait Chained: Message + Default {
    const CAUSE_TAG: u32;

    fn notice(message: String) -> Self;

    fn caused_by(self, cause: Self) -> Self;
}

impl Chained for Failure {
    const CAUSE_TAG: u32 = 4;

    fn notice(message: String) -> Self {
        let failure_info = Some(FailureInfo::ServerFailureInfo(ServerFailureInfo::default()));
        Self { message, failure_info, ..Self::default() }
    }

    fn caused_by(self, cause: Self) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }
}

impl Chained for nexus::Failure {
    const CAUSE_TAG: u32 = 5;

    fn notice(message: String) -> Self {
        Self { message, ..Self::default() }
    }

    fn caused_by(self, cause: Self) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }
}
