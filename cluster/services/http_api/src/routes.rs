//! Maps paths to methods, as the descriptors define.

use std::{cmp::Reverse, sync::LazyLock};

use http::{Method, uri::PathAndQuery};
use percent_encoding::percent_decode_str;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value};

use crate::reading::{FieldError, expected_object, field, is_well_known_type};

/// The descriptors of all messages. Decoding takes milliseconds and megabytes, so it happens on first use.
pub(crate) static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("our own descriptors"));

/// Every route of the public API. If two match, the first wins.
static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let services = SERVICES.iter().filter_map(|name| POOL.get_service_by_name(name));
    let mut routes: Vec<Route> = services
        .flat_map(|service| service.methods().flat_map(|method| method_routes(&method)).collect::<Vec<_>>())
        .collect();
    // A literal segment takes precedence over a field that could have the same value.
    routes.sort_by_key(|route| route.path.iter().map(|part| Reverse(part.is_literal())).collect::<Vec<_>>());
    routes
});

const SERVICES: [&str; 2] =
    ["temporal.api.workflowservice.v1.WorkflowService", "temporal.api.operatorservice.v1.OperatorService"];

/// One path of a method.
#[derive(Debug)]
pub(crate) struct Route {
    verb: Method,
    path: Vec<Segment>,
    /// The field that the body maps to; `*` for the whole request.
    body: String,
    /// The path of the gRPC method.
    pub(crate) rpc: PathAndQuery,
    pub(crate) request: MessageDescriptor,
    pub(crate) response: MessageDescriptor,
}

#[derive(Debug)]
enum Segment {
    Literal(String),
    /// The dotted path of a field in the request.
    Field(String),
}

/// The result of a route lookup.
pub(crate) enum RouteMatch {
    /// A method, and the field values taken from the path.
    Method(&'static Route, Vec<(&'static str, String)>),
    /// The path exists, but only for other verbs.
    OtherVerb,
    Nothing,
}

/// Finds the method at a path.
pub(crate) fn find(verb: &Method, path: &str) -> RouteMatch {
    let parts: Vec<&str> = path.strip_prefix('/').unwrap_or(path).split('/').collect();
    let mut is_known = false;
    for route in ROUTES.iter() {
        let Some(fields) = route.fields(&parts) else { continue };
        if route.verb == *verb {
            return RouteMatch::Method(route, fields);
        }
        is_known = true;
    }
    if is_known { RouteMatch::OtherVerb } else { RouteMatch::Nothing }
}

/// The routes below `/api/v1`. The other routes are aliases of the same methods.
pub(crate) fn described() -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().filter(|route| matches!(route.path.first(), Some(Segment::Literal(name)) if name == "api"))
}

impl Segment {
    fn is_literal(&self) -> bool {
        matches!(self, Self::Literal(_))
    }
}

impl Route {
    /// Extracts the field values from a path, or returns `None` if the path does not match.
    fn fields(&'static self, parts: &[&str]) -> Option<Vec<(&'static str, String)>> {
        if parts.len() != self.path.len() {
            return None;
        }
        let mut fields = Vec::new();
        for (part, segment) in self.path.iter().zip(parts) {
            match part {
                Segment::Literal(name) if name == segment => {}
                Segment::Literal(_) => return None,
                // Decode each segment separately: a workflow id may contain a slash, written `%2F`.
                Segment::Field(field) => {
                    fields.push((field.as_str(), percent_decode_str(segment).decode_utf8().ok()?.into_owned()))
                }
            }
        }
        Some(fields)
    }

    /// The verb.
    pub(crate) fn verb(&self) -> &Method {
        &self.verb
    }

    /// The path template, with the JSON names of its fields: `/namespaces/{namespace}`.
    pub(crate) fn pattern(&self) -> String {
        let parts = self.path.iter().map(|part| match part {
            Segment::Literal(name) => format!("/{name}"),
            Segment::Field(field) => format!("/{{{}}}", self.json_name(field)),
        });
        parts.collect()
    }

    /// The JSON names of the fields in the path.
    pub(crate) fn path_fields(&self) -> Vec<String> {
        let fields = self.path.iter().filter_map(|part| match part {
            Segment::Literal(_) => None,
            Segment::Field(field) => Some(self.json_name(field)),
        });
        fields.collect()
    }

    /// Converts a dotted field path to JSON names.
    fn json_name(&self, path: &str) -> String {
        let (mut kind, mut names) = (Some(self.request.clone()), Vec::new());
        for name in path.split('.') {
            let field = kind.as_ref().and_then(|kind| field(kind, name));
            names.push(field.as_ref().map_or(name, |field| field.json_name()).to_owned());
            kind = field.and_then(|field| field.kind().as_message().cloned());
        }
        names.join(".")
    }

    /// The name of the method.
    pub(crate) fn method(&self) -> &str {
        self.rpc.path().rsplit('/').next().unwrap_or_default()
    }

    /// The name of the method's service, without its package.
    pub(crate) fn service(&self) -> &str {
        let service = self.rpc.path().split('/').nth(1).unwrap_or_default();
        service.rsplit('.').next().unwrap_or_default()
    }

    /// Whether the body holds every field that is not in the path. If so, the query sets no fields.
    pub(crate) fn body_is_whole_request(&self) -> bool {
        self.body == "*"
    }

    /// Whether the body is read.
    pub(crate) fn has_body(&self) -> bool {
        !self.body.is_empty()
    }

    /// Builds the request from a body, which is the whole request or one field of it.
    pub(crate) fn with_body(&self, body: Value) -> Value {
        match self.body.as_str() {
            "*" => body,
            field => Map::from_iter([(field.to_owned(), body)]).into(),
        }
    }

    /// Sets a field of the request from the path or the query. Unknown fields are ignored.
    pub(crate) fn add(&self, request: &mut Value, path: &str, texts: Vec<String>) -> Result<(), FieldError> {
        let (mut at, mut kind) = (request, self.request.clone());
        let mut names = path.split('.').peekable();
        while let Some(name) = names.next() {
            let Some(field) = field(&kind, name) else { return Ok(()) };
            let Value::Object(fields) = at else { return Err(expected_object(at).within(path)) };
            let other = fields.remove(field.name());
            let value = fields.entry(field.json_name()).or_insert(other.unwrap_or_default());
            if names.peek().is_none() {
                *value = value_of(&field, texts).map_err(|error| error.within(path))?;
                return Ok(());
            }
            let Kind::Message(inner) = field.kind() else { return Ok(()) };
            if value.is_null() {
                *value = Value::Object(Map::new());
            }
            (at, kind) = (value, inner);
        }
        Ok(())
    }
}

/// The routes of a method. A streaming method has none.
fn method_routes(method: &MethodDescriptor) -> Vec<Route> {
    let options = method.options();
    let Some(http) = method.parent_pool().get_extension_by_name("google.api.http") else { return Vec::new() };
    let rule = options.get_extension(&http);
    let Some(rule) = rule.as_message().filter(|_| options.has_extension(&http)) else { return Vec::new() };
    let others = rule.get_field_by_name("additional_bindings");
    let others = others.as_ref().and_then(|others| others.as_list()).unwrap_or_default();
    let rules = std::iter::once(rule).chain(others.iter().filter_map(|other| other.as_message()));
    rules.filter_map(|rule| route(method, rule)).collect()
}

fn route(method: &MethodDescriptor, rule: &DynamicMessage) -> Option<Route> {
    let text = |field: &str| {
        let value = rule.get_field_by_name(field)?;
        value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    };
    let verbs = [Method::GET, Method::POST, Method::PUT, Method::DELETE, Method::PATCH];
    let (verb, path) =
        verbs.into_iter().find_map(|verb| text(&verb.as_str().to_ascii_lowercase()).map(|path| (verb, path)))?;
    let part = |part: &str| match part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) {
        Some(field) => Segment::Field(field.to_owned()),
        None => Segment::Literal(part.to_owned()),
    };
    Some(Route {
        verb,
        path: path.strip_prefix('/')?.split('/').map(part).collect(),
        body: text("body").unwrap_or_default(),
        rpc: format!("/{}/{}", method.parent_service().full_name(), method.name()).parse().ok()?,
        request: method.input(),
        response: method.output(),
    })
}

/// The value of a field that is given as text.
fn value_of(field: &FieldDescriptor, mut texts: Vec<String>) -> Result<Value, FieldError> {
    if field.is_map() || field.kind().as_message().is_some_and(|message| !is_well_known_type(message)) {
        return Err(FieldError::new("is not a scalar, so it cannot be given in a path or a query"));
    }
    if field.is_list() {
        return texts.into_iter().map(|text| one_value(&field.kind(), text)).collect();
    }
    match texts.pop() {
        Some(text) if texts.is_empty() => one_value(&field.kind(), text),
        _ => Err(FieldError::new("is given several times, and takes one value")),
    }
}

/// Converts one text value. Numbers, times and bytes are accepted as strings anyway.
fn one_value(kind: &Kind, text: String) -> Result<Value, FieldError> {
    let is_boolean = match kind {
        Kind::Bool => true,
        Kind::Message(message) => message.full_name() == "google.protobuf.BoolValue",
        _ => false,
    };
    match text.as_str() {
        "1" | "t" | "T" | "true" | "TRUE" | "True" if is_boolean => Ok(true.into()),
        "0" | "f" | "F" | "false" | "FALSE" | "False" if is_boolean => Ok(false.into()),
        _ if is_boolean => Err(FieldError::new(format!("is {text:?}; true or false is required"))),
        number if matches!(kind, Kind::Enum(_)) => Ok(number.parse::<i32>().map_or_else(|_| text.into(), Value::from)),
        _ => Ok(text.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The shape of a path: its literal segments and the positions of its fields.
    fn shape(route: &Route) -> String {
        let part = |part: &Segment| match part {
            Segment::Literal(name) => format!("/{name}"),
            Segment::Field(_) => "/{}".to_owned(),
        };
        format!("{} {}", route.verb, route.path.iter().map(part).collect::<String>())
    }

    #[test]
    fn every_annotated_method_has_its_paths() {
        let of = |name: &str| {
            let routes = ROUTES.iter().filter(|route| route.rpc.path().ends_with(&format!("/{name}")));
            routes.map(shape).collect::<BTreeSet<String>>()
        };
        let both = |verb: &str, path: &str| [format!("{verb} {path}"), format!("{verb} /api/v1{path}")].into();
        assert_eq!(of("ListWorkflowExecutions"), both("GET", "/namespaces/{}/workflows"));
        assert_eq!(of("DeleteSchedule"), both("DELETE", "/namespaces/{}/schedules/{}"));
        let cluster = ["GET /api/v1/cluster-info", "GET /cluster"].map(str::to_owned);
        assert_eq!(of("GetClusterInfo"), cluster.into());
        assert_eq!(of("ListNexusEndpoints").len(), 2);
        assert_eq!(of("PollWorkflowTaskQueue").len(), 0);
        let methods: BTreeSet<&str> = ROUTES.iter().map(|route| route.rpc.path()).collect();
        assert!(methods.len() > 100, "{methods:?}");
    }

    #[test]
    fn no_two_methods_have_one_path() {
        let shapes: BTreeSet<String> = ROUTES.iter().map(shape).collect();
        assert_eq!(shapes.len(), ROUTES.len());
    }

    /// Otherwise a value in the path or the query would be silently ignored.
    #[test]
    fn every_path_names_fields_that_exist() {
        for route in ROUTES.iter() {
            for part in &route.path {
                let Segment::Field(path) = part else { continue };
                let mut request = Value::Object(Map::new());
                route.add(&mut request, path, vec!["x".to_owned()]).unwrap();
                assert_ne!(request, Value::Object(Map::new()), "{path} of {}", route.rpc);
            }
        }
    }

    #[test]
    fn names_come_before_fields() {
        let found = |path: &str| match find(&Method::GET, path) {
            RouteMatch::Method(route, fields) => (route.rpc.path().rsplit('/').next().unwrap(), fields.len()),
            _ => ("", 0),
        };
        assert_eq!(found("/cluster/namespaces/a/search-attributes"), ("ListSearchAttributes", 1));
        assert_eq!(found("/namespaces/a/workflows/b"), ("DescribeWorkflowExecution", 2));
        assert_eq!(found("/namespaces/a/workflows/b/"), ("", 0));
    }
}
