//! Input that holds many messages: history files, and compressed frames.

use bytes::Bytes;
use proto::{
    meridian::replication::v1::Multiplexing,
    temporal::server::api::adminservice::v1::StreamWorkflowReplicationMessagesResponse as Response,
};
use replicator::{
    ids::{EventId, NamespaceId},
    namespace::Namespace,
    stream::{import::ImportedRun, incoming::Incoming},
};

/// The file of `meridian import --file`, up to the task that would store it.
pub fn history_file(data: &[u8]) {
    let Ok(file) = http_api::read_history_file(data) else { return };
    let id = NamespaceId::parse("00000000-0000-4000-8000-000000000001").expect("a UUID");
    let namespace = Namespace::local(id, "default", "a".into(), std::time::Duration::from_secs(86_400));
    let run = ImportedRun::new(&namespace, &Default::default(), file.events, &|_| None);
    if let Some(task) = run.ok().and_then(|run| run.events_task(EventId::FIRST)) {
        _ = Incoming::parse(&task);
    }
}

/// The compressed content of a frame. Few mutations of one are still zstd, so the input is also compressed first.
pub fn compressed_frame(data: &[u8]) {
    for compressed in [Bytes::copy_from_slice(data), zstd::bulk::compress(data, 1).expect("it compresses").into()] {
        let meridian = Some(Multiplexing { compressed, ..Multiplexing::default() });
        _ = ::history::unpack_frames(Response { attributes: None, meridian });
    }
}
