//! `simulate servers`, as people run it.

use std::process::{Command, Output};

#[test]
fn a_few_seeds_violate_no_invariant() {
    let output = simulate(&["--from", "11", "--seeds", "7"]);
    let text = passed(&output);
    assert!(text.starts_with("whole servers, seeds 11 to 17"), "{text}");
    assert!(text.contains("7 worlds in ") && text.contains(" seeds/min; "), "{text}");
    for what in [
        "fault: crash",
        "fault: cut",
        "operator: forced",
        "fault: hosts partitioned",
        "operator: handed over",
        "client: query answered",
    ] {
        assert!(text.contains(what), "{what}: {text}");
    }
}

#[test]
fn a_few_worlds_with_soft_deletions_holds_and_rewinds_violate_no_invariant() {
    let text = passed(&simulate(&["--from", "5000000000000001", "--seeds", "6"]));
    for what in ["undo: soft deletion", "undo: restore", "undo: hold", "undo: rewind", "caller: soft-deleted"] {
        assert!(text.contains(what), "{what}: {text}");
    }
}

#[test]
fn a_few_worlds_with_a_split_namespace_violate_no_invariant() {
    let text = passed(&simulate(&["--from", "7500000000000001", "--seeds", "5"]));
    for what in ["operator: canary", "operator: forced a share", "operator: handed over"] {
        assert!(text.contains(what), "{what}: {text}");
    }
}

#[test]
fn a_few_worlds_with_a_quorum_violate_no_invariant() {
    let text = passed(&simulate(&["--quorum", "--from", "1", "--seeds", "12"]));
    for what in ["operator: restored", "quorum: moved", "client: another cluster answers"] {
        assert!(text.contains(what), "{what}: {text}");
    }
}

#[test]
fn a_few_worlds_with_a_quorum_and_a_split_namespace_violate_no_invariant() {
    let text = passed(&simulate(&["--quorum", "--from", "7500000000000001", "--seeds", "6"]));
    for what in ["operator: moved a share", "audit: failover checked"] {
        assert!(text.contains(what), "{what}: {text}");
    }
}

#[test]
fn the_same_seed_twice_gives_the_same_bytes_on_the_wire() {
    let [first, second] = [(), ()].map(|()| passed(&simulate(&["--seed", "4", "--log"])));
    assert_eq!(first, second);
    assert!(first.contains("bytes on the wire, trace "), "{first}");
}

fn passed(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn simulate(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_simulate")).arg("servers").args(args).output().unwrap()
}
