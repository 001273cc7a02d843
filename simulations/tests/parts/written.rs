//! The written form of a plan.

use std::time::Duration;

use simulations::{
    durations::parse_key,
    plan::{Plan, StepKind},
    swarm,
    written::{read, write},
};

#[test]
fn a_plan_is_read_as_it_was_written() {
    for seed in 0..50 {
        let plan = swarm::plan(seed);
        assert_eq!(read(&write(&plan)), Ok(plan), "seed {seed}");
    }
}

#[test]
fn a_step_is_a_line() {
    let plan = swarm::plan(7);
    let text = write(&plan);
    assert_eq!(text.lines().filter(|line| line.contains(r#""at":"#)).count(), plan.steps.len());
}

#[test]
fn an_invalid_plan_is_rejected_with_its_field_name() {
    let refused = |change: fn(&mut Plan)| {
        let mut plan = swarm::plan(7);
        change(&mut plan);
        read(&write(&plan)).unwrap_err()
    };
    assert!(refused(|plan| plan.shards = vec![]).starts_with("shards:"));
    assert!(refused(|plan| plan.shards = vec![1, 0]).starts_with("shards:"));
    assert!(refused(|plan| plan.namespaces = vec![9]).starts_with("namespaces:"));
    assert!(refused(|plan| plan.late = plan.namespaces.clone()).starts_with("late:"));
    assert!(refused(|plan| plan.steps.reverse()).starts_with("steps:"));
    assert!(refused(|plan| plan.steps[0].what = StepKind::Break(0, 9)).starts_with("step 0:"));
    assert!(refused(|plan| plan.steps[0].what = StepKind::Register(99)).starts_with("step 0:"));
    assert!(refused(|plan| plan.steps[0].what = StepKind::Move(0, 99, Duration::ZERO)).starts_with("step 0:"));
    assert!(read("{}").unwrap_err().contains("missing field"));
}

#[test]
fn times_are_read_as_people_and_programs_write_them() {
    for nanos in [0, 1, 999, 1_500, 1_000_001, 60_000_000_000, i64::MAX.unsigned_abs()] {
        let time = Duration::from_nanos(nanos);
        assert_eq!(parse_key(&format!("{time:?}")), Some(time));
    }
    assert_eq!(parse_key("1.5m"), Some(Duration::from_secs(90)));
    for bad in ["", "90", "s", "-1s", "1.2.3s", "1y", "99999999999999999999999h"] {
        assert_eq!(parse_key(bad), None, "{bad}");
    }
}
