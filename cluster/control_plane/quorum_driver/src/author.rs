//! Who gave a command, as the quorum's journal and the log of failovers record it.

use frontend::{AUTHOR_HEADER, Subject};
use tonic::{Request, metadata::MetadataValue};

/// The requester's name in the journal.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Author(String);

impl Author {
    /// The quorum itself.
    pub fn quorum() -> Self {
        Self(QUORUM.into())
    }

    /// A server that sets up what its configuration declares.
    pub fn configuration() -> Self {
        Self(CONFIGURATION.into())
    }

    /// The subject of a token or certificate, if there was one.
    pub fn named(subject: Option<String>) -> Self {
        match subject.as_deref().unwrap_or_default() {
            "" => Self("an operator".into()),
            // The members treat the quorum's own failovers differently, so no caller may pass for the quorum.
            reserved @ (QUORUM | CONFIGURATION) => Self(format!("a caller named {reserved}")),
            name => Self::bounded(name),
        }
    }

    /// The author of a request: the one that the forwarding cluster or host has named, or else the caller. The public port
    /// removes the header from the requests of all other callers.
    pub fn of<T>(request: &Request<T>) -> Self {
        let forwarded = request.metadata().get_bin(AUTHOR_HEADER).and_then(|name| name.to_bytes().ok());
        match forwarded.filter(|name| !name.is_empty()) {
            Some(name) => Self::bounded(&String::from_utf8_lossy(&name)),
            None => Self::named(request.extensions().get::<Subject>().map(|subject| subject.0.clone())),
        }
    }

    fn bounded(name: &str) -> Self {
        Self(name.chars().take(MAX_NAME_CHARS).collect())
    }

    /// Marks a request as forwarded on behalf of this author.
    pub fn attach_to<T>(&self, mut request: Request<T>) -> Request<T> {
        request.metadata_mut().insert_bin(AUTHOR_HEADER, MetadataValue::from_bytes(self.0.as_bytes()));
        request
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

const QUORUM: &str = "the quorum";
const CONFIGURATION: &str = "the configuration";

/// The maximum length of a name, in characters.
const MAX_NAME_CHARS: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    fn called_by(subject: &str) -> Request<()> {
        let mut request = Request::new(());
        request.extensions_mut().insert(Subject(subject.into()));
        request
    }

    #[test]
    fn a_forwarded_command_keeps_its_author() {
        for author in [Author::quorum(), Author::named(None), Author::named(Some("Größe\n".into()))] {
            assert_eq!(Author::of(&author.attach_to(called_by("cluster-b"))), author);
        }
    }

    #[test]
    fn a_name_is_bounded_and_never_that_of_the_quorum() {
        assert_eq!(Author::of(&called_by(&"ä".repeat(999))).as_str(), "ä".repeat(MAX_NAME_CHARS));
        assert_eq!(Author::of(&called_by("the quorum")).as_str(), "a caller named the quorum");
        assert_eq!(Author::of(&Request::new(())).as_str(), "an operator");
    }
}
