//! The shared decoder of event attributes reads every kind of buffer, and rejects malformed input.

use bytes::{Buf, Bytes};
use prost::Message;
use proto::temporal::api::history::v1::{
    HistoryEvent, WorkflowExecutionSignaledEventAttributes, history_event::Attributes,
};

/// An event whose attributes have a two-byte length prefix and are followed by another field.
fn event() -> HistoryEvent {
    let signaled = WorkflowExecutionSignaledEventAttributes { signal_name: "x".repeat(200), ..Default::default() };
    let attributes = Some(Attributes::WorkflowExecutionSignaledEventAttributes(signaled));
    HistoryEvent { event_id: 7, attributes, worker_may_ignore: true, ..Default::default() }
}

#[test]
fn an_event_is_decoded_wherever_its_buffer_is_split() {
    let encoded = event().encode_to_vec();
    assert_eq!(HistoryEvent::decode(Bytes::from(encoded.clone())), Ok(event()));
    for at in 0..=encoded.len() {
        let (first, second) = encoded.split_at(at);
        assert_eq!(HistoryEvent::decode(first.chain(second)), Ok(event()), "split at {at}");
    }
}

#[test]
fn truncated_attributes_are_refused() {
    let encoded = HistoryEvent { attributes: event().attributes, ..Default::default() }.encode_to_vec();
    for length in 1..encoded.len() {
        for at in 0..=length {
            let (first, second) = encoded[..length].split_at(at);
            assert!(HistoryEvent::decode(first.chain(second)).is_err(), "{length} bytes, split at {at}");
        }
    }
}

#[test]
fn attributes_with_a_wrong_wire_type_or_an_absurd_length_are_refused() {
    let (as_varint, delimited) = (6 << 3, 6 << 3 | 2);
    let longest = [&[delimited][..], &[0xff; 9], &[1]].concat();
    for encoded in [vec![as_varint, 0], longest, [&[delimited][..], &[0xff; 11]].concat()] {
        assert!(HistoryEvent::decode(&encoded[..]).is_err(), "{encoded:?}");
    }
}
