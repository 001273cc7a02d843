//! Decodes the tasks of a replication frame one by one, so that a bad one blocks only its own run.

use alloc::vec::Vec;

use bytes::{Buf, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};

use crate::{
    limits::{Limits, next_field},
    temporal::server::api::replication::v1::ReplicationTask,
};

pub(crate) fn merge_repeated(
    wire_type: WireType,
    tasks: &mut Vec<ReplicationTask>,
    buffer: &mut impl Buf,
    context: DecodeContext,
) -> Result<(), DecodeError> {
    let mut encoded = Bytes::new();
    encoding::bytes::merge(wire_type, &mut encoded, buffer, context)?;
    if Limits::INTERNAL.per_field <= tasks.len() {
        #[allow(deprecated, reason = "prost has no other way to make an error")]
        return Err(DecodeError::new("the frame has too many tasks"));
    }
    tasks.push(decode(encoded));
    Ok(())
}

fn decode(encoded: Bytes) -> ReplicationTask {
    let mut task = ReplicationTask::default();
    if Limits::INTERNAL.check::<ReplicationTask>(&encoded).is_ok() && task.merge(encoded.clone()).is_ok() {
        return task;
    }
    let mut task = salvage(&encoded);
    task.meridian.get_or_insert_default().undecodable = encoded;
    task
}

/// The short fields of a task and of its attributes that can be decoded. They have its id, and name its run.
fn salvage(encoded: &[u8]) -> ReplicationTask {
    let mut task = ReplicationTask::default();
    for (whole, number, content) in fields(encoded) {
        let Some(content) = content else {
            _ = task.merge(Bytes::copy_from_slice(whole));
            continue;
        };
        for (part, ..) in fields(content).filter(|(part, ..)| part.len() <= MAX_SALVAGED_BYTES) {
            let mut alone = Vec::new();
            encoding::bytes::encode(number, &part.to_vec(), &mut alone);
            _ = task.merge(Bytes::from(alone));
        }
    }
    task
}

/// The first fields of a message: each with its key, its number, and its content if it is length-delimited.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], u32, Option<&[u8]>)> {
    let next = move || {
        let before = rest;
        let (number, content) = next_field(&mut rest)?;
        Some((&before[..before.len() - rest.len()], number, content))
    };
    core::iter::from_fn(next).take(MAX_SALVAGED_FIELDS)
}

/// More than a workflow id may have.
const MAX_SALVAGED_BYTES: usize = 2048;
/// Ids come first.
const MAX_SALVAGED_FIELDS: usize = 12;
