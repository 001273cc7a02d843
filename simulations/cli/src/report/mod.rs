//! The result of a run of many seeds, in each output format.

pub(crate) mod annotations;
pub(crate) mod json;
pub(crate) mod junit;
pub(crate) mod text;

use crate::tally::World;

/// The command that replays a world.
pub(crate) fn replay_command(world: &World) -> String {
    command(&world.case.name())
}

/// The command that replays the world with this name.
pub(crate) fn command(name: &str) -> String {
    format!("simulate replay{} {name}", planted())
}

/// The extra argument that a replay command needs to plant the same defect.
pub(crate) fn planted() -> &'static str {
    #[cfg(feature = "defects")]
    return crate::command::power::planted();
    #[cfg(not(feature = "defects"))]
    ""
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use simulations::{
        checkers::{Finding, Violation},
        coverage::Coverage,
        exemption::Exemption,
    };

    use super::*;
    use crate::{case::Case, pool::CaseResult, tally::Tally};

    #[test]
    fn every_format_reports_a_violation_and_its_replay_command() {
        let tally = tally_with_violation("two runs, <1> & <2>");
        let written = |write: &dyn Fn(&mut Vec<u8>)| {
            let mut text = Vec::new();
            write(&mut text);
            String::from_utf8(text).unwrap()
        };
        let text = written(&|out| annotations::write(&tally, out).unwrap());
        let expected =
            "::error title=seed 8%3A at most one run is open::two runs, <1> & <2>%0AReplay it: simulate replay 8\n";
        assert_eq!(text, expected);

        let text = written(&|out| junit::write(&tally, out).unwrap());
        assert!(text.contains(r#"<testsuites tests="2" failures="1""#), "{text}");
        assert!(text.contains(r#"<testcase classname="simulate.corpus" name="7" time="0.000"/>"#), "{text}");
        let failure = r#"<failure message="at most one run is open">two runs, &lt;1&gt; &amp; &lt;2&gt;"#;
        assert!(text.contains(failure), "{text}");

        let document = json::document(&tally);
        assert_eq!(document["broken"][0]["replay"], "simulate replay 8");
        assert_eq!(document["broken"][0]["about"], "order-1");
        assert_eq!(document["fresh"], serde_json::json!({"first": "8", "last": "8"}));
        assert_eq!(document["exercised"]["path: replication gap announced"], 0);
        assert!(document["never"].as_array().unwrap().contains(&"path: replication gap announced".into()));

        let text = written(&|out| text::summary(&tally, out).unwrap());
        assert!(text.starts_with("2 worlds in 0.0 s, 1 violated an invariant"), "{text}");
        assert!(text.contains("required but never exercised\n  fault: another backup chosen\n"), "{text}");
    }

    #[test]
    fn exemptions_are_reported_by_worlds_and_uses_and_are_not_coverage() {
        let mut tally = Tally::default();
        for (index, uses) in [3, 0, 4].into_iter().enumerate() {
            let mut coverage = Coverage::default();
            (0..uses).for_each(|_| coverage.exemptions.hit(Exemption::OnlyCopyLost));
            let (case, simulated, took) = (Case::Seed(7), Duration::ZERO, Duration::ZERO);
            tally.add(CaseResult { index, case, violation: None, coverage, simulated, events: 0, hash: 0, took });
        }
        let (document, unused) = (json::document(&tally), json::document(&Tally::default()));
        let entry = &document["exemptions"]["only-copy-lost"];
        assert_eq!((entry["worlds"].as_u64(), entry["uses"].as_u64()), (Some(2), Some(7)));
        assert_eq!(document["exemptions"]["task-of-removed-run"]["worlds"], 0);
        assert_eq!((&document["exercised"], &document["never"]), (&unused["exercised"], &unused["never"]));

        let mut text = Vec::new();
        text::summary(&tally, &mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        let (_, table) = text.split_once("exemptions (worlds, uses, reason)").unwrap();
        let words: Vec<&str> = table.split_whitespace().collect();
        assert_eq!(words.join(" "), "only-copy-lost 2 7 known limit: A restore loses what no peer has");
    }

    /// A corpus seed that passed and a fresh one that violated an invariant.
    fn tally_with_violation(found: &str) -> Tally {
        let world = |index, case, violation| World {
            index,
            case,
            violation,
            simulated: Duration::from_secs(60),
            events: 1_000,
            failovers: 1,
            faults: 2,
            hash: 3,
            took: Duration::ZERO,
        };
        let violation = Violation {
            at: Duration::from_secs(9),
            invariant: "at most one run is open",
            finding: Finding { subject: Some("order-1".into()), text: found.into() },
        };
        let worlds = vec![world(0, Case::Corpus(7, "it broke".into()), None), world(1, Case::Seed(8), Some(violation))];
        Tally { worlds, ..Tally::default() }
    }
}
