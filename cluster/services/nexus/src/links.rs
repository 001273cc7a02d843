//! Links between callers and handlers: protobuf messages in histories, URLs on the wire.

use http::HeaderMap;
use proto::temporal::api::{
    common::v1::{
        Link,
        link::{
            self, Variant,
            workflow_event::{EventReference, Reference, RequestIdReference},
        },
    },
    enums::v1::EventType,
    nexus::v1 as api,
};

use crate::headers::{LINK, escaped, parameter, parts};

/// Converts a link to a URL, if its kind has one.
#[must_use]
pub fn write(link: &Link) -> Option<api::Link> {
    let (kind, [namespace, list, id, run], end) = match link.variant.as_ref()? {
        Variant::WorkflowEvent(to) => (
            "WorkflowEvent",
            [&*to.namespace, "workflows", &to.workflow_id, &to.run_id],
            format!("history?{}", query(to.reference.as_ref()?)),
        ),
        Variant::Activity(to) => {
            ("Activity", [&*to.namespace, "activities", &to.activity_id, &to.run_id], "details".into())
        }
        Variant::NexusOperation(to) => {
            ("NexusOperation", [&*to.namespace, "nexus-operations", &to.operation_id, &to.run_id], "details".into())
        }
        _ => return None,
    };
    let url = format!("{SCHEME}/namespaces/{}/{list}/{}/{}/{end}", escaped(namespace), escaped(id), escaped(run));
    Some(api::Link { url, r#type: format!("temporal.api.common.v1.Link.{kind}") })
}

fn query(reference: &Reference) -> String {
    match reference {
        Reference::EventRef(to) => {
            format!("eventID={}&eventType={:?}&referenceType=EventReference", to.event_id, to.event_type())
        }
        Reference::RequestIdRef(to) => format!(
            "eventType={:?}&referenceType=RequestIdReference&requestID={}",
            to.event_type(),
            escaped(&to.request_id)
        ),
    }
}

/// Parses the links that an event can hold, and drops the others.
pub(crate) fn read_all(links: &[api::Link]) -> Vec<Link> {
    links.iter().filter(|link| link.url.len() <= MAX_URL_LEN).filter_map(read).take(MAX_LINKS).collect()
}

fn read(link: &api::Link) -> Option<Link> {
    let url = link.url.strip_prefix(SCHEME)?;
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let parts = parts(path);
    let [_, namespace, list, id, run_id] = parts.first_chunk()?.clone();
    let variant = match (list.as_str(), parts.get(5).map(String::as_str)) {
        ("workflows", Some("history")) => Variant::WorkflowEvent(link::WorkflowEvent {
            namespace,
            workflow_id: id,
            run_id,
            reference: Some(reference(query)?),
        }),
        ("workflows", None) => {
            Variant::Workflow(link::Workflow { namespace, workflow_id: id, run_id, reason: parameter(query, "reason") })
        }
        ("activities", _) => Variant::Activity(link::Activity { namespace, activity_id: id, run_id }),
        ("nexus-operations", _) => {
            Variant::NexusOperation(link::NexusOperation { namespace, operation_id: id, run_id })
        }
        _ => return None,
    };
    Some(Link { variant: Some(variant) })
}

fn reference(query: &str) -> Option<Reference> {
    // SDKs write the type in either form.
    let name = parameter(query, "eventType");
    let upper_snake =
        name.chars().flat_map(|letter| [letter.is_uppercase().then_some('_'), Some(letter.to_ascii_uppercase())]);
    let upper_snake = format!("EVENT_TYPE{}", upper_snake.flatten().collect::<String>());
    let event_type = EventType::from_str_name(&name).or_else(|| EventType::from_str_name(&upper_snake))?.into();
    match parameter(query, "referenceType").as_str() {
        "EventReference" => Some(Reference::EventRef(EventReference {
            event_id: parameter(query, "eventID").parse().unwrap_or(0),
            event_type,
        })),
        "RequestIdReference" => {
            Some(Reference::RequestIdRef(RequestIdReference { request_id: parameter(query, "requestID"), event_type }))
        }
        _ => None,
    }
}

/// A link as the value of a header.
pub(crate) fn header(link: &api::Link) -> String {
    format!("<{}>; type=\"{}\"", link.url, link.r#type)
}

/// Parses the links in headers.
pub(crate) fn from_headers(headers: &HeaderMap) -> Vec<api::Link> {
    let one = |text: &str| {
        let (url, rest) = text.split_once('>')?;
        let kind = rest.split([';', ',']).find_map(|part| part.trim().strip_prefix("type="))?;
        Some(api::Link { url: url.into(), r#type: kind.trim_matches('"').into() })
    };
    let values = headers.get_all(LINK).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split('<')).filter_map(one).collect()
}

const SCHEME: &str = "temporal://";

/// Maximum number of links per event, and maximum bytes per link.
const MAX_LINKS: usize = 10;
const MAX_URL_LEN: usize = 4000;
