//! Requests that leave the cluster. They go only to destinations that the operator allows.

use std::time::Duration;

use adapters::{web, web::HttpError};
use bytes::Bytes;
use config::Destinations;
use http::{
    Request, StatusCode,
    header::{AUTHORIZATION, COOKIE, LOCATION},
};
use nexus::{calling, failures::handler_error};
use replicator::{io::Delivery, nexus::origin};
use tokio::time::timeout;

use crate::MAX_BODY_BYTES;

/// Sends one HTTP request on behalf of a namespace.
pub(crate) struct HttpSender<'a> {
    pub(crate) client: &'a dyn web::HttpClient,
    pub(crate) allowed: &'a Destinations,
    pub(crate) namespace: &'a str,
    /// The total timeout: name resolution, connections, redirects and the body.
    pub(crate) time_limit: Duration,
}

impl HttpSender<'_> {
    /// Sends a request whose URL is allowed, if the request could be built. A forbidden destination is retried later,
    /// because the operator may have allowed it by then.
    pub(crate) async fn send(&self, request: Result<Request<Bytes>, String>, is_start: bool) -> Delivery {
        let request = match request {
            Ok(request) => request,
            Err(why) => return Delivery::Refused(handler_error(400, format!("the request cannot be sent: {why}"))),
        };
        let to = origin(&request.uri().to_string()).to_owned();
        match timeout(self.time_limit, self.follow(request, is_start)).await {
            Ok(Ok(delivery)) => delivery,
            Ok(Err(large @ HttpError::TooLarge(_))) => Delivery::Refused(handler_error(400, format!("{to} {large}"))),
            Ok(Err(HttpError::Other(why))) => Delivery::Failed(handler_error(503, format!("{to}: {why}"))),
            Err(_) => Delivery::Failed(handler_error(
                520,
                format!("{to} does not answer within {} s", self.time_limit.as_secs()),
            )),
        }
    }

    async fn follow(&self, mut request: Request<Bytes>, is_start: bool) -> Result<Delivery, HttpError> {
        for _ in 0..=MAX_REDIRECTS {
            // Only the addresses that were checked are dialled: the name may resolve differently a moment later.
            let mut addresses = web::resolve(request.uri()).await.map_err(HttpError::Other)?;
            let mut forbidden = "it has no address".to_owned();
            addresses.retain(|address| self.allowed.check_address(*address).map_err(|why| forbidden = why).is_ok());
            if addresses.is_empty() {
                return Err(HttpError::Other(forbidden));
            }
            let response = self.client.send(request.clone(), &addresses, MAX_BODY_BYTES).await?;
            // Other redirects would turn the request into a GET.
            if ![StatusCode::TEMPORARY_REDIRECT, StatusCode::PERMANENT_REDIRECT].contains(&response.status()) {
                return Ok(calling::delivery(&response, is_start));
            }
            let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
            self.redirect(&mut request, location.unwrap_or_default())
                .map_err(|why| HttpError::Other(format!("a redirect is not followed: {why}")))?;
        }
        Err(HttpError::Other(format!("it redirects more than {MAX_REDIRECTS} times")))
    }

    fn redirect(&self, request: &mut Request<Bytes>, location: &str) -> Result<(), String> {
        let from = request.uri().to_string();
        let to = if location.starts_with('/') { format!("{}{location}", origin(&from)) } else { location.to_owned() };
        if origin(&to) != origin(&from) {
            self.allowed.check_url(self.namespace, &to)?;
            for secret in [AUTHORIZATION, COOKIE] {
                request.headers_mut().remove(secret);
            }
        }
        *request.uri_mut() = to.parse().map_err(|error| format!("it names no URL: {error}"))?;
        Ok(())
    }
}

const MAX_REDIRECTS: usize = 3;
