//! How pages ask: as the person at the browser, by calls of the gRPC services that everybody calls. So permissions, limits
//! and the audit log are those of the command line.

use http::Extensions;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, Routes, interceptor::InterceptedService},
};

/// A way to the services, for one person.
pub(super) type Way = InterceptedService<Routes, Person>;

/// Who is at the browser.
#[derive(Clone)]
pub(super) struct Person {
    /// What the person signed in with.
    pub(super) token: Option<MetadataValue<Ascii>>,
    /// The connection, with the certificate that it showed.
    pub(super) connection: Extensions,
}

impl Interceptor for Person {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("caller-type", MetadataValue::from_static("operator"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        request.extensions_mut().extend(self.connection.clone());
        Ok(request)
    }
}
