//! Declares, before the detector starts, that a store has forgotten something that other clusters rely on.

use prost::Message as _;
use proto::meridian::replication::v1::CheckpointRecord;
use replicator::ids::StoreIncarnation;
use store::{Store, Unavailable};

use super::{record, writer};

/// The name of the document that has the checkpoints.
pub const DOCUMENT: &str = writer::DOCUMENT;

/// Makes the checkpoint record name the next store incarnation, and replaces a record that cannot be read. Every process that reads
/// the record from then on restarts as restored.
///
/// # Errors
///
/// If the store is unavailable.
pub async fn declare_lost_writes(store: &dyn Store, random: u64) -> Result<(), Unavailable> {
    let present = store.store_incarnation().await?;
    loop {
        let (version, bytes) = store.document(DOCUMENT).await?.unzip();
        let mut checkpoints = CheckpointRecord::decode(bytes.unwrap_or_default()).unwrap_or_default();
        let named = StoreIncarnation::from_number(checkpoints.incarnation.cast_signed());
        if present.sequence() < named.sequence() {
            return Ok(());
        }
        record::begin_epoch(&mut checkpoints, present.after_restore(random as u32).number(), random);
        if store.put_document(DOCUMENT, version, checkpoints.encode_to_vec().into()).await?.is_some() {
            return Ok(());
        }
    }
}
