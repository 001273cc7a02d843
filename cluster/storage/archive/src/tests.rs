//! Round-trip tests of the archive formats.

use std::{collections::BTreeMap, sync::Arc};

use object_store::memory::InMemory;
use proto::temporal::api::{common::v1::Payload, history::v1::HistoryEvent, sdk::v1::UserMetadata};
use replicator::{io::VisibilityRecord, search::Names, time::Timestamp};
use store::{
    conformance::model::{namespace, run, visibility_record},
    visibility::{self, filter},
};

use crate::{
    histories::{self, EventSelection, HistoryWriter},
    json, layout,
    providers::Location,
    records,
};

fn location() -> Location {
    Location { objects: Arc::new(InMemory::new()), root: "a/shop".into(), filestore: None }
}

#[test]
fn user_text_is_escaped_to_one_safe_path_segment() {
    assert_eq!(layout::name("order-1.a_b"), "order-1.a_b");
    assert_eq!(layout::name("../é !"), "!2E.!2F!C3!A9!20!21");
    let [a, b] = ["a", "b"].map(|end| layout::name(&("/".repeat(999) + end)));
    assert!(a != b && a.len() < 255);
}

#[tokio::test]
async fn a_history_comes_in_pages_whatever_the_size_of_its_events() {
    let event = |(bytes, event_id)| {
        let summary = Some(Payload { data: vec![b'\n'; bytes].into(), ..Payload::default() });
        HistoryEvent {
            event_id,
            user_metadata: Some(UserMetadata { summary, details: None }),
            ..HistoryEvent::default()
        }
    };
    let all: Vec<_> = [1, 1, 1, 500_000, 1, 500_000].into_iter().zip(1..).map(event).collect();
    let (place, run) = (location(), run("w", 1));
    // The history with version 12 wins.
    for (version, events, is_new) in [(2, &all[..1], true), (12, &all[..], true), (12, &all[..2], false)] {
        let mut text = HistoryWriter::default();
        events.iter().for_each(|event| text.add(event).unwrap());
        assert_eq!(
            place.put_if_absent(&format!("{}/{version}.json", layout::histories(&run)), text.finish()).await,
            Ok(is_new)
        );
    }
    let read = async |selection| histories::read(&place, &run, selection).await.map(Option::unwrap);
    let (mut found, mut from) = (Vec::new(), None);
    while found.is_empty() || from.is_some() {
        let page = read(EventSelection::Page(2, from)).await.unwrap();
        assert!(page.events.len() <= 2);
        found.extend(page.events);
        from = page.next;
    }
    assert!(found == all && read(EventSelection::Last).await.unwrap().events == all[5..]);
    assert!(read(EventSelection::Page(2, Some((12, u64::MAX)))).await.is_err());
}

#[tokio::test]
async fn pages_of_any_size_have_what_the_filter_says_latest_first() {
    let (place, mut all) = (location(), Vec::new());
    // Many runs in one minute, then more minutes and days than one page visits.
    for number in 1..200_i64 {
        let closed = Timestamp(if number < 50 { number } else { number * 1_000_000_000_000 });
        let run = run(&format!("w{}", number % 70), number as u128);
        let record =
            VisibilityRecord { close_time: Some(closed), memo: Default::default(), ..visibility_record(&run, 0) };
        let mut text = Vec::new();
        json::write(&visibility::info(record.clone()), &mut text).unwrap();
        place.put_if_absent(&layout::record(&run, closed), text).await.unwrap();
        if number % 23 == 0 {
            place.put_if_absent(&(layout::record(&run, closed) + layout::SUPERSEDED), Vec::new()).await.unwrap();
        } else {
            all.insert(0, record);
        }
    }
    for query in ["", "WorkflowId = 'w3'", "CloseTime BETWEEN 7 AND 90000000000000", "CloseTime = 9", "CloseTime < 0"] {
        let condition = filter::parse(query, Names::new(&BTreeMap::new())).unwrap().condition;
        for size in [7, 1000] {
            let (mut found, mut token) = (Vec::new(), Some(String::new()));
            while let Some(next) = token {
                let page = records::list(&place, namespace(), condition.as_ref(), size, &next).await.unwrap();
                found.extend(page.records);
                token = String::from_utf8(page.next.into()).ok().filter(|token| !token.is_empty());
            }
            let expected = all.iter().filter(|record| condition.iter().all(|condition| condition.matches(record)));
            assert!(found.iter().eq(expected), "{query} by {size}");
        }
    }
}
