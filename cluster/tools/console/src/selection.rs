//! The workflow IDs that a failover from the console moves.

use failover_client::parse_placement;
use proto::meridian::shares::v1::{GetPlacementRequest, share_service_client::ShareServiceClient};
use replicator_types::placement::{BUCKETS, IdSet};
use tonic::Status;

use crate::{channel::UserChannel, request::PageRequest};

/// The fields of a form that narrow a failover. Each may be empty.
pub(super) const FIELDS: [&str; 3] = ["prefix", "percent", "from"];

/// The IDs that a request selects: all, unless it has one of the [`FIELDS`].
pub(super) async fn selected_ids(channel: &UserChannel, name: &str, request: &PageRequest) -> Result<IdSet, Status> {
    let [prefix, percent, from] = FIELDS.map(|field| request.field(field));
    let percent = if percent.is_empty() { Some(BUCKETS) } else { percent.trim().parse().ok() };
    let percent = percent.filter(|it| (1..=BUCKETS).contains(it));
    let percent =
        percent.ok_or_else(|| Status::invalid_argument("percent: a whole number from 1 to 100 is required"))?;
    let selected = IdSet::select(prefix, percent);
    if from.is_empty() {
        return Ok(selected);
    }
    let request = GetPlacementRequest { namespace: name.into() };
    let placement = ShareServiceClient::new(channel.clone()).get_placement(request).await?;
    let share = parse_placement(placement.get_ref())?.share_of(&from.into());
    let ids = Some(selected.intersection(&share)).filter(|ids| !ids.is_empty());
    ids.ok_or_else(|| Status::failed_precondition(format!("from: none of these workflow IDs is active in {from}")))
}
