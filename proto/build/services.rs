//! Lists the methods of each service for the macros of `src/grpc/`.

use heck::ToSnakeCase as _;
use prost_build::{Method, Service, ServiceGenerator};

/// Generates a client for every service, and a server for all but `WorkflowService`, which the frontend routes itself.
pub(crate) struct Services;

impl ServiceGenerator for Services {
    fn generate(&mut self, service: Service, code: &mut String) {
        let (name, full_name) = (&service.name, format!("{}.{}", service.package, service.proto_name));
        let module = |side: &str, head: String| {
            let methods = String::from_iter(service.methods.iter().map(|it| method(&full_name, it, side == "server")));
            let body = format!("use crate::grpc::{side}::{side}; {side}!({head} {{ {methods} }});");
            format!("#[cfg(feature = \"grpc\")] pub mod {}_{side} {{ {body} }}\n", name.to_snake_case())
        };
        code.push_str(&module("client", format!("{name}Client")));
        if name != "WorkflowService" {
            code.push_str(&module("server", format!("{name}Server {name} {full_name:?}")));
        }
    }
}

/// For example `unary deliver "/package.Service/Deliver" (super::Request) -> super::Response;`.
fn method(service: &str, method: &Method, is_server: bool) -> String {
    let kind = match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (false, true) => "server_streaming",
        (true, true) => "streaming",
        (true, false) => "client_streaming",
    };
    let path = |name: &str, is_stream: bool, stream: &str| {
        let path = if name.starts_with([':', '(']) { name.to_owned() } else { format!("super::{name}") };
        if is_server && is_stream { format!("{stream}<{path}>") } else { path }
    };
    let request = path(&method.input_type, method.client_streaming, "tonic::Streaming");
    let response = path(&method.output_type, method.server_streaming, "tonic::codegen::BoxStream");
    format!("{kind} {} \"/{service}/{}\" ({request}) -> {response};", method.name, method.proto_name)
}
