//! Who wants something of the quorum, as its journal says it.

use frontend::Subject;
use tonic::{Request, metadata::MetadataValue};

/// The name for the journal.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Author(String);

impl Author {
    /// The quorum itself.
    pub(crate) fn quorum() -> Self {
        Self("the quorum".into())
    }

    /// The subject of a token or certificate, if there was one.
    pub(crate) fn named(subject: Option<String>) -> Self {
        let subject = subject.filter(|subject| !subject.is_empty());
        Self(subject.map_or_else(|| "an operator".into(), |subject| subject.chars().take(LONGEST).collect()))
    }

    /// Of a request. One without a subject is from another cluster or host, or nobody has to show a token here.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        let passed_on = || String::from_utf8(request.metadata().get_bin(HEADER)?.to_bytes().ok()?.into()).ok();
        Self::named(request.extensions().get::<Subject>().map(|subject| subject.0.clone()).or_else(passed_on))
    }

    /// A request that is passed on in this one's name.
    pub(crate) fn signs<T>(&self, mut request: Request<T>) -> Request<T> {
        request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(self.0.as_bytes()));
        request
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

const HEADER: &str = "meridian-author-bin";

/// Characters of a name.
const LONGEST: usize = 200;
