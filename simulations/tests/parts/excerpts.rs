//! The excerpt of a trace that is printed with a violation.

use std::time::Duration;

use replicator::time::Timestamp;
use simulations::{
    checkers::{Finding, Violation},
    coverage::Coverage,
    report::excerpt::{Excerpt, HEAD_LINES, TAIL_LINES},
    trace::{Line, Place},
    world::Outcome,
};

#[test]
fn it_shows_the_workflow_and_global_events_and_omits_the_middle() {
    let line = |at: i64, place, kind, subject: &str, text: &str| Line {
        at: Timestamp(at * 1_000_000_000),
        place,
        kind,
        subject: (!subject.is_empty()).then(|| subject.into()),
        text: text.into(),
    };
    let shard = Place::Shard(0, 1);
    let mut lines = vec![
        line(1, Place::World, "plan", "", "long ago"),
        line(8, Place::World, "plan", "", "a pauses"),
        line(10, shard, "writes", "order-1", "1"),
        line(10, shard, "durable", "order-1", "1 Committed"),
        line(10, shard, "writes", "order-2", "of no interest"),
        line(11, shard, "durable", "order-1", "2 ShardOwnershipLost"),
    ];
    let violation = Violation {
        at: Duration::from_secs(11),
        invariant: "p",
        finding: Finding { subject: Some("order-1".into()), text: String::new() },
    };
    let outcome = |lines| Outcome {
        violation: Some(violation.clone()),
        coverage: Coverage::default(),
        elapsed: Duration::from_secs(11),
        begin: Timestamp::ZERO,
        event_count: 6,
        hash: 0,
        lines,
        final_runs: Vec::new(),
    };
    let of = outcome(lines.clone());
    let included: Vec<&str> = Excerpt::of(&of).beginning.iter().map(|line| line.text.as_str()).collect();
    assert_eq!(included, ["a pauses", "1", "2 ShardOwnershipLost"]);

    lines.extend((0..100).map(|at| line(12 + at, shard, "writes", "order-1", "more")));
    let of = outcome(lines);
    let excerpt = Excerpt::of(&of);
    assert_eq!(
        (excerpt.beginning.len(), excerpt.omitted, excerpt.end.len()),
        (HEAD_LINES, 103 - HEAD_LINES - TAIL_LINES, TAIL_LINES)
    );
    assert_eq!(excerpt.print().count(), HEAD_LINES + 1 + TAIL_LINES);
}
