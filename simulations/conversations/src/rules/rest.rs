//! A quiescent shard holds nothing that a restart would lose or repeat, and nothing that it no longer needs.
//!
//! The step `rest` checks this: it compares the shard with the one that a restart loads from the store.

use std::collections::BTreeMap;

use replicator::io::{Frame, Load, Output};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble, peers::is_level};

#[derive(Default)]
pub(super) struct Rest {
    /// The empty fields of the shard that is about to be restarted. `None` if work is still in progress.
    before: Option<BTreeMap<String, usize>>,
    /// Whether a handler was blocked for a time. Its queue may outlast the quiescent period.
    is_blocked: bool,
}

impl Rule for Rest {
    fn promise(&self) -> &'static str {
        "a quiescent shard is like a restarted one"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Step("handler", rest) => self.is_blocked |= rest.starts_with("is-blocked"),
            Moment::Step("rest", "begins") => {
                let is_idle = scene.stage.callers.is_empty() && scene.here().outbound.is_empty();
                self.before =
                    (is_idle && is_level(scene, 4_500) && !scene.past.had(&[Trouble::Hearsay]) && !self.is_blocked)
                        .then(|| empty_parts(scene));
            }
            Moment::Step("rest", "ends") => {
                let Some(before) = self.before.take().filter(|_| scene.is_calm(&[Trouble::Write], 7_000)) else {
                    return Ok(());
                };
                let now = empty_parts(scene).into_iter().filter(|(name, _)| !may_keep(scene, name));
                return same(
                    "the fields that it retains",
                    Vec::from_iter(
                        now.filter(|(name, count)| before.get(name).unwrap_or(&0) < count).map(|(name, _)| name),
                    )
                    .join(" "),
                    String::new(),
                );
            }
            Moment::Committed(transaction, _) if !transaction.runs.is_empty() => self.before = None,
            Moment::Said(output) if self.before.is_some() => {
                let repeats = matches!(output, Output::Frame(_, frame)
                    if matches!(&**frame, Frame::Tasks(it) if !it.replication_tasks.is_empty()));
                return require(
                    !repeats && !matches!(output, Output::Load(_, Load::Runs { .. })),
                    "it has persisted what its peers have acknowledged",
                );
            }
            _ => {}
        }
        Ok(())
    }
}

fn may_keep(scene: Scene<'_>, name: &str) -> bool {
    KEPT.contains(&name) || KEPT_AFTER_CHANGE.contains(&name) && scene.past.had(&[Trouble::Change])
}

/// For each field name, how many fields of that name are an empty collection or `None`.
fn empty_parts(scene: Scene<'_>) -> BTreeMap<String, usize> {
    let (text, mut counts) = (format!("{:?}", scene.here().shard), BTreeMap::new());
    for empty in ["{}", "[]", "None"] {
        for (at, _) in text.match_indices(empty) {
            let name = text[..at].trim_end_matches([':', ' ', '(']).rsplit([' ', '(']).next().unwrap_or_default();
            *counts.entry(name.to_owned()).or_default() += 1;
        }
    }
    counts
}

/// Timers that a standby has deferred, and tasks that no peer needs any more. They wait until they are due, or for the
/// next write.
const KEPT_AFTER_CHANGE: [&str; 2] = ["rows", "timers"];

/// Fields that are filled only in a shard that has done work. None of them grows with that work.
const KEPT: [&str; 14] = [
    "back", "before", "by_use", "done", "finished", "last", "life", "limit", "looked", "newest", "reminded", "resting",
    "runs", "slots",
];
