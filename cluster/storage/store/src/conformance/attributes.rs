//! List and count queries on search attributes that only some runs have.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use proto::temporal::api::common::v1::{Payload, SearchAttributes};
use replicator_types::{
    ids::RunKey,
    io::{Transaction, VisibilityRecord},
    search::{Names, Type, value::TYPE},
    time::Timestamp,
};

use super::{
    Fixture,
    model::{Owner, delete, empty_transaction, namespace, put, put_visibility, run, start, visibility_record},
};
use crate::{
    Store,
    visibility::filter::{self, Query},
};

/// Parse a query for a namespace with these registered search attributes.
fn parse(query: &str) -> Query {
    let registered: BTreeMap<_, _> = [
        ("Keyword01", "Colour"),
        ("Int01", "Size"),
        ("Double01", "Price"),
        ("Bool01", "Paid"),
        ("Datetime01", "Due"),
        ("KeywordList01", "Tags"),
        ("Text01", "Note"),
    ]
    .map(|(field, name)| (field.to_owned(), name.to_owned()))
    .into();
    filter::parse(query, Names::new(&registered)).unwrap_or_else(|error| panic!("{query}: {error}"))
}

/// Encode search attributes from names, types and JSON values.
fn attributes(all: &[(&str, Type, &str)]) -> Bytes {
    let field = |(name, kind, json): &(&str, Type, &str)| {
        let metadata = [("encoding", "json/plain"), (TYPE, kind.name())];
        let metadata = metadata.map(|(key, value)| (key.to_owned(), Bytes::copy_from_slice(value.as_bytes()))).into();
        ((*name).to_owned(), Payload { metadata, data: (*json).to_owned().into(), ..Payload::default() })
    };
    SearchAttributes { indexed_fields: all.iter().map(field).collect() }.encode_to_vec().into()
}

/// Runs `a` to `g`. They are listed in this order, except `f`, which is closed and comes last.
fn runs() -> Vec<VisibilityRecord> {
    use Type::{Bool, Datetime, Double, Int, Keyword, KeywordList, Text};
    let all = [
        &[
            ("Colour", Keyword, "\"red\""),
            ("Size", Int, "5"),
            ("Price", Double, "1.5"),
            ("Paid", Bool, "true"),
            ("Due", Datetime, "\"1970-01-01T00:00:10Z\""),
            ("Tags", KeywordList, "[\"x\",\"y\"]"),
            ("Note", Text, "\"Crème brûlée, today\""),
        ][..],
        &[
            ("Colour", Keyword, "\"Red\""),
            ("Size", Int, "-3"),
            ("Price", Double, "-2"),
            ("Tags", KeywordList, "[\"y\"]"),
            ("Note", Text, "\"cream\""),
        ],
        &[
            ("Colour", Keyword, "\"crème\""),
            ("Size", Int, "10"),
            ("Paid", Bool, "false"),
            ("Due", Datetime, "\"1970-01-01T01:00:20+01:00\""),
            ("Note", Text, "\"--\""),
        ],
        &[("Colour", Keyword, "\"it's \\\"50%\\\" _ \\\\\""), ("Tags", KeywordList, "[\"a b\",\"x\"]")],
        &[("BuildIds", KeywordList, "[\"unversioned\"]")],
        &[("Colour", Keyword, "\"red\""), ("Size", Int, "10"), ("Price", Double, "1.5")],
        // This name was once registered with another type.
        &[("Colour", Int, "7"), ("BuildIds", KeywordList, "[\"unversioned\",\"unversioned:1\"]")],
    ];
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let mut runs: Vec<_> = names
        .into_iter()
        .zip(all)
        .zip(1..)
        .map(|((name, given), number)| VisibilityRecord {
            search_attributes: attributes(given),
            ..visibility_record(&run(name, number), 100 - i64::try_from(number).expect("small"))
        })
        .collect();
    (runs[5].close_time, runs[5].status) = (Some(Timestamp(200)), 2);
    runs
}

/// Queries, and the runs that each returns, in order.
const QUERIES: &[(&str, &str)] = &[
    ("", "abcdegf"),
    ("Colour = 'red'", "af"),
    ("Colour = 'Red'", "b"),
    ("Colour = 'creme'", ""),
    ("Colour = 'it''s \\\"50%\\\" _ \\\\'", "d"),
    ("Colour != 'red'", "bcd"),
    ("NOT Colour = 'red'", "bcd"),
    ("Colour IS NULL", "eg"),
    ("Colour IS NOT NULL", "abcdf"),
    ("Colour > 'i'", "adf"),
    ("Colour <= 'Red'", "b"),
    ("Colour STARTS_WITH 'cr'", "c"),
    ("Colour STARTS_WITH 'crè'", "c"),
    ("Colour STARTS_WITH ''", "abcdf"),
    ("Colour NOT STARTS_WITH 'r'", "bcd"),
    ("Colour IN ('red', 'crème')", "acf"),
    ("Colour NOT IN ('red', 'crème')", "bd"),
    ("Colour BETWEEN 'a' AND 'd'", "c"),
    ("Size = 10", "cf"),
    ("Size != 5", "bcf"),
    ("Size < 0", "b"),
    ("Size >= 5", "acf"),
    ("Size BETWEEN -3 AND 5", "ab"),
    ("Size NOT BETWEEN -3 AND 5", "cf"),
    ("Size IN (5, 10, 99)", "acf"),
    ("Price = 1.5", "af"),
    ("Price < 0", "b"),
    ("Price > -2.5 AND Price <= 1.5", "abf"),
    ("Paid = true", "a"),
    ("Paid != true", "c"),
    ("Paid > false", "a"),
    ("Due = '1970-01-01T00:00:10Z'", "a"),
    ("Due > 10000000000", "c"),
    ("Due IS NULL", "bdegf"),
    ("Tags = 'x'", "ad"),
    ("Tags = 'X'", ""),
    ("Tags = 'a b'", "d"),
    ("Tags = 'x' AND Tags = 'y'", "a"),
    ("Tags != 'x'", "bcegf"),
    ("Tags IN ('x', 'y')", "abd"),
    ("Tags NOT IN ('y', 'z')", "cdegf"),
    ("BuildIds = 'unversioned'", "eg"),
    ("BuildIds = 'unversioned:1'", "g"),
    ("BuildIds != 'unversioned'", "abcdf"),
    ("BuildIds IN ('other', 'unversioned')", "eg"),
    ("BuildIds IS NULL", "abcdf"),
    ("BuildIds IS NOT NULL", "eg"),
    ("BuildIds = 'unversioned' AND BuildIds = 'unversioned:1'", "g"),
    ("Note = 'creme'", "a"),
    ("Note = 'TODAY'", "a"),
    ("Note = 'brulee cream'", "ab"),
    ("Note = 'cre'", ""),
    ("Note = '--'", ""),
    ("Note != 'cream'", "acdegf"),
    ("Note IS NOT NULL", "abc"),
    ("Colour = 'red' AND Size = 10", "f"),
    ("Colour = 'red' OR Size = 10", "acf"),
    ("Colour = 'red' AND ExecutionStatus = 'Running'", "a"),
    ("Size > 0 AND Colour STARTS_WITH 'r' AND CloseTime IS NULL", "a"),
    ("Colour = 'red' AND (Size = 5 OR Tags = 'y')", "a"),
    ("Colour = 'red' AND NOT Tags = 'x'", "f"),
    ("WorkflowId = 'a' AND Colour = 'red'", "a"),
    ("WorkflowId = 'b' AND Colour = 'red'", ""),
    ("Colour = 'red' ORDER BY Size DESC", "fa"),
    ("Colour IS NOT NULL ORDER BY Colour, WorkflowId", "bcdaf"),
    ("ORDER BY Size", "degbacf"),
];

fn names(records: &[VisibilityRecord]) -> String {
    records.iter().map(|record| record.run.workflow.workflow.as_str()).collect()
}

/// All pages of a list.
async fn list(owner: &Owner, query: &str, size: usize) -> Vec<VisibilityRecord> {
    let (parsed, mut found, mut token) = (parse(query), Vec::new(), Bytes::new());
    loop {
        let page = owner.store.list(namespace(), &parsed, size, &token).await;
        let page = page.unwrap_or_else(|error| panic!("{query}: {error}"));
        assert!(size == 0 || page.records.len() <= size);
        found.extend(page.records);
        token = page.next;
        if token.is_empty() {
            return found;
        }
    }
}

async fn add(owner: &Owner, record: &VisibilityRecord) {
    owner.commits(Transaction { visibility: vec![put_visibility(record)], ..start(&record.run) }).await;
}

/// Update the visibility record of a run whose record version is `written`.
async fn change(owner: &Owner, record: &VisibilityRecord, written: i64) {
    let runs = vec![put(&record.run, Some(written), written + 1)];
    owner.commits(Transaction { runs, visibility: vec![put_visibility(record)], ..empty_transaction() }).await;
}

/// Write a run with search attributes, for tests that check that it survives.
pub async fn write_sample_run(owner: &Owner) {
    add(owner, &runs()[0]).await;
}

/// Whether the store finds the run written by [`write_sample_run`].
pub async fn finds_sample_run(store: &dyn Store) -> bool {
    let page = store.list(namespace(), &parse("Colour = 'red' AND Tags = 'y' AND Note = 'creme'"), 0, b"").await;
    page.expect("a list").records == runs()[..1]
}

/// Results are the same at any page size, and agree with the model and with counts.
pub async fn runs_are_found_by_search_attributes(fixture: &dyn Fixture) {
    let owner = Owner::of(fixture).await;
    for record in runs() {
        add(&owner, &VisibilityRecord { close_time: None, status: 1, ..record.clone() }).await;
        if record.close_time.is_some() {
            change(&owner, &record, 1).await;
        }
    }
    for (query, expected) in QUERIES {
        for size in [0, 1, 2] {
            assert_eq!(names(&list(&owner, query, size).await), *expected, "{query} by {size}");
        }
        let parsed = parse(query);
        let mut model: Vec<_> = runs();
        model.retain(|record| parsed.condition.as_ref().is_none_or(|condition| condition.matches(record)));
        let (mut model, mut found): (Vec<_>, Vec<_>) = (names(&model).chars().collect(), expected.chars().collect());
        model.sort_unstable();
        found.sort_unstable();
        assert_eq!(model, found, "the model: {query}");
        if parsed.order_by.is_empty() {
            let count = owner.store.count(namespace(), &parsed).await.expect("counted");
            assert_eq!(count.total, expected.len() as i64, "{query}");
        }
    }
    let groups = parse("Size > 0 GROUP BY ExecutionStatus");
    let count = owner.store.count(namespace(), &groups).await.expect("counted");
    assert_eq!((count.total, count.groups), (3, Some(vec![(1, 2), (2, 1)])));
}

/// An attribute is set, changed, kept on close, removed, set again and deleted, also by a store with a cold cache.
pub async fn search_attributes_change_with_their_run(fixture: &dyn Fixture) {
    let mut owner = Owner::of(fixture).await;
    let key = run("w", 1);
    let coloured = |key: &RunKey, colour: &str| VisibilityRecord {
        search_attributes: attributes(&[("Colour", Type::Keyword, &format!("\"{colour}\""))]),
        ..visibility_record(key, 5)
    };
    let closed = |record| VisibilityRecord { close_time: Some(Timestamp(9)), status: 2, ..record };
    add(&owner, &coloured(&key, "red")).await;
    change(&owner, &coloured(&key, "blue"), 1).await;
    assert_eq!(names(&list(&owner, "Colour = 'red'", 0).await), "");
    assert_eq!(names(&list(&owner, "Colour = 'blue'", 0).await), "w");
    if fixture.survives() {
        owner.store.close().await;
        drop(owner);
        owner = Owner::of(fixture).await;
    }
    change(&owner, &closed(coloured(&key, "green")), 2).await;
    assert_eq!(names(&list(&owner, "Colour = 'blue'", 0).await), "");
    assert_eq!(names(&list(&owner, "Colour = 'green' AND CloseTime = 9", 0).await), "w");
    change(&owner, &closed(visibility_record(&key, 5)), 3).await;
    assert_eq!(names(&list(&owner, "Colour IS NOT NULL", 0).await), "");
    change(&owner, &closed(coloured(&key, "red")), 4).await;
    assert_eq!(names(&list(&owner, "Colour = 'red'", 0).await), "w");
    owner.commits(Transaction { runs: vec![delete(&key, 5, &[])], ..empty_transaction() }).await;
    assert_eq!(names(&list(&owner, "Colour = 'red'", 0).await), "");
    assert_eq!(owner.store.count(namespace(), &parse("Colour = 'red'")).await.map(|count| count.total), Ok(0));
}

/// Runs that start or close between two pages cause no other run to be skipped or repeated.
pub async fn pages_by_an_attribute_do_not_shift(fixture: &dyn Fixture) {
    let owner = Owner::of(fixture).await;
    let red = |name: &str, number: u128, started: i64| VisibilityRecord {
        search_attributes: attributes(&[("Colour", Type::Keyword, "\"red\"")]),
        ..visibility_record(&run(name, number), started)
    };
    for (name, number) in [("a", 1), ("b", 2), ("c", 3), ("d", 4)] {
        add(&owner, &red(name, number, 100 - number as i64)).await;
    }
    let query = parse("Colour = 'red'");
    let first = owner.store.list(namespace(), &query, 2, b"").await.expect("a page");
    assert_eq!(names(&first.records), "ab");
    add(&owner, &red("x", 9, 999)).await;
    change(&owner, &VisibilityRecord { close_time: Some(Timestamp(500)), status: 2, ..red("c", 3, 97) }, 1).await;
    let second = owner.store.list(namespace(), &query, 2, &first.next).await.expect("a page");
    assert_eq!((names(&second.records).as_str(), second.next.is_empty()), ("dc", true));
}
