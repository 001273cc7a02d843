//! The exemptions of the checkers, and the documented limits that they stand for.

use std::{collections::BTreeSet, fs};

use simulations::exemption::{Exemption, Exemptions, Reason};

#[test]
fn the_exemptions_stand_for_exactly_the_documented_limits_of_failovers() {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/supported.md")).unwrap();
    let (_, section) = page.split_once("\n## Known limits of failovers").unwrap();
    let items = section.split("\n## ").next().unwrap().split("\n- ").skip(1);
    let documented: BTreeSet<_> = items.map(|item| item.split(".**").next().unwrap().trim_matches('*')).collect();
    let limits = Exemption::ALL.iter().map(|it| it.reason()).filter(|it| matches!(it, Reason::KnownLimit(_)));
    assert_eq!(limits.map(Reason::text).collect::<BTreeSet<_>>(), documented);
}

#[test]
fn names_are_unique_and_in_kebab_case() {
    let names: BTreeSet<&str> = Exemption::ALL.iter().map(|exemption| exemption.name()).collect();
    assert_eq!(names.len(), Exemption::ALL.len());
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    for name in names {
        assert!(name.split('-').all(is_word), "{name}");
    }
}

#[test]
fn only_an_excused_failure_counts() {
    let (mut exemptions, exemption) = (Exemptions::default(), Exemption::OnlyCopyLost);
    assert_eq!(exemptions.excuse(Ok::<(), &str>(()), true, exemption), Ok(()));
    assert_eq!(exemptions.excuse(Err("wrong"), false, exemption), Err("wrong"));
    assert_eq!(exemptions.used().count(), 0);
    assert_eq!(exemptions.excuse(Err("wrong"), true, exemption), Ok(()));
    assert_eq!(exemptions.of(exemption), 1);
}
