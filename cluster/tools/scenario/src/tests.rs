use std::{collections::BTreeSet, path::Path, time::Duration};

use crate::{Action, Counter, Fault, Faults, SCHEMA, Scenario, parse_fault, step::OPTIONS};

/// Has every key but `policyFile`, as a scenario prints it.
const EVERYTHING: &str = include_str!("everything.yaml");

fn parse(text: &str) -> Scenario {
    Scenario::parse(text, Path::new("")).unwrap_or_else(|problems| panic!("{problems:?} in\n{text}"))
}

#[test]
fn a_scenario_prints_as_it_was_written() {
    assert_eq!(parse(EVERYTHING).to_string(), EVERYTHING);
    for key in Action::keys().into_iter().chain(OPTIONS).chain(Counter::ALL.map(Counter::key)) {
        assert!(EVERYTHING.contains(&format!("{key}: ")), "{key}");
    }
}

#[test]
fn a_no_break_space_is_named() {
    for (text, line) in [("name:\u{a0}x\nclusters: [a]", 1), ("clusters: [a]\nsteps: [{kill:\u{a0}a}]", 2)] {
        let problems = Scenario::parse(text, Path::new("")).unwrap_err();
        assert!(problems[0].text.contains(&format!("line {line} has a no-break space")), "{problems:?}");
    }
    assert_eq!(parse("name: \"a:\u{a0}b\"\nclusters: [a]").name.unwrap(), "a:\u{a0}b");
}

#[test]
fn the_drawn_faults_are_told_from_the_written_ones() {
    let scenario = parse("clusters: [a, b]\nsteps: [{kill: a}, {anyFault: 2}, {repair: all}]");
    assert_eq!(scenario.drawn_faults(7), scenario.draw(7).steps[1..3]);
}

#[test]
fn the_schema_has_the_keys_of_the_parser() {
    let schema: serde_json::Value = serde_json::from_str(SCHEMA).unwrap();
    let keys =
        |at: &str| BTreeSet::from_iter(schema.pointer(at).unwrap()["properties"].as_object().unwrap().keys().cloned());
    for (at, text) in [
        ("", "clusters: [a]\n"),
        ("/$defs/cluster", "clusters:\n a:\n  "),
        ("/$defs/policy", "clusters: [a]\nnamespaces:\n a:\n  "),
        ("/$defs/load", "clusters: [a]\nload:\n- "),
        ("/$defs/step", "clusters: [a]\nsteps:\n- "),
        ("/$defs/expect", "clusters: [a]\nexpect:\n "),
    ] {
        let problems = Scenario::parse(&format!("{text}unheard-of: 1"), Path::new("")).unwrap_err();
        let allowed = problems.iter().find_map(|it| it.text.split_once("allowed are: ")).unwrap().1;
        assert_eq!(keys(at), allowed.split(", ").map(String::from).collect(), "{at}");
    }
}

#[test]
fn a_mistake_is_named_with_its_line_and_a_suggestion() {
    for (text, expected) in [
        ("step: []", "step: is not a known key; is steps meant?"),
        ("steps: [{kil: east, for: 1s}]", "steps[0].kil: is not a known key; is kill meant?"),
        ("steps: [{kill: eats}]", "steps[0].kill: is \"eats\"; is east meant?"),
        ("steps: [{kill: east/2}]", "steps[0].kill: is \"east/2\"; the processes of east are numbered 1 to 1"),
        ("steps: [{kill: east, freeze: west}]", "steps[0].freeze: cannot be combined with kill"),
        ("steps: [{at: 5, kill: east}]", "steps[0].at: is \"5\"; a duration up to 1h is required, with its unit"),
        ("steps: [{at: 8s..5s, kill: east}]", "steps[0].at: is \"8s..5s\"; the earlier time comes first"),
        ("steps: [{at: 2m, kill: east}]", "steps[0].at: is not before the end, at 1m"),
        ("steps: [{at: 1s}]", "steps[0]: needs one of: kill, "),
        ("steps: [{cut: [east]}]", "steps[0].cut: needs two different members"),
        ("steps: [{slowLink: [east, west]}]", "steps[0].by: is missing; for example: by: 200ms"),
        ("steps: [{restore: east}]", "steps[0].restore: needs an earlier step with `backup: east`"),
        (
            "steps: [{backup: east}, {restore: east, from: monday}]",
            "steps[1].restore: needs an earlier step with `backup: east, as: monday`",
        ),
        ("steps: [{meridian: meridian status}]", "steps[0].meridian: needs the words after `meridian`"),
        ("steps: [{meridian: cluster add @wets}]", "steps[0].meridian: has \"@wets\"; is west meant?"),
        ("steps: [{meridian: status --address=x}]", "steps[0].meridian: has --address; name the cluster"),
        ("steps: [{batch: cancel}]", "steps[0].matching: is missing"),
        ("steps: [{replicateTo: []}]", "steps[0].replicateTo: "),
        ("steps: [{signal: x, result: 1}]", "steps[0].result: is only for: query"),
        (
            "steps: [{failover: west, percent: 0}]",
            "steps[0].percent: is \"0\"; a whole number from 1 to 100 is required",
        ),
        (
            "steps: [{failover: west, force: true, withoutQuorum: true, prefix: eu-}]",
            "steps[0].withoutQuorum: moves the whole namespace; leave out prefix and percent",
        ),
        ("steps: [{failover: west, withoutQuorum: true}]", "steps[0].withoutQuorum: needs `force: true`"),
        ("load: [{rate: 5}]", "load[0].rate: is \"5\"; a rate from 0.01/s"),
        ("load: [{rate: 5/s, steps: [activty]}]", "load[0].steps: has \"activty\"; is activity meant?"),
        ("load: [{rate: 1000/s}]", "load: starts more than 50000 workflows"),
        ("links: {east-wets: {rtt: 1ms}}", "links.east-wets: is not a link; is east-west meant?"),
        ("witnesses: [../w]", "witnesses: has \"../w\"; a name has"),
        ("witnesses: [east]", "witnesses: has east a second time"),
        ("namespaces: {shop: {mode: automatic}}", "namespaces.shop.mode: needs a quorum"),
        ("expect: {lost: }", "expect.lost: is empty; give it a value, or remove it"),
        ("expect: {lost: ''}", "expect.lost: is empty"),
        ("expect: {lost: -1}", "expect.lost: is \"-1\"; a count or a range is required"),
        ("expect: {rto: 1s}", "expect.rto: is measured by the load"),
    ] {
        let problems = Scenario::parse(&format!("clusters: [east, west]\n\n{text}"), Path::new("")).unwrap_err();
        assert!(
            matches!(&problems[..], [only] if only.to_string().starts_with(&format!("line 3: {expected}"))),
            "{text}: {problems:?}"
        );
    }
}

#[test]
fn quotes_around_numbers_and_crlf_change_nothing() {
    let quoted = EVERYTHING
        .replace("seeds: 7", "seeds: '7'")
        .replace("lost: 0", "lost: \"0\"")
        .replace("shards: 8", "shards: '8'");
    assert_eq!(parse(&quoted.replace('\n', "\r\n")), parse(EVERYTHING));
}

#[test]
fn a_damaged_file_is_refused_or_can_be_written_and_read_again() {
    for (at, _) in EVERYTHING.match_indices(": ") {
        let end = at + EVERYTHING[at..].find([',', '}', '\n']).unwrap();
        for value in ["0", "[]", "{}", "x"] {
            let text = format!("{}: {value}{}", &EVERYTHING[..at], &EVERYTHING[end..]);
            if let Ok(scenario) = Scenario::parse(&text, Path::new("")) {
                parse(&scenario.draw(1).to_string());
            }
        }
    }
}

#[test]
fn seeds_draw_every_kind_of_fault_and_times_within_the_range() {
    let scenario = parse("clusters: [a, b]\nsteps: [{at: 5s..8s, anyFault: 2, for: 4s}]");
    let mut written = String::new();
    for seed in 0..50 {
        let drawn = scenario.draw(seed);
        assert_eq!(drawn.draw(seed), drawn);
        let [first, second] = &drawn.steps[..] else { panic!("{drawn}") };
        assert!(scenario.steps[0].at.as_ref().unwrap().contains(first.at.as_ref().unwrap().end()));
        assert!(*second.after.as_ref().unwrap().end() <= Duration::from_secs(2));
        written += &drawn.to_string();
    }
    // These may need an operator, whom a scenario with `anyFault` does not have.
    let undrawn = ["missingVolume", "failWorkers", "cutNameServer"];
    assert!(Fault::KEYS.iter().all(|key| written.contains(key) != undrawn.contains(key)));
    assert!(!written.contains("anyFault"));
}

#[test]
fn a_removed_step_leaves_its_time_to_the_next() {
    let scenario = parse("clusters: [a, b]\nsteps: [{at: 5s, freeze: b}, {kill: a}]");
    assert_eq!(scenario.simplifications()[1].steps[0].to_string(), "at: 5s, kill: a");
}

#[test]
fn faults_that_overlap_add_up() {
    let deployment = parse("clusters: [a, b, c]").deployment;
    let fault = |text| match parse_fault(text, &deployment) {
        Ok(Action::Fault(fault, None)) => fault,
        other => panic!("{other:?}"),
    };
    let texts =
        ["{cut: [a, b], oneWay: true}", "isolate: c", "{slowLink: [a, b], by: 1s}", "{slowLink: [b, a], by: 3s}"];
    let faults = Faults(texts.map(fault).into());
    assert_eq!(Vec::from_iter(deployment.pairs().filter(|[from, to]| !faults.is_cut(from, to))), [["b", "a"]]);
    assert_eq!(faults.link_delay("b", "a"), Duration::from_secs(2));
}
