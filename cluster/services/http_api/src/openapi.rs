//! The API's specification for client generators: OpenAPI 3, and Swagger 2 for older ones.
//!
//! Both are derived from the descriptors. JSON is valid YAML, so both are written as JSON.

use std::{collections::BTreeMap, sync::LazyLock};

use bytes::Bytes;
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use crate::{
    reading::{PAYLOAD, PAYLOADS, is_well_known_type},
    routes::{Route, described},
};

/// The specification served at a path, if there is one.
pub(crate) fn spec_at(path: &str) -> Option<&'static Bytes> {
    static TEXTS: [LazyLock<Bytes>; 2] =
        [LazyLock::new(|| SpecFormat::OpenApi.text()), LazyLock::new(|| SpecFormat::Swagger.text())];
    let index = ["/openapi.yaml", "/swagger.json"].iter().position(|known| *known == path)?;
    Some(&TEXTS[index])
}

/// The format of the specification.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum SpecFormat {
    OpenApi,
    Swagger,
}

impl SpecFormat {
    fn text(self) -> Bytes {
        let mut schemas = Schemas { format: self, known: BTreeMap::new() };
        let mut paths = Map::new();
        for route in described() {
            let verbs = paths.entry(route.pattern()).or_insert_with(|| json!({}));
            verbs[route.verb().as_str().to_ascii_lowercase()] = schemas.operation(route);
        }
        let schemas: Map<_, _> = schemas.known.into_iter().collect();
        let info = json!({"title": "Temporal's API, served by Meridian", "version": env!("CARGO_PKG_VERSION")});
        let whole = match self {
            Self::OpenApi => {
                json!({"openapi": "3.0.3", "info": info, "paths": paths, "components": {"schemas": schemas}})
            }
            Self::Swagger => json!({
                "swagger": "2.0",
                "info": info,
                "consumes": ["application/json"],
                "produces": ["application/json"],
                "paths": paths,
                "definitions": schemas,
            }),
        };
        whole.to_string().into()
    }
}

/// The schemas of the messages encountered so far.
struct Schemas {
    format: SpecFormat,
    known: BTreeMap<String, Value>,
}

impl Schemas {
    fn operation(&mut self, route: &Route) -> Value {
        let in_path = route.path_fields();
        let mut parameters: Vec<_> =
            in_path.iter().map(|name| self.parameter(name, "path", json!({"type": "string"}))).collect();
        let mut operation = json!({
            "operationId": route.method(),
            "tags": [route.service()],
            "responses": {"200": self.message_response("OK", &route.response), "default": self.error_response()},
        });
        if !route.body_is_whole_request() {
            for (name, schema) in self.query(&route.request, "", 0) {
                if !in_path.contains(&name) {
                    parameters.push(self.parameter(&name, "query", schema));
                }
            }
        }
        if route.has_body() {
            let schema = self.message(&route.request);
            match self.format {
                SpecFormat::OpenApi => {
                    operation["requestBody"] =
                        json!({"required": true, "content": {"application/json": {"schema": schema}}});
                }
                SpecFormat::Swagger => {
                    parameters.push(json!({"name": "body", "in": "body", "required": true, "schema": schema}));
                }
            }
        }
        operation["parameters"] = parameters.into();
        operation
    }

    fn parameter(&self, name: &str, place: &str, schema: Value) -> Value {
        let mut parameter = json!({"name": name, "in": place, "required": place == "path"});
        match (self.format, schema) {
            (SpecFormat::Swagger, Value::Object(schema)) => {
                parameter.as_object_mut().expect("made above").extend(schema);
            }
            (_, schema) => parameter["schema"] = schema,
        }
        parameter
    }

    fn message_response(&mut self, text: &str, message: &MessageDescriptor) -> Value {
        let schema = self.message(message);
        self.response(text, &schema)
    }

    fn response(&self, text: &str, schema: &Value) -> Value {
        match self.format {
            SpecFormat::OpenApi => json!({"description": text, "content": {"application/json": {"schema": schema}}}),
            SpecFormat::Swagger => json!({"description": text, "schema": schema}),
        }
    }

    fn error_response(&self) -> Value {
        let schema = json!({"type": "object", "properties": {
            "code": {"type": "integer"},
            "message": {"type": "string"},
            "details": {"type": "array", "items": {"type": "object"}},
        }});
        self.response("An error", &schema)
    }

    /// The fields that can be query parameters: scalars and lists of scalars, including those in nested messages.
    fn query(&mut self, message: &MessageDescriptor, before: &str, depth: usize) -> Vec<(String, Value)> {
        let mut all = Vec::new();
        for field in message.fields().filter(|field| !field.is_map()) {
            let name = format!("{before}{}", field.json_name());
            match field.kind() {
                Kind::Message(inner) if !is_well_known_type(&inner) => {
                    if !field.is_list() && depth < MAX_QUERY_DEPTH {
                        all.extend(self.query(&inner, &format!("{name}."), depth + 1));
                    }
                }
                _ => all.push((name, self.field(&field))),
            }
        }
        all
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        if field.is_map() {
            let Kind::Message(entry) = field.kind() else { return json!({"type": "object"}) };
            return json!({"type": "object", "additionalProperties": self.kind(&entry.map_entry_value_field().kind())});
        }
        let one = self.kind(&field.kind());
        if field.cardinality() == Cardinality::Repeated { json!({"type": "array", "items": one}) } else { one }
    }

    fn kind(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Double | Kind::Float => json!({"type": "number"}),
            Kind::Int32 | Kind::Uint32 | Kind::Sint32 | Kind::Fixed32 | Kind::Sfixed32 => json!({"type": "integer"}),
            Kind::Int64 | Kind::Uint64 | Kind::Sint64 | Kind::Fixed64 | Kind::Sfixed64 => {
                json!({"type": "string", "format": "int64"})
            }
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => json!({"type": "string", "format": "byte"}),
            Kind::Enum(names) => {
                let names: Vec<_> = names.values().map(|value| value.name().to_owned()).collect();
                json!({"type": "string", "enum": names})
            }
            Kind::Message(message) => self.message(message),
        }
    }

    /// Returns a reference to the schema of a message, adding the schema if it is new.
    fn message(&mut self, message: &MessageDescriptor) -> Value {
        match message.full_name() {
            "google.protobuf.Timestamp" => return json!({"type": "string", "format": "date-time"}),
            "google.protobuf.Duration" | "google.protobuf.FieldMask" => return json!({"type": "string"}),
            "google.protobuf.BoolValue" => return json!({"type": "boolean"}),
            // Any JSON.
            PAYLOAD => return json!({}),
            PAYLOADS => return json!({"type": "array", "items": {}}),
            _ if is_well_known_type(message) => return json!({"type": "object"}),
            _ => {}
        }
        let name = message.full_name();
        if !self.known.contains_key(name) {
            // Insert a placeholder first: a message may be recursive.
            self.known.insert(name.to_owned(), Value::Null);
            let fields = message.fields().map(|field| (field.json_name().to_owned(), self.field(&field)));
            let fields: Map<_, _> = fields.collect();
            self.known.insert(name.to_owned(), json!({"type": "object", "properties": fields}));
        }
        let place = if self.format == SpecFormat::OpenApi { "components/schemas" } else { "definitions" };
        json!({"$ref": format!("#/{place}/{name}")})
    }
}

/// Maximum nesting depth of messages in query parameters.
const MAX_QUERY_DEPTH: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &str) -> Value {
        serde_json::from_slice(spec_at(path).unwrap()).unwrap()
    }

    /// Checks that every reference in a tree resolves.
    fn check_references(whole: &Value, tree: &Value) {
        match tree {
            Value::Object(fields) => {
                if let Some(Value::String(reference)) = fields.get("$ref") {
                    let path = reference.strip_prefix('#').unwrap();
                    assert!(whole.pointer(path).is_some_and(Value::is_object), "{reference}");
                }
                fields.values().for_each(|field| check_references(whole, field));
            }
            Value::Array(items) => items.iter().for_each(|item| check_references(whole, item)),
            _ => {}
        }
    }

    #[test]
    fn a_start_in_both_forms() {
        let (new, old) = (read("/openapi.yaml"), read("/swagger.json"));
        check_references(&new, &new);
        check_references(&old, &old);
        let path = "/api/v1/namespaces/{namespace}/workflows/{workflowId}";
        let [new_start, old_start] = [&new, &old].map(|whole| &whole["paths"][path]["post"]);
        assert_eq!(new_start["operationId"], "StartWorkflowExecution");
        let request = "temporal.api.workflowservice.v1.StartWorkflowExecutionRequest";
        let body = &new_start["requestBody"]["content"]["application/json"]["schema"]["$ref"];
        assert_eq!(body, &format!("#/components/schemas/{request}"));
        let fields = &new["components"]["schemas"][request]["properties"];
        assert_eq!(fields["workflowRunTimeout"], json!({"type": "string"}));
        assert_eq!(fields["input"], json!({"type": "array", "items": {}}));
        assert_eq!(old["definitions"][request]["properties"]["input"], fields["input"]);
        let body = old_start["parameters"].as_array().unwrap().last().unwrap();
        assert_eq!(body["schema"]["$ref"], format!("#/definitions/{request}"));
    }

    #[test]
    fn query_parameters() {
        let list = &read("/openapi.yaml")["paths"]["/api/v1/namespaces/{namespace}/workflows"]["get"]["parameters"];
        let names: Vec<_> =
            list.as_array().unwrap().iter().map(|parameter| parameter["name"].as_str().unwrap()).collect();
        assert_eq!(names, ["namespace", "pageSize", "nextPageToken", "query"]);
        assert_eq!(list[0]["in"], "path");
    }
}
