//! Counts the bytes of the calls that a frontend is receiving, serving or answering.
//!
//! The body of a request counts while it arrives, before its namespace is known. Its decoded form then counts in the account of its
//! namespace, and so does a response until the connection has sent it. Small ones are bounded by the limits on the number of calls.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use history::{CallKind, Reservation};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use proto::limits::Limits;
use replicator::{ids::NamespaceId, namespace::Namespace};
use tonic::{Status, body::Body};

use crate::{
    caller::Caller,
    errors::Error,
    frontend::Frontend,
    rpc::{Rpc, Scope},
};

impl Frontend {
    /// Counts a body as it arrives, and until the reservation is dropped. The body fails once there is no room for it.
    #[must_use]
    pub fn count_body(&self, body: Body) -> (Body, Arc<Reservation>) {
        let reservation = Arc::new(self.call_bytes.reserve_unassigned());
        let counting = reservation.clone();
        let frames = BodyStream::new(body).map(move |frame| {
            let frame = frame?;
            counting.grow(frame.data_ref().map_or(0, Bytes::len)).map_err(Error::from)?;
            Ok::<_, Status>(frame)
        });
        (Body::new(StreamBody::new(frames)), reservation)
    }

    /// Reserves the decoded form of a request. A poll always asks, because its response cannot be refused later.
    pub(crate) fn hold_request(
        &self,
        caller: &Caller,
        namespace: Option<&Namespace>,
        bytes: usize,
    ) -> Result<Option<Reservation>, Error> {
        let account = (namespace.map_or_else(no_namespace, |it| it.id), kind(caller.rpc));
        let is_counted = MIN_COUNTED_BYTES <= bytes || caller.rpc.is_poll;
        Ok(is_counted.then(|| self.call_bytes.reserve(account, bytes)).transpose()?)
    }

    /// Reserves a response. Only the result of a read is refused: any other call has had its effect, or has started a task.
    pub(crate) fn hold_response(&self, caller: &Caller, bytes: usize) -> Result<Option<Reservation>, Error> {
        if bytes < MIN_COUNTED_BYTES {
            return Ok(None);
        }
        let claim = crate::claim::Claim::read(caller.rpc, &caller.request)?;
        let named = self.namespaces.by_name(&claim.namespace).map(|it| it.id);
        let namespace = named.or_else(|| crate::tokens::namespace_of(&claim.token).ok()).unwrap_or_else(no_namespace);
        let account = (namespace, kind(caller.rpc));
        Ok(Some(match caller.rpc.role {
            Some(authorization::Role::READER) => self.call_bytes.reserve(account, bytes)?,
            _ => self.call_bytes.reserve_anyway(account, bytes),
        }))
    }
}

/// The estimated memory of a request once it is decoded. Refuses one that would take too much, before anything decodes it.
pub(crate) fn decoded_size(caller: &Caller) -> Result<usize, Error> {
    if caller.request.len() < MIN_INSPECTED_BYTES {
        return Ok(caller.request.len());
    }
    let (name, limits) = match caller.rpc.own_request {
        Some(name) => (name.to_owned(), Limits::INTERNAL),
        None => (format!("temporal.api.workflowservice.v1.{}Request", caller.rpc.name), Limits::PUBLIC),
    };
    match limits.count(&name, &caller.request) {
        Ok(entries) => Ok(caller.request.len() + entries * ENTRY_BYTES),
        // It exceeds no limit. The decoder will say what is wrong with it.
        Err(_) if caller.request.len() <= limits.per_field => Ok(caller.request.len()),
        Err(violation) => Err(Error::invalid(violation.to_string())),
    }
}

/// Keeps a reservation until the connection has sent the body, however slowly the caller reads.
pub(crate) fn hold_until_sent(body: Body, reservation: Arc<Reservation>) -> Body {
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|bytes| Bytes::from_owner(HeldBytes { bytes, _reservation: reservation.clone() }))
    }))
}

struct HeldBytes {
    bytes: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn kind(rpc: &Rpc) -> CallKind {
    if rpc.is_poll {
        CallKind::Poll
    } else if matches!(rpc.scope, Scope::Token(_)) || ["Respond", "Record"].iter().any(|it| rpc.name.starts_with(it)) {
        CallKind::Report
    } else if rpc.waits_after_write || ["Query", "Poll", "Dispatch"].iter().any(|it| rpc.name.starts_with(it)) {
        CallKind::Waiting
    } else {
        CallKind::Other
    }
}

/// The account of the calls that concern the whole cluster, or a namespace's record.
fn no_namespace() -> NamespaceId {
    NamespaceId::from_bytes([0; 16])
}

const MIN_COUNTED_BYTES: usize = 16 << 10;
const MIN_INSPECTED_BYTES: usize = 2 << 10;
/// What an entry of a list or map takes once it is decoded. A payload with its metadata is two entries.
const ENTRY_BYTES: usize = 384;
