//! Runs written conversations with faults.

use conversations::{
    record, run_seed,
    script::{self, ALL},
};

/// The costs test runs all conversations without faults.
#[test]
fn conversations_match_their_recordings_with_faults() {
    let count = ALL.len() as u64;
    let seeds = (count..2 * count).step_by(8);
    let violations = seeds.filter_map(|seed| Some((seed, run_seed(&ALL, seed, false).violation?)));
    let violations: Vec<_> =
        violations.map(|(seed, violations)| format!("seed {seed}: {}", violations.finding.text)).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n\n"));
}

#[test]
fn an_invalid_step_is_reported_with_its_line() {
    let mut conversation = script::read("f", "== Title\nstart\nstrat").remove(0);
    let error = record(&mut conversation).unwrap_err();
    assert_eq!(format!("{error:#}"), r#"f:3, "Title": there is no step "strat""#);
    assert_eq!(conversation.steps[0].output, ["run_id=w#1 started=true", "w#1: 1 Started, 2 TaskScheduled"]);
}
