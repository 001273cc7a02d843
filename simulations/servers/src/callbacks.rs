//! The receiver of completion callbacks. It stands in for the servers' HTTP client, so nothing is dialled.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use cluster::adapters::{HttpClient, HttpError};
use config::{Destinations, Dynamic};
use http::{Request, Response};

/// Accepts every request.
pub(crate) struct Callbacks;

impl Callbacks {
    /// What the servers' dynamic configuration allows.
    pub(crate) fn allowed() -> Arc<Destinations> {
        static ALLOWED: LazyLock<Arc<Destinations>> =
            LazyLock::new(|| Dynamic::parse(SETTINGS).expect("valid settings").0.destinations());
        ALLOWED.clone()
    }
}

#[tonic::async_trait]
impl HttpClient for Callbacks {
    async fn send(&self, _: Request<Bytes>, _: &[SocketAddr], _: usize) -> Result<Response<Bytes>, HttpError> {
        Ok(Response::default())
    }
}

const SETTINGS: &str = "
callback.allowedAddresses: [{value: [{Pattern: 127.0.0.1, AllowInsecure: true}]}]
nexus.allowedPrivateAddresses: [{value: [127.0.0.1]}]
";
