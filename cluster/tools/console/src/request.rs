//! The request for a page, and the parts of its URL.

use std::{borrow::Cow, time::Duration};

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tonic::Status;

/// A parsed page request or form submission.
#[derive(Clone, Debug, Default)]
pub(crate) struct PageRequest {
    /// The path segments after `/console`.
    pub(crate) path: Vec<String>,
    /// Query parameters or form fields.
    pub(crate) fields: Vec<(String, String)>,
}

impl PageRequest {
    pub(crate) fn new(path: &str, fields: &[u8]) -> Self {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let path = path.trim_start_matches(BASE_PATH).split('/').filter(|part| !part.is_empty()).map(decoded);
        Self { path: path.collect(), fields: form_urlencoded::parse(fields).into_owned().collect() }
    }

    /// The value of a field; empty if it is missing.
    pub(crate) fn field(&self, name: &str) -> &str {
        self.fields.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// The words of a field.
    pub(crate) fn words(&self, name: &str) -> Vec<String> {
        self.field(name).split([' ', ',']).filter(|word| !word.is_empty()).map(Into::into).collect()
    }

    /// The value of a field that is a duration.
    pub(crate) fn duration(&self, name: &str) -> Result<Duration, Status> {
        reports::time::parse(self.field(name).trim()).map_err(|why| Status::invalid_argument(format!("{name}: {why}")))
    }

    /// Fails unless the box was ticked that names what may be lost.
    pub(crate) fn require_confirmation(&self, what: &str) -> Result<(), Status> {
        if self.field("sure") == "yes" {
            Ok(())
        } else {
            Err(Status::failed_precondition(format!("{what} must be confirmed")))
        }
    }
}

/// Percent-encode a name for use as a path segment.
pub(crate) fn encoded(name: &str) -> Cow<'_, str> {
    utf8_percent_encode(name, NON_ALPHANUMERIC).into()
}

/// The path under which the console is served.
pub(crate) const BASE_PATH: &str = "/console";
