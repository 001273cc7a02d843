//! `meridian.overview.v1.OverviewService`: all that `meridian status` shows, from one process and in one round trip.

use channel::Transport;
use proto::{
    grpc::Reply,
    meridian::overview::v1::{GetOverviewRequest, Overview, overview_service_server::OverviewService},
};
use tonic::{
    Request, Response,
    service::{Routes, interceptor::InterceptedService},
};

/// Implements the service by calling these services of the same process.
#[derive(Clone)]
pub struct Overviews(pub Routes);

impl OverviewService for Overviews {
    fn get_overview(&self, request: Request<GetOverviewRequest>) -> Reply<'_, Overview> {
        // The inner calls have the caller's token and certificate, and so the caller's permissions.
        let (caller, connection, _) = request.into_parts();
        let credentials = ["authorization", "authorization-extras", "caller-type"]
            .map(|header| (header, caller.get(header).cloned()));
        let services = InterceptedService::new(self.0.clone(), move |mut inner: Request<()>| {
            for (header, value) in credentials.clone() {
                if let Some(value) = value {
                    inner.metadata_mut().insert(header, value);
                }
            }
            inner.extensions_mut().extend(connection.clone());
            Ok(inner)
        });
        Box::pin(async move { procedures::overview::assemble(Transport::new(services)).await.map(Response::new) })
    }
}
