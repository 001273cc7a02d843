//! HTTP requests and responses, with a stub for the gRPC services.

use std::{convert::Infallible, sync::Mutex};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use proto::temporal::api::{
    common::v1::{Payload, Payloads, WorkflowExecution},
    enums::v1::{HistoryEventFilterType, WorkflowIdReusePolicy},
    errordetails::v1::WorkflowExecutionAlreadyStartedFailure,
    query::v1::WorkflowQuery,
    workflowservice::v1::*,
};
use serde_json::{Value, json};
use tonic::{Code, Status, body::Body};
use tower::util::BoxCloneSyncService;

use crate::{HttpApi, HttpResponse, Policy};

type Services = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// A call that the services received.
#[derive(Debug, Default)]
struct Call {
    path: String,
    headers: HeaderMap,
    request: Bytes,
}

/// An HTTP API whose services return a fixed response and record the last call.
struct Fixture {
    api: HttpApi<Services>,
    call: std::sync::Arc<Mutex<Call>>,
}

impl Fixture {
    fn returning(response: Result<Vec<u8>, Status>) -> Self {
        let call = std::sync::Arc::<Mutex<Call>>::default();
        let noted = call.clone();
        let services = tower::service_fn(move |request: Request<Body>| {
            let (noted, response) = (noted.clone(), response.clone());
            async move {
                let (head, body) = request.into_parts();
                let request = body.collect().await.expect("a body").to_bytes().split_off(5);
                *noted.lock().unwrap() = Call { path: head.uri.path().to_owned(), headers: head.headers, request };
                Ok(match response {
                    Err(status) => status.into_http(),
                    Ok(message) => {
                        let mut frame = BytesMut::new();
                        frame.put_u8(0);
                        frame.put_u32(message.len().try_into().unwrap());
                        frame.put_slice(&message);
                        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
                        Response::new(Body::new(Full::new(frame.freeze()).with_trailers(async { Some(Ok(trailers)) })))
                    }
                })
            }
        });
        let allows_host = Box::new(|host: &str| host != "stranger");
        let origins = vec!["https://ui.example".to_owned()];
        let policy = Policy { version: "1.32.0", headers: Vec::new(), origins, allows_host };
        Self { api: HttpApi::new(BoxCloneSyncService::new(services), policy), call }
    }

    fn returning_message(message: impl Message) -> Self {
        Self::returning(Ok(message.encode_to_vec()))
    }

    async fn get(&self, path: &str) -> (StatusCode, Value) {
        json_of(self.api.handle(Request::get(path).body(Full::<Bytes>::default()).unwrap()).await).await
    }

    async fn post(&self, path: &str, body: impl Into<Bytes>) -> (StatusCode, Value) {
        json_of(self.api.handle(Request::post(path).body(Full::new(body.into())).unwrap()).await).await
    }

    /// The method and the request that the services received.
    fn called<M: Message + Default>(&self) -> (String, M) {
        let call = self.call.lock().unwrap();
        (call.path.rsplit('/').next().unwrap().to_owned(), M::decode(call.request.clone()).expect("a request"))
    }
}

async fn json_of(response: HttpResponse) -> (StatusCode, Value) {
    assert_eq!(response.headers()["content-type"], "application/json");
    let (head, body) = response.into_parts();
    (head.status, serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).expect("JSON"))
}

fn payload(encoding: &'static str, data: &'static str) -> Payload {
    let metadata = [("encoding".to_owned(), Bytes::from(encoding))].into();
    Payload { metadata, data: data.into(), ..Default::default() }
}

#[tokio::test]
async fn a_request_is_what_body_and_path_say() {
    let fixture =
        Fixture::returning_message(StartWorkflowExecutionResponse { run_id: "r".into(), ..Default::default() });
    let body = r#"{
        "workflowType": {"name": "Greet"}, "task_queue": {"name": "hello"}, "input": ["world", {"a": [1.5]}, null],
        "workflowRunTimeout": "90s", "workflowIdReusePolicy": "RejectDuplicate", "workflowId": "not this one",
        "memo": {"fields": {"a": 1}}, "requestId": null
    }"#;
    let response = fixture.post("/api/v1/namespaces/default/workflows/one%2Ftwo%20three", body).await;
    assert_eq!(response, (StatusCode::OK, json!({"runId": "r"})));
    let (method, request) = fixture.called::<StartWorkflowExecutionRequest>();
    assert_eq!((method.as_str(), request.workflow_id.as_str()), ("StartWorkflowExecution", "one/two three"));
    assert_eq!((request.namespace.as_str(), request.task_queue.unwrap().name.as_str()), ("default", "hello"));
    assert_eq!(request.workflow_run_timeout.unwrap().seconds, 90);
    assert_eq!(request.workflow_id_reuse_policy, WorkflowIdReusePolicy::RejectDuplicate as i32);
    assert_eq!(request.memo.unwrap().fields["a"], payload("json/plain", "1"));
    let input =
        [payload("json/plain", r#""world""#), payload("json/plain", r#"{"a":[1.5]}"#), payload("binary/null", "")];
    assert_eq!(request.input.unwrap().payloads, input);
}

#[tokio::test]
async fn a_request_is_what_query_and_path_say() {
    let fixture = Fixture::returning_message(GetWorkflowExecutionHistoryResponse::default());
    let path = "/namespaces/default/workflows/one/history?execution.runId=r&maximumPageSize=7&waitNewEvent=true\
                &historyEventFilterType=2&next_page_token=YQ==&unknown=1&namespace=other";
    assert_eq!(fixture.get(path).await, (StatusCode::OK, json!({})));
    let expected = GetWorkflowExecutionHistoryRequest {
        namespace: "default".into(),
        execution: Some(WorkflowExecution { workflow_id: "one".into(), run_id: "r".into() }),
        maximum_page_size: 7,
        next_page_token: "a".into(),
        wait_new_event: true,
        history_event_filter_type: HistoryEventFilterType::CloseEvent as i32,
        ..Default::default()
    };
    assert_eq!(fixture.called(), ("GetWorkflowExecutionHistory".to_owned(), expected));
}

#[tokio::test]
async fn payloads_are_short_unless_the_caller_wants_them_written_out() {
    let payloads = vec![payload("json/plain", r#"{"a": 1}"#)];
    let fixture = Fixture::returning_message(QueryWorkflowResponse {
        query_result: Some(Payloads { payloads }),
        ..Default::default()
    });
    let path = "/namespaces/default/workflows/one/query/state";
    let (_, short) = fixture.post(path, "").await;
    assert_eq!(short, json!({"queryResult": [{"a": 1}]}));
    let (_, whole) = fixture.post(&format!("{path}?noPayloadShorthand"), r#"{"query": {"queryArgs": [2]}}"#).await;
    let written = json!({"metadata": {"encoding": "anNvbi9wbGFpbg=="}, "data": "eyJhIjogMX0="});
    assert_eq!(whole, json!({"queryResult": {"payloads": [written]}}));
    let (_, request) = fixture.called::<QueryWorkflowRequest>();
    let query_args = Some(Payloads { payloads: vec![payload("json/plain", "2")] });
    assert_eq!(request.query, Some(WorkflowQuery { query_type: "state".into(), query_args, ..Default::default() }));
}

#[tokio::test]
async fn refusals_have_their_status_and_details() {
    let detail = WorkflowExecutionAlreadyStartedFailure { run_id: "r".into(), ..Default::default() };
    let details = vec![prost_types::Any::from_msg(&detail).expect("it encodes")];
    let status = proto::google::rpc::Status { code: 6, message: "running".into(), details };
    let fixture =
        Fixture::returning(Err(Status::with_details(Code::AlreadyExists, "running", status.encode_to_vec().into())));
    let (code, response) = fixture.post("/namespaces/default/workflows/one", "{}").await;
    let kind = "type.googleapis.com/temporal.api.errordetails.v1.WorkflowExecutionAlreadyStartedFailure";
    assert_eq!(code, StatusCode::CONFLICT);
    assert_eq!(response, json!({"code": 6, "message": "running", "details": [{"@type": kind, "runId": "r"}]}));
}

#[tokio::test]
async fn mistakes_are_named_before_any_method_is_called() {
    let fixture = Fixture::returning_message(StartWorkflowExecutionResponse::default());
    let check = async |body: &str, expected: &str| {
        let (code, response) = fixture.post("/namespaces/default/workflows/one", body.to_owned()).await;
        assert_eq!(
            (code, &response["code"], &response["message"]),
            (StatusCode::BAD_REQUEST, &json!(3), &json!(expected))
        );
    };
    check("{", "EOF while parsing an object at line 1 column 1").await;
    check("[]", "the request: is a list, and an object is required").await;
    check(r#"{"workflowTipe": {}}"#, "workflowTipe: is not a field of StartWorkflowExecutionRequest").await;
    check(r#"{"workflowType": {"nam": ""}}"#, "workflowType.nam: is not a field of WorkflowType").await;
    check(r#"{"workflowType": "Greet"}"#, "workflowType: is a string, and an object is required").await;
    check(r#"{"workflowType": {"name": 5}}"#, "workflowType.name: invalid type: integer `5`, expected a string").await;
    check(r#"{"requestId": "a", "request_id": "b"}"#, "request_id: is given twice, in two spellings").await;
    check(r#"{"links": [{}, {"batchJob": []}]}"#, "links.1.batchJob: is a list, and an object is required").await;
    let many = format!(r#"{{"input": [{}0]}}"#, "0,".repeat(1_000_000));
    check(&many, "input.9998: is one object too many: a request may have 10000").await;
    assert_eq!(fixture.call.lock().unwrap().path, "");
}

#[tokio::test]
async fn unknown_routes_and_rejected_callers() {
    let fixture = Fixture::returning_message(GetSystemInfoResponse::default());
    let refused = |code: Code, text: &str| json!({"code": code as i32, "message": text});
    assert_eq!(fixture.get("/nothing").await, (StatusCode::NOT_FOUND, refused(Code::NotFound, "Not Found")));
    let other = (StatusCode::NOT_IMPLEMENTED, refused(Code::Unimplemented, "Method Not Allowed"));
    assert_eq!(fixture.post("/system-info", "").await, other);
    let request = |header: &str, value: &str| Request::post("/namespaces/a/workflows/b").header(header, value);
    for request in [
        request("host", "stranger"),
        request("sec-fetch-site", "cross-site"),
        request("origin", "http://page.example").header("host", "server"),
    ] {
        let (code, _) = json_of(fixture.api.handle(request.body(Full::<Bytes>::default()).unwrap()).await).await;
        assert_eq!(code, StatusCode::FORBIDDEN);
    }
    assert_eq!(fixture.call.lock().unwrap().path, "");
    let large = vec![b' '; (4 << 20) + 1];
    assert_eq!(fixture.post("/namespaces/a/workflows/b", large).await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn callers_are_who_they_say() {
    let fixture = Fixture::returning_message(GetSystemInfoResponse::default());
    let request = Request::get("/system-info?pretty").header("authorization", "Bearer x").header("cookie", "y");
    let response = fixture.api.handle(request.body(Full::<Bytes>::default()).unwrap()).await;
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "{}");
    let headers = &fixture.call.lock().unwrap().headers;
    assert_eq!(headers["authorization"], "Bearer x");
    assert_eq!(headers["client-name"], "temporal-server-http");
    assert!(!headers.contains_key("cookie"));
}

#[tokio::test]
async fn pages_of_allowed_origins_may_use_the_api() {
    let fixture = Fixture::returning_message(ListNamespacesResponse::default());
    let ask = async |verb: &str, origin: &str, more: Option<&str>| {
        let request = Request::builder().method(verb).uri("/api/v1/namespaces").header("sec-fetch-site", "cross-site");
        let request = request.header("origin", origin);
        let request = more.into_iter().fold(request, |request, verb| {
            request
                .header("access-control-request-method", verb)
                .header("access-control-request-headers", "authorization")
        });
        let response = fixture.api.handle(request.body(Full::<Bytes>::default()).unwrap()).await;
        let header = |name: &str| response.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
        let allowed = [header("access-control-allow-origin"), header("access-control-allow-headers")];
        (response.status().as_u16(), allowed.map(Option::unwrap_or_default))
    };
    let ui = "https://ui.example".to_owned();
    assert_eq!(ask("GET", &ui, None).await, (200, [ui.clone(), String::new()]));
    assert_eq!(ask("POST", &ui, None).await, (200, [ui.clone(), String::new()]));
    assert_eq!(ask("OPTIONS", &ui, Some("POST")).await, (204, [ui, "authorization".into()]));
    let nothing = || [String::new(), String::new()];
    assert_eq!(ask("GET", "https://other.example", None).await, (200, nothing()));
    assert_eq!(ask("POST", "https://other.example", None).await, (403, nothing()));
    assert_eq!(ask("OPTIONS", "https://other.example", Some("POST")).await.1, nothing());
}
