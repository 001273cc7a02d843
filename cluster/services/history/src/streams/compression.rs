//! Compresses the responses that wait to be sent on a call, whichever streams they belong to, into one.
//!
//! Each compressed response stands alone. A context for each call would find more repetitions, but costs a megabyte at
//! either end, and a host may have hundreds of calls.

use std::{cell::RefCell, io};

use prost::Message;
use proto::{
    limits::Limits,
    meridian::replication::v1::Multiplexing,
    temporal::server::api::adminservice::v1::{
        StreamWorkflowReplicationMessagesResponse as Response,
        stream_workflow_replication_messages_response::Attributes,
    },
};
use tonic::Status;
use zstd::{
    bulk::{Compressor, Decompressor},
    zstd_safe,
};

thread_local! {
    static CONTEXTS: RefCell<(Compressor<'static>, Decompressor<'static>)> = RefCell::default();
}

/// Divides responses into the groups that are compressed together, each with its size in bytes.
pub(super) fn groups(responses: Vec<Response>) -> Vec<(Vec<Response>, usize)> {
    let mut groups = Vec::<(Vec<Response>, usize)>::new();
    for response in responses {
        let length = response.encoded_len();
        match groups.last_mut().filter(|(_, bytes)| bytes + length <= GROUP_BYTES) {
            Some((group, bytes)) => {
                group.push(response);
                *bytes += length;
            }
            None => groups.push((vec![response], length)),
        }
    }
    groups
}

/// One response that stands for a group, or the group as it is if compression does not pay.
pub(super) fn pack(group: Vec<Response>, bytes: usize) -> Vec<Response> {
    if !(MIN_BYTES..=MAX_BYTES).contains(&bytes) {
        return group;
    }
    let mut plain = Vec::with_capacity(bytes + 4 * group.len());
    group.iter().for_each(|response| response.encode_length_delimited(&mut plain).expect("a vector grows"));
    match compress(&plain) {
        Ok(compressed) if compressed.len() < bytes && plain.len() <= MAX_BYTES => {
            let meridian = Some(Multiplexing { compressed: compressed.into(), ..Multiplexing::default() });
            vec![Response { attributes: None, meridian }]
        }
        _ => group,
    }
}

fn compress(plain: &[u8]) -> io::Result<Vec<u8>> {
    CONTEXTS.with_borrow_mut(|(compressor, _)| {
        compressor.set_compression_level(LEVEL)?;
        compressor.compress(plain)
    })
}

/// The responses that one stands for.
///
/// # Errors
///
/// Its compressed content is malformed or too large.
pub fn unpack(response: Response) -> Result<Vec<Response>, Status> {
    let Some(compressed) = response.meridian.as_ref().map(|it| &it.compressed).filter(|it| !it.is_empty()) else {
        return Ok(vec![response]);
    };
    let malformed = |why: &dyn std::fmt::Display| Status::invalid_argument(format!("meridian.compressed: {why}"));
    let length = zstd_safe::get_frame_content_size(compressed).ok().flatten().and_then(|it| usize::try_from(it).ok());
    let length = length.filter(|it| *it <= MAX_BYTES).ok_or_else(|| malformed(&"its size is missing or too large"))?;
    let plain = CONTEXTS.with_borrow_mut(|(_, decompressor)| decompressor.decompress(compressed, length));
    let plain = plain.map_err(|error| malformed(&error))?;
    // Decoding from a slice copies, so a cached event does not keep its neighbours in memory.
    let (mut rest, mut responses, mut tasks) = (&plain[..], Vec::new(), 0);
    while !rest.is_empty() {
        if MAX_RESPONSES <= responses.len() || Limits::INTERNAL.per_field < tasks {
            return Err(malformed(&"it has too many responses or tasks"));
        }
        let response = Response::decode_length_delimited(&mut rest).map_err(|error| malformed(&error))?;
        tasks += response.attributes.as_ref().map_or(0, |Attributes::Messages(it)| it.replication_tasks.len());
        responses.push(response);
    }
    Ok(responses)
}

/// How many responses may be packed at a time.
pub(super) const MAX_RESPONSES: usize = 256;
/// The fastest of the ordinary levels.
const LEVEL: i32 = 1;
/// Less would save less than a packet's headers.
const MIN_BYTES: usize = 512;
/// The thread runs no other task while it compresses a group. A larger response is a group of its own.
const GROUP_BYTES: usize = 1 << 20;
const MAX_BYTES: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use proto::temporal::server::api::replication::v1::WorkflowReplicationMessages;

    use super::*;

    fn response(stream: u64, bytes: usize) -> Response {
        let replication_tasks = vec![Default::default(); bytes / 2];
        let attributes =
            Some(Attributes::Messages(WorkflowReplicationMessages { replication_tasks, ..Default::default() }));
        Response { attributes, meridian: Some(Multiplexing { stream, ..Multiplexing::default() }) }
    }

    fn pack(responses: Vec<Response>) -> Vec<Response> {
        groups(responses).into_iter().flat_map(|(group, bytes)| super::pack(group, bytes)).collect()
    }

    fn with(compressed: Vec<u8>) -> Response {
        Response {
            attributes: None,
            meridian: Some(Multiplexing { compressed: compressed.into(), ..Default::default() }),
        }
    }

    #[test]
    fn responses_of_several_streams_become_one_and_keep_their_order() {
        let responses = vec![response(3, 400), response(1, 0), response(3, 400)];
        let packed = pack(responses.clone());
        assert!(matches!(&packed[..], [only] if only.encoded_len() < 100), "{packed:?}");
        assert_eq!(unpack(packed[0].clone()).unwrap(), responses);
    }

    #[test]
    fn small_responses_stay_as_they_are_and_large_ones_form_several_groups() {
        let small = vec![response(1, 100), response(2, 100)];
        assert_eq!(pack(small.clone()), small);
        assert_eq!(unpack(small[0].clone()).unwrap(), small[..1]);
        let large = vec![with(vec![7; GROUP_BYTES / 3]); 5];
        let counts = Vec::from_iter(pack(large).into_iter().map(|packed| unpack(packed).unwrap().len()));
        assert_eq!(counts, [2, 2, 1]);
    }

    #[test]
    fn malformed_and_oversized_content_is_an_error() {
        let valid = compress(&response(1, 600).encode_length_delimited_to_vec()).unwrap();
        let cut = valid[..valid.len() - 1].to_vec();
        let contents =
            [vec![0; MAX_BYTES + 1], vec![0; MAX_RESPONSES + 1], vec![9, 1]].map(|it| compress(&it).unwrap());
        for compressed in [b"not zstd".to_vec(), cut].into_iter().chain(contents) {
            assert!(unpack(with(compressed)).unwrap_err().message().starts_with("meridian.compressed: "));
        }
    }
}
