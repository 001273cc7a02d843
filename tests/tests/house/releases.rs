//! Only this release and the one before it meet, so only stored data gives a reason to speak of an earlier one.

use super::{files, none, order::is_test, root, text};

/// The oldest release that this one runs beside, as its second number.
const PREVIOUS: u32 = 5;

/// The files that may name an earlier release, by the beginnings of their paths.
const MAY_NAME_EARLIER_RELEASES: &[&str] = &[
    "CHANGELOG.md",
    // The readers of stored data.
    "cluster/storage/store/src/",
    "replicator/src/workflow/kinds/schedules/",
    "replicator/types/src/task/kind.rs",
];

#[test]
fn only_readers_of_stored_data_name_earlier_releases() {
    let is_exempt = |file: &str| MAY_NAME_EARLIER_RELEASES.iter().any(|allowed| file.starts_with(allowed));
    let mut findings = Vec::new();
    for file in files().into_iter().filter(|file| !is_test(file) && !is_exempt(&file.to_string_lossy())) {
        for (number, line) in text(&root().join(&file)).lines().enumerate() {
            if names_earlier_release(line) {
                findings.push(format!("{}:{}: only the changelog tells of that release", file.display(), number + 1));
            }
        }
    }
    none(&findings);
}

#[test]
fn a_release_is_told_from_other_numbers() {
    let lines =
        ["Release 0.2 wrote this.", "as in releases 0.4 and 0.5", "Meridian 0.3.0", "release 0.5", "takes 0.2 s"];
    assert_eq!(lines.map(names_earlier_release), [true, true, true, false, false]);
}

fn names_earlier_release(line: &str) -> bool {
    let line = line.to_lowercase();
    let names =
        |minor| ["release", "releases", "meridian"].iter().any(|word| line.contains(&format!("{word} 0.{minor}")));
    (1..PREVIOUS).any(names)
}
