//! The file with the plans of a seed.

use serde_json::{Value, json};
use simulations::{plans::Plans, swarm, written};

#[test]
fn plans_are_read_as_they_were_written() {
    for seed in (0..40).flat_map(|number| [number, swarm::LARGE + number]) {
        let plans = Plans { note: Some("a \"note\"".into()), ..Plans::of_seed(seed) };
        assert_eq!(Plans::read(&written::write(&plans)), Ok(plans), "seed {seed}");
    }
}

#[test]
fn an_invalid_quorum_plan_is_rejected_with_its_field_name() {
    for (field, value) in [
        ("members", json!(9)),
        ("namespaces", json!(0)),
        ("rates", json!([0])),
        ("faults", json!([{"at": "1s", "what": {"Cut": [0, 7, "1s"]}}])),
    ] {
        let mut file: Value = serde_json::to_value(Plans::of_seed(swarm::QUORUMS)).unwrap();
        file["quorum"][field] = value;
        let refusal = Plans::read(&file.to_string()).unwrap_err();
        assert!(refusal.starts_with(&format!("quorum.{field}:")), "{refusal}");
    }
}
