//! Who made a request to the quorum, as recorded in its journal.

use frontend::Subject;
use tonic::{Request, metadata::MetadataValue};

/// The requester's name in the journal.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Author(String);

impl Author {
    /// The quorum itself.
    pub fn quorum() -> Self {
        Self("the quorum".into())
    }

    /// The subject of a token or certificate, if there was one.
    pub fn named(subject: Option<String>) -> Self {
        let subject = subject.filter(|subject| !subject.is_empty());
        Self(subject.map_or_else(|| "an operator".into(), |subject| subject.chars().take(MAX_NAME_CHARS).collect()))
    }

    /// The author of a request. A request has no subject if it is from another cluster or host, or if no token is
    /// required here.
    pub fn of<T>(request: &Request<T>) -> Self {
        let forwarded = || String::from_utf8(request.metadata().get_bin(HEADER)?.to_bytes().ok()?.into()).ok();
        Self::named(request.extensions().get::<Subject>().map(|subject| subject.0.clone()).or_else(forwarded))
    }

    /// Marks a request as forwarded on behalf of this author.
    pub fn attach_to<T>(&self, mut request: Request<T>) -> Request<T> {
        request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(self.0.as_bytes()));
        request
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

const HEADER: &str = "meridian-author-bin";

/// The maximum length of a name, in characters.
const MAX_NAME_CHARS: usize = 200;
