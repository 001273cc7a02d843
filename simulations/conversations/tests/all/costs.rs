//! Runs every written conversation without faults, and compares its output and its costs with the recorded ones.

use conversations::{
    costs::{changes, table},
    script::{ALL, read},
};

#[test]
fn every_conversation_matches_its_recorded_output_and_costs() {
    let now = table(&ALL).unwrap_or_else(|errors| panic!("{errors}"));
    let record = "simulate conversations --costs simulations/conversations/costs.txt --record";
    assert_eq!(changes(include_str!("../../costs.txt"), &now), [""; 0], "if that is meant: {record}");
}

#[test]
fn a_redundant_read_is_reported_with_its_file() {
    let costs = |file, step| table(&read(file, &format!("== Title\ngiven start\n{step}\ngiven describe"))).unwrap();
    let usual = costs("f", "given describe");
    assert_eq!(changes(&usual, &usual), [""; 0]);
    let changed = changes(&usual, &costs("f", "given evict"));
    assert!(matches!(&changed[..], [only] if only.starts_with("f: reads ")), "{changed:?}");
    assert_eq!(changes(&usual, &costs("g", "given describe")), ["f is gone", "g is not recorded"]);
}
