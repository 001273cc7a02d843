//! Lengths and sizes.

use config::Setting;
use prost::Message;
use proto::temporal::api::common::v1::{
    Link, Memo,
    link::{Variant, workflow_event::Reference},
};
use proto::temporal::api::enums::v1::EventType;
use proto::temporal::api::nexus::v1::PropagatedSerializationContext;

use super::{Check, refuse};
use crate::{
    quotas::{CALLBACK_HEADER_SIZE, CALLBACK_URL_LENGTH, LINK_SIZE, LINKS},
    rates::Limits,
};

/// Size limits for the parts of a request, in bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct SizeLimits {
    /// Ids and names.
    pub(crate) id: usize,
    /// Payloads of one call.
    pub(crate) blob: usize,
    /// Payload size above which a warning is logged.
    pub(crate) blob_warning: usize,
    /// A memo.
    pub(crate) memo: usize,
    /// Memo size above which a warning is logged.
    pub(crate) memo_warning: usize,
    /// The number of links.
    pub(crate) links: usize,
    /// One link.
    pub(crate) link: usize,
    /// The URL of a callback.
    pub(crate) callback_url: usize,
    /// The headers of a callback.
    pub(crate) callback_headers: usize,
}

impl Default for SizeLimits {
    fn default() -> Self {
        Self {
            id: MAX_ID,
            blob: MAX_BLOB,
            blob_warning: usize::MAX,
            memo: MAX_BLOB,
            memo_warning: usize::MAX,
            links: LINKS.default,
            link: LINK_SIZE.default,
            callback_url: CALLBACK_URL_LENGTH.default,
            callback_headers: CALLBACK_HEADER_SIZE.default,
        }
    }
}

impl SizeLimits {
    /// The current limits of a namespace, with defaults for those that are not set.
    pub(crate) fn for_namespace(limits: &Limits, namespace: &str) -> Self {
        let defaults = Self::default();
        let configured = |setting, defaults| limits(setting, namespace).map_or(defaults, |size| size as usize);
        Self {
            id: configured(Setting::IdLength, defaults.id),
            blob: configured(Setting::BlobSize, defaults.blob),
            blob_warning: configured(Setting::BlobWarning, defaults.blob_warning),
            memo: configured(Setting::MemoSize, defaults.memo),
            memo_warning: configured(Setting::MemoWarning, defaults.memo_warning),
            links: LINKS.of(limits, namespace),
            link: LINK_SIZE.of(limits, namespace),
            callback_url: CALLBACK_URL_LENGTH.of(limits, namespace),
            callback_headers: CALLBACK_HEADER_SIZE.of(limits, namespace),
        }
    }
}

/// Default maximum length of an id or name.
const MAX_ID: usize = 1000;

/// Default maximum size of the payloads of one call.
const MAX_BLOB: usize = 2 * 1024 * 1024;

/// Maximum and default number of events or runs per page.
const MAX_PAGE_SIZE: usize = 256;

/// The context that a Nexus handler passes on with a start or an update.
pub(super) fn serialization_context(context: Option<&PropagatedSerializationContext>, sizes: SizeLimits) -> Check {
    let Some(context) = context else { return Ok(()) };
    for (field, text) in
        [("endpoint", &context.endpoint), ("service", &context.service), ("operation", &context.operation)]
    {
        if sizes.id < text.len() {
            return refuse(format!(
                "propagated_nexus_serialization_context.{field} exceeds the limit of {} bytes",
                sizes.id
            ));
        }
    }
    Ok(())
}

/// The identity of the caller.
pub(crate) fn identity(identity: &str, sizes: SizeLimits) -> Check {
    if sizes.id < identity.len() { refuse("Identity length exceeds limit.") } else { Ok(()) }
}

/// The caller's id for the request.
pub(crate) fn request_id(id: &str, sizes: SizeLimits) -> Check {
    if sizes.id < id.len() { refuse("RequestId length exceeds limit.") } else { Ok(()) }
}

/// Payloads, or a message that contains payloads.
pub(crate) fn blob(message: Option<&impl Message>, sizes: SizeLimits) -> Check {
    let size = message.map_or(0, Message::encoded_len);
    if sizes.blob < size {
        return refuse("Blob data size exceeds limit.");
    }
    if sizes.blob_warning < size {
        tracing::warn!(size, limit = sizes.blob_warning, "Blob data size exceeds the warning limit.");
    }
    Ok(())
}

/// A memo.
pub(super) fn memo(memo: Option<&Memo>, sizes: SizeLimits) -> Check {
    let size = memo.map_or(0, Message::encoded_len);
    if sizes.memo < size {
        return refuse("Memo size exceeds limit.");
    }
    if sizes.memo_warning < size {
        tracing::warn!(size, limit = sizes.memo_warning, "Memo size exceeds the warning limit.");
    }
    Ok(())
}

/// The links attached to a request.
pub(super) fn links(links: &[Link], sizes: SizeLimits) -> Check {
    let (max_count, max_size) = (sizes.links, sizes.link);
    if max_count < links.len() {
        return refuse(format!("cannot attach more than {max_count} links per request, got {}", links.len()));
    }
    for link in links {
        let len = link.encoded_len();
        if max_size < len {
            return refuse(format!("link exceeds allowed size of {max_size}, got {len}"));
        }
        let missing = match &link.variant {
            Some(Variant::WorkflowEvent(event)) => [
                ("workflow event", "namespace", &event.namespace),
                ("workflow event", "workflow ID", &event.workflow_id),
                ("workflow event", "run ID", &event.run_id),
            ]
            .into_iter()
            .find(|(.., value)| value.is_empty()),
            Some(Variant::BatchJob(job)) => {
                Some(("batch job", "job ID", &job.job_id)).filter(|(.., value)| value.is_empty())
            }
            Some(_) => None,
            None => return refuse("unsupported link variant"),
        };
        if let Some((link, field, _)) = missing {
            return refuse(format!("{link} link must not have an empty {field} field"));
        }
        if let Some(Variant::WorkflowEvent(event)) = &link.variant
            && let Some(Reference::EventRef(reference)) = &event.reference
            && reference.event_id != 0
            && reference.event_type() == EventType::Unspecified
        {
            return refuse("workflow event link ref cannot have an unspecified event type and a non-zero event ID");
        }
    }
    Ok(())
}

/// The effective page size. Any requested number is accepted.
pub(crate) fn page_size(requested: i32) -> usize {
    page_size_within(requested, MAX_PAGE_SIZE)
}

/// Like [`page_size`], with another maximum and default.
pub(crate) fn page_size_within(requested: i32, max: usize) -> usize {
    usize::try_from(requested).ok().filter(|size| (1..=max).contains(size)).unwrap_or(max)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use proto::temporal::api::common::v1::{Payload, Payloads, link};

    use super::{super::text, *};

    fn defaults() -> SizeLimits {
        SizeLimits::default()
    }

    #[test]
    fn size_limits_follow_the_settings() {
        let limits: Limits = Arc::new(|setting, namespace| match (setting, namespace) {
            (Setting::BlobSize, "small") => Some(5),
            (Setting::BlobWarning, "small") => Some(3),
            (Setting::IdLength, _) => Some(20),
            _ => None,
        });
        assert_eq!(SizeLimits::for_namespace(&limits, "other"), SizeLimits { id: 20, ..defaults() });
        let small = SizeLimits::for_namespace(&limits, "small");
        assert_eq!(small, SizeLimits { id: 20, blob: 5, blob_warning: 3, ..defaults() });
        let payloads = |len| Payloads { payloads: vec![Payload { data: vec![0; len].into(), ..Default::default() }] };
        assert_eq!(text(blob(Some(&payloads(1)), small)), None, "logged");
        assert_eq!(text(blob(Some(&payloads(2)), small)).as_deref(), Some("Blob data size exceeds limit."));
    }

    #[test]
    fn lengths_count_bytes() {
        let limit = "é".repeat(500);
        assert_eq!(text(identity(&limit, defaults())), None);
        assert_eq!(
            text(identity(&(limit.clone() + "x"), defaults())).as_deref(),
            Some("Identity length exceeds limit.")
        );
        assert_eq!(text(request_id(&limit, defaults())), None);
        assert_eq!(text(request_id(&(limit + "x"), defaults())).as_deref(), Some("RequestId length exceeds limit."));
    }

    #[test]
    fn sizes_count_the_message() {
        let payload = |len| Payload { data: vec![0; len].into(), ..Default::default() };
        let payloads = |len| Payloads { payloads: vec![payload(len)] };
        assert_eq!(text(blob(None::<&Payloads>, defaults())), None);
        assert_eq!(text(blob(Some(&payloads(MAX_BLOB - 10)), defaults())), None);
        assert_eq!(text(blob(Some(&payloads(MAX_BLOB)), defaults())).as_deref(), Some("Blob data size exceeds limit."));
        let notes = |len| Memo { fields: BTreeMap::from([("a".into(), payload(len))]) };
        assert_eq!(text(memo(Some(&notes(MAX_BLOB - 20)), defaults())), None);
        assert_eq!(text(memo(Some(&notes(MAX_BLOB)), defaults())).as_deref(), Some("Memo size exceeds limit."));
    }

    #[test]
    fn links_are_checked_for_count_size_and_completeness() {
        let event = |namespace: &str, workflow: &str, run: &str| Link {
            variant: Some(Variant::WorkflowEvent(link::WorkflowEvent {
                namespace: namespace.into(),
                workflow_id: workflow.into(),
                run_id: run.into(),
                reference: None,
            })),
        };
        let check = |link: Link, count, expected: Option<&str>| {
            assert_eq!(text(links(&vec![link; count], defaults())).as_deref(), expected);
        };
        check(event("n", "w", "r"), 10, None);
        check(event("n", "w", "r"), 11, Some("cannot attach more than 10 links per request, got 11"));
        check(event("n", "", ""), 1, Some("workflow event link must not have an empty workflow ID field"));
        check(event("n", "w", ""), 1, Some("workflow event link must not have an empty run ID field"));
        check(Link { variant: None }, 1, Some("unsupported link variant"));
        check(event("n", &"w".repeat(4000), "r"), 1, Some("link exceeds allowed size of 4000, got 4012"));
        let job = Variant::BatchJob(link::BatchJob::default());
        check(Link { variant: Some(job) }, 1, Some("batch job link must not have an empty job ID field"));
    }

    #[test]
    fn page_sizes() {
        for (requested, expected) in [(0, 256), (-1, 256), (1, 1), (256, 256), (257, 256), (i32::MAX, 256)] {
            assert_eq!(page_size(requested), expected);
        }
    }
}
