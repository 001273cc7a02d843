//! `simulate servers`, as people run it.

use std::process::{Command, Output};

#[test]
fn a_few_seeds_violate_no_invariant() {
    let text = passed(&simulate(&["--from=1", "--seeds=3", "--forks=1"]));
    assert!(text.starts_with("whole servers, seeds 1 to 3"), "{text}");
    assert!(text.contains("3 worlds in ") && text.contains(" region losses, "), "{text}");
    for what in ["write: under zero RPO", "takeover: as promised", "claim: served", "claim: a synchronous replica"] {
        assert!(text.contains(what), "{what}: {text}");
    }
}

#[test]
fn a_few_worlds_with_soft_deletions_and_holds_violate_no_invariant() {
    let text = passed(&simulate(&["--from=21", "--seeds=1", "--forks=0", "--with=SoftDeletion,Hold"]));
    assert!(text.contains("stop: a write was checked"), "{text}");
}

#[test]
fn a_few_worlds_with_a_split_namespace_violate_no_invariant() {
    let text = passed(&simulate(&["--from=21", "--seeds=1", "--forks=1", "--with=Split,Restore"]));
    assert!(text.contains("write: under zero RPO"), "{text}");
}

#[test]
fn a_kept_scenario_gives_the_same_bytes_on_the_wire_as_its_seed() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("world.yaml").display().to_string();
    let drawn = passed(&simulate(&["--seed=4", "--forks=1", "--keep", &file]));
    let kept = passed(&simulate(&["--scenario", &file]));
    assert!(drawn.contains("bytes on the wire, trace "), "{drawn}");
    assert_eq!(drawn.strip_prefix('4'), kept.strip_prefix(&file));
}

#[test]
fn an_unknown_coin_is_refused_with_the_known_ones() {
    let output = simulate(&["--with=Earthquake"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("the coins are ThreeClusters, "));
}

fn passed(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn simulate(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_simulate")).arg("servers").args(args).output().unwrap()
}
