//! The bounds on decoding.

use prost::{Message, bytes::Bytes};
use proto::{
    MAX_FAILURE_CHAIN,
    limits::{Limits, Violation},
    temporal::api::{
        common::v1::{Payload, Payloads},
        failure::v1::Failure,
        protocol::v1::Message as Envelope,
    },
};

fn chain(length: usize) -> Failure {
    let wrap = |cause: Option<Failure>, number: usize| {
        Some(Failure { message: number.to_string(), cause: cause.map(Box::new), ..Failure::default() })
    };
    (1..=length).rfold(None, wrap).unwrap()
}

fn decoded(failure: &Failure) -> Failure {
    Failure::decode(Bytes::from(failure.encode_to_vec())).unwrap()
}

#[test]
fn a_long_chain_keeps_its_beginning_and_its_root_cause() {
    assert_eq!(decoded(&chain(MAX_FAILURE_CHAIN)), chain(MAX_FAILURE_CHAIN));
    let cut = decoded(&chain(300));
    let messages =
        Vec::from_iter(std::iter::successors(Some(&cut), |it| it.cause.as_deref()).map(|it| it.message.as_str()));
    assert_eq!(messages[77..], ["78", "causes were left out: a chain has the limit of 80 failures", "300"]);
    assert_eq!(decoded(&cut), cut);
}

#[test]
fn entries_count_in_each_list_and_in_all_also_within_an_any() {
    let payload = Payload { external_payloads: vec![Default::default(); 3], ..Payload::default() };
    let payloads = Payloads { payloads: vec![payload; 2] };
    let message = Envelope { body: prost_types::Any::from_msg(&payloads).ok(), ..Envelope::default() }.encode_to_vec();
    let check = |per_field, total| {
        Limits { per_field, total, ..Limits::PUBLIC }.check::<Envelope>(&message).map_err(|it| it.to_string())
    };
    assert_eq!(check(3, 8), Ok(()));
    assert_eq!(
        check(2, 8).unwrap_err(),
        "temporal.api.common.v1.Payload.external_payloads exceeds the limit of 2 entries"
    );
    assert_eq!(check(3, 7).unwrap_err(), "the lists and maps together exceed the limit of 7 entries");
}

#[test]
fn a_field_that_overruns_its_message_hides_nothing() {
    // A payload of two bytes, whose metadata claims the two that follow it.
    let counted = Limits::PUBLIC.count("temporal.api.common.v1.Payloads", &[0x0a, 2, 0x0a, 2, 0x0a, 0]);
    assert_eq!(counted, Err(Violation::Malformed("temporal.api.common.v1.Payload")));
}
