//! The page of the busiest and the largest workflows.

use askama::Template;
use proto::meridian::timeline::v1::{GetUsageRequest, timeline_service_client::TimelineServiceClient};
use reports::usage::Usage;
use tonic::Status;

use super::{channel::UserChannel, view::View};

#[derive(Template)]
#[template(path = "usage.html")]
struct UsagePage(Usage);

pub(super) async fn show(channel: UserChannel) -> Result<View, Status> {
    let usage = TimelineServiceClient::new(channel).get_usage(GetUsageRequest {}).await?.into_inner();
    View::fixed("Usage", &UsagePage(usage.into()))
}
