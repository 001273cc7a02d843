//! The lanes of outlines that are written as text.

use proto::meridian::divergence::v1::{
    Conflict, DivergedEvent, Fate, Outline, OutlineEvent, RunDivergence, VersionItem, Writer,
};

use super::*;

/// Events as `ID@VERSION TYPE [NAME | <OPENING EVENT]`, with `!` before those that have lost. An event's time is its position.
fn run(id: &str, events: &str) -> DescribeDivergenceResponse {
    let event = |(text, seconds): (&str, i64)| {
        let words = Vec::from_iter(text.split_whitespace().chain([""]));
        let (id, version) = words[0].trim_start_matches('!').split_once('@').unwrap();
        let event_type = match words[1] {
            "scheduled" => EventType::ActivityTaskScheduled,
            "started" => EventType::ActivityTaskStarted,
            "completed" => EventType::ActivityTaskCompleted,
            "failed" => EventType::ActivityTaskFailed,
            _ => EventType::WorkflowExecutionSignaled,
        };
        OutlineEvent {
            event_id: id.parse().unwrap(),
            version: version.parse().unwrap(),
            time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            event_type: event_type.into(),
            is_lost: words[0].starts_with('!'),
            name: words[2].into(),
            activity_id: id.into(),
            opening_event_id: words[2].trim_start_matches('<').parse().unwrap_or(0),
            ..OutlineEvent::default()
        }
    };
    DescribeDivergenceResponse {
        run: Some(RunDivergence { run_id: id.into(), ..RunDivergence::default() }),
        writers: vec![writer(1), writer(2)],
        outline: Some(Outline { events: events.split(", ").zip(1..).map(event).collect(), omitted_events: 0 }),
    }
}

fn writer(version: i64) -> Writer {
    Writer { version, cluster: if version == 1 { "a" } else { "b" }.into() }
}

fn shown(runs: &[DescribeDivergenceResponse], attempts: &[Attempt]) -> Vec<String> {
    let text = |it: &Item| format!("{}{} {} {}", if it.is_lost { "!" } else { "" }, it.cluster, it.label, it.remark);
    Lanes::of(runs, attempts).unwrap().items.iter().map(|item| text(item).trim_end().to_owned()).collect()
}

#[test]
fn an_activity_that_both_branches_ran_is_repeated() {
    let winner = "1@1 scheduled pay, 2@2 started <1, 3@2 completed <1";
    let both = run("r", &format!("{winner}, !2@1 started <1, !3@1 completed <1"));
    assert_eq!(shown(&[both], &[]), ["b pay ran twice", "!a pay ran twice"]);
    let failed = run("r", &format!("{winner}, !2@1 started <1, !3@1 failed <1"));
    assert_eq!(shown(&[failed], &[]), ["b pay", "!a pay failed"]);
}

#[test]
fn activities_that_each_side_scheduled_are_paired_once() {
    let shared = "1@1 scheduled pay, 2@1 started <1, 3@1 completed <1";
    let winner = "4@2 signal s, 5@2 scheduled pay, 6@2 started <5, 7@2 completed <5, 8@2 scheduled pay, 9@2 started <8, \
                  10@2 completed <8";
    let loser = "!4@1 scheduled pay, !5@1 started <4, !6@1 completed <4, !7@1 scheduled ship";
    assert_eq!(
        shown(&[run("r", &format!("{shared}, {winner}, {loser}"))], &[]),
        ["a pay", "b signal s", "b pay ran twice", "b pay", "!a pay ran twice", "!a ship may have run"]
    );
}

#[test]
fn an_activity_of_a_run_that_lost_is_repeated_by_the_winning_run() {
    let runs = [
        run("lost", "!1@1 scheduled pay, !2@1 started <1, !3@1 completed <1"),
        run("won", "1@2 signal s, 2@2 scheduled pay, 3@2 started <2, 4@2 completed <2"),
    ];
    assert_eq!(shown(&runs, &[]), ["b signal s", "!a pay ran twice", "b pay ran twice"]);
}

#[test]
fn an_attempt_that_no_event_records_is_shown() {
    let attempt = |version, from| Attempt {
        run: "r".into(),
        activity_id: "1".into(),
        name: "pay".into(),
        writer: writer(version),
        from,
        to: from,
        has_failed: false,
    };
    let runs = [run("r", "1@1 scheduled pay, 2@2 started <1, 3@2 completed <1")];
    assert_eq!(
        shown(&runs, &[attempt(1, 1.5), attempt(2, 2.0)]),
        ["a pay ran twice, no result recorded", "b pay ran twice"]
    );
    assert_eq!(shown(&runs, &[attempt(1, 2.0)]), ["a pay"], "a has started it, and b has recorded it");
}

#[test]
fn a_reapplied_signal_is_linked_to_its_copy() {
    let mut run = run("r", "1@1 signal one, 2@2 signal two, !2@1 signal two");
    let copy = &mut run.outline.as_mut().unwrap().events[1];
    (copy.origin_run_id, copy.origin) = ("r".into(), Some(VersionItem { event_id: 2, version: 1 }));
    let event = DivergedEvent { event_id: 2, version: 1, fate: Fate::Reapplied.into(), ..DivergedEvent::default() };
    run.run.as_mut().unwrap().conflicts.push(Conflict { events: vec![event], ..Conflict::default() });
    let lanes = Lanes::of(&[run], &[]).unwrap();
    assert_eq!(Vec::from_iter(lanes.items.iter().map(|item| item.reapplication)), [None, Some(0), Some(0)]);
    assert_eq!(Vec::from_iter(lanes.failovers.iter().map(|it| (it.to.as_str(), it.time))), [("b", 2.0)]);
}

#[test]
fn a_long_history_has_few_items() {
    let signals = Vec::from_iter((1..=500).map(|id| format!("{id}@{} signal s", 1 + id / 301)));
    assert_eq!(shown(&[run("r", &signals.join(", "))], &[]), ["a 300 signals", "b 200 signals"]);

    let activity = |id: i64| format!("{id}@1 scheduled pay, {}@1 started <{id}, {}@1 completed <{id}", id + 1, id + 2);
    let events = Vec::from_iter((1..600).step_by(3).map(activity)).join(", ");
    let lanes = Lanes::of(&[run("r", &events)], &[]).unwrap();
    assert_eq!((lanes.items.len(), lanes.omitted_items), (bounds::MAX_ITEMS, 200 - bounds::MAX_ITEMS));
}

#[test]
fn a_server_without_outlines_gives_no_lanes() {
    assert!(Lanes::of(&[DescribeDivergenceResponse::default()], &[]).is_none());
}
