//! Round-trip tests: what one side writes, the other side reads.

use std::time::Duration;

use proto::{
    meridian::nexus::v1::{Reference, dispatch_response::Answer},
    temporal::api::{
        common::v1::{
            Link, Payload,
            link::{self, Variant, workflow_event},
        },
        enums::v1::EventType,
        failure::v1::{ApplicationFailureInfo, Failure, failure::FailureInfo},
        history::v1::NexusOperationScheduledEventAttributes as Scheduled,
    },
};
use replicator_types::io::Delivery;

use crate::{
    calling,
    failures::handler_error,
    links, payloads,
    serving::{self, Route},
    tasks,
};

fn link() -> Link {
    let to = workflow_event::RequestIdReference {
        request_id: "a&b=c".into(),
        event_type: EventType::WorkflowExecutionStarted.into(),
    };
    let reference = Some(workflow_event::Reference::RequestIdRef(to));
    let event =
        link::WorkflowEvent { namespace: "n".into(), workflow_id: "a/b, <ü>?".into(), run_id: "r".into(), reference };
    Link { variant: Some(Variant::WorkflowEvent(event)) }
}

fn payload(metadata: &[(&str, &'static str)]) -> Payload {
    let metadata = metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
    Payload { metadata, data: "1".into(), ..Payload::default() }
}

#[test]
fn links_keep_any_id() {
    assert_eq!(links::read_all(&[links::write(&link()).unwrap()]), [link()]);
}

#[test]
fn payloads_keep_all_their_metadata() {
    for (metadata, expected) in [
        (&[("encoding", "json/plain")][..], "application/json"),
        (&[("encoding", "binary/protobuf"), ("messageType", "a.B")], "application/x-protobuf; message-type=\"a.B\""),
        (&[("encoding", "unknown/nexus-content"), ("type", "text/csv")], "text/csv"),
        (&[("encoding", "json/plain"), ("key", "1")], "application/x-temporal-payload"),
        (&[], "application/x-temporal-payload"),
    ] {
        let (kind, body) = payloads::write(Some(&payload(metadata)));
        assert_eq!((kind.as_str(), payloads::read(&kind, body)), (expected, Ok(payload(metadata))));
    }
}

#[test]
fn a_start_arrives_as_it_was_sent_but_for_the_secrets_of_its_caller() {
    let nexus_header = ["authorization", "host", "tenant"].map(|name| (name.to_owned(), "x".to_owned())).into();
    let operation = Scheduled {
        service: "a/b".into(),
        operation: "c d".into(),
        input: Some(payload(&[])),
        nexus_header,
        ..Scheduled::default()
    };
    let sent = tasks::start(
        &operation,
        (&Reference::default(), crate::callback_token::TokenForm::Meridian),
        &link(),
        None,
        "http://back/?a=b".into(),
    );
    let (head, body) =
        calling::request("http://there/nexus/endpoints/1/services/", &sent, Duration::ZERO).unwrap().into_parts();
    let Some(Route::Handler(_, path)) = Route::from_path(head.uri.path()) else { panic!("{}", head.uri) };
    let arrived = serving::request(&path, &head, body).unwrap();
    assert_eq!(arrived.variant, sent.variant);
    assert_eq!(["authorization", "host", "tenant"].map(|name| arrived.header.contains_key(name)), [false, false, true]);
}

#[test]
fn names_do_not_lead_out_of_the_path_of_an_endpoint() {
    let operation = Scheduled { service: "..".into(), operation: "admin".into(), ..Scheduled::default() };
    assert!(calling::request("http://there/nexus", &tasks::cancel(&operation, "t"), Duration::ZERO).is_err());
}

#[test]
fn handler_errors_keep_their_causes_and_say_whether_to_try_again() {
    let info = FailureInfo::ApplicationFailureInfo(ApplicationFailureInfo { r#type: "T".into(), ..Default::default() });
    let root = Failure { message: "root".into(), ..Failure::default() };
    let cause = Failure {
        message: "m".into(),
        stack_trace: "s".into(),
        failure_info: Some(info),
        cause: Some(root.into()),
        ..Failure::default()
    };
    let error = |status| Failure { cause: Some(cause.clone().into()), ..handler_error(status, "no") };
    let arrived = |status| calling::delivery(&serving::response(Answer::Failure(error(status)), true), true);
    assert_eq!(arrived(404), Delivery::Refused(error(404)));
    assert_eq!(arrived(429), Delivery::Failed(error(429)));
}

#[test]
fn a_synchronous_result_has_its_state() {
    use proto::temporal::api::nexus::v1::{Response, StartOperationResponse, response, start_operation_response};
    let variant = Some(start_operation_response::Variant::SyncSuccess(Default::default()));
    let variant = Some(response::Variant::StartOperation(StartOperationResponse { variant }));
    let answer = crate::serving::response(Answer::Response(Response { variant }), true);
    assert_eq!(answer.headers()["nexus-operation-state"], "succeeded");
}
