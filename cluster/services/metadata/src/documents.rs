//! Documents: messages that are stored whole, and that every host of the cluster may change.

use std::time::Duration;

use prost::Message;
use store::Unavailable;
use tonic::Status;

use crate::{ports::Ports, status::unavailable};

/// A document and its version. A document that was never written is empty and has no version.
pub(crate) async fn read<M: Message + Default>(ports: &Ports, name: &str) -> Result<(M, Option<i64>), Unavailable> {
    let Some((version, bytes)) = ports.store.document(name).await? else { return Ok((M::default(), None)) };
    Ok((M::decode(bytes).map_err(|error| Unavailable(format!("document {name}: {error}")))?, Some(version)))
}

/// Applies `decide` to a document, writes it and notifies the other hosts. Returns the resulting document.
pub(crate) async fn change<M: Message + Default + Clone + PartialEq>(
    ports: &Ports,
    name: &str,
    mut decide: impl FnMut(&mut M) -> Result<(), Status>,
) -> Result<(M, Option<i64>), Status> {
    for _ in 0..MAX_ATTEMPTS {
        let (before, version) = read::<M>(ports, name).await.map_err(|cause| unavailable(&cause))?;
        let mut next = before.clone();
        decide(&mut next)?;
        if next == before {
            return Ok((next, version));
        }
        let written = ports.store.put_document(name, version, next.encode_to_vec().into()).await;
        // A failed write may still have been applied.
        ports.notify_hosts().await;
        if let Some(version) = written.map_err(|cause| unavailable(&cause))? {
            return Ok((next, Some(version)));
        }
    }
    Err(Status::unavailable("another host made a concurrent change; try again"))
}

/// The digest by which clusters compare a document: FNV-1a. It is 0 for an empty document.
pub(crate) fn digest(document: &impl Message) -> u64 {
    document.encode_to_vec().iter().fold(0, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// How often a change is attempted when other hosts write concurrently.
const MAX_ATTEMPTS: usize = 8;

/// How long an operator's call waits for the peers to receive a change.
pub(crate) const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval between two comparisons, and the timeout of one.
pub(crate) const SYNC_INTERVAL: Duration = Duration::from_secs(3);
pub(crate) const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
