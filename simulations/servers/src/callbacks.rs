//! The receiver of completion callbacks. It stands in for the servers' HTTP client, so nothing is dialled.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use cluster::adapters::{HttpClient, HttpError};
use config::{Destinations, Dynamic};
use http::{Request, Response};

/// Accepts every request, and shows it to an observer.
#[derive(Clone)]
pub(crate) struct Callbacks(Arc<dyn Fn(Request<Bytes>) + Send + Sync>);

impl Callbacks {
    /// An address, because a name would be resolved outside the simulation.
    pub(crate) const URL: &str = "http://127.0.0.1";

    pub(crate) fn new(observer: impl Fn(Request<Bytes>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(observer))
    }

    /// What the servers' dynamic configuration allows.
    pub(crate) fn allowed() -> Arc<Destinations> {
        static ALLOWED: LazyLock<Arc<Destinations>> =
            LazyLock::new(|| Dynamic::parse(SETTINGS).expect("valid settings").0.destinations());
        ALLOWED.clone()
    }
}

#[tonic::async_trait]
impl HttpClient for Callbacks {
    async fn send(&self, request: Request<Bytes>, _: &[SocketAddr], _: usize) -> Result<Response<Bytes>, HttpError> {
        self.0(request);
        Ok(Response::default())
    }
}

const SETTINGS: &str = "
callback.allowedAddresses: [{value: [{Pattern: 127.0.0.1, AllowInsecure: true}]}]
nexus.allowedPrivateAddresses: [{value: [127.0.0.1]}]
";
