//! The channel through which pages call the regular gRPC services, as the signed-in user. Permissions, rate limits and
//! the audit log are therefore the same as for the CLI.

use channel::Transport;
use http::Extensions;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
};

/// A channel to the services for one user.
pub(super) type UserChannel = InterceptedService<Transport, User>;

/// The identity of the user at the browser.
#[derive(Clone)]
pub(super) struct User {
    /// The token that the user signed in with.
    pub(super) token: Option<MetadataValue<Ascii>>,
    /// The connection's extensions, including the client certificate.
    pub(super) connection: Extensions,
}

impl Interceptor for User {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("caller-type", MetadataValue::from_static("operator"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        request.extensions_mut().extend(self.connection.clone());
        Ok(request)
    }
}
