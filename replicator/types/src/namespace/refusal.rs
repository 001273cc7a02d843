//! Why a change of a namespace is refused.

use alloc::string::String;
use core::fmt;

/// A refusal, classified by what the caller should do next. Nothing was changed. The text is the API's error message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Refusal {
    /// The request is invalid; retrying does not help.
    InvalidArgument(String),
    /// There is no namespace of this name or id.
    NotFound(String),
    /// The name is taken.
    AlreadyExists(String),
    /// Something else has to be done first; the text says what.
    FailedPrecondition(String),
    /// The request needs an unimplemented feature; the text names it.
    Unimplemented(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidArgument(text) | Self::FailedPrecondition(text) | Self::Unimplemented(text) => {
                f.write_str(text)
            }
            Self::NotFound(namespace) => write!(f, "Namespace {namespace} is not found."),
            Self::AlreadyExists(name) => write!(f, "Namespace {name:?} already exists"),
        }
    }
}

/// Shorthand for the commonest refusal.
pub(super) fn invalid<T>(text: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::InvalidArgument(text.into()))
}
