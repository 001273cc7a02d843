//! A quiescent shard holds nothing that a restart would lose or repeat, and nothing that it no longer needs.
//!
//! The step `rest` checks this: it compares the shard with the one that a restart loads from the store.

use std::collections::BTreeMap;

use replicator::io::{Frame, Load, Output};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::is_caught_up};

#[derive(Default)]
pub(super) struct QuiescentShard {
    /// The empty fields of the shard that is about to be restarted. `None` if work is still in progress.
    before: Option<BTreeMap<String, usize>>,
    /// Whether a handler was blocked for a time. Its queue may outlast the quiescent period.
    is_blocked: bool,
}

impl Rule for QuiescentShard {
    fn invariant(&self) -> &'static str {
        "a quiescent shard is like a restarted one"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Step("handler", rest) => self.is_blocked |= rest.starts_with("is-blocked"),
            ClusterEvent::Step("rest", "begins") => {
                let is_idle = context.testbed.callers.is_empty() && context.here().outbound.is_empty();
                self.before = (is_idle
                    && is_caught_up(context, 4_500)
                    && context.is_free_of(&[Disturbance::Frontier], 2_100)
                    && !context.past.had(&[Disturbance::InjectedRecord])
                    && !self.is_blocked)
                    .then(|| empty_fields(context));
            }
            ClusterEvent::Step("rest", "ends") => {
                let Some(before) = self.before.take().filter(|_| context.is_free_of(&[Disturbance::Write], 7_000))
                else {
                    return Ok(());
                };
                let now = empty_fields(context);
                // An expired tombstone that waited for a peer is checked again within minutes, and at once by a restart.
                let awaits_recheck = before.get("recheck_at") < now.get("recheck_at");
                let is_retained =
                    |name: &str| may_retain(context, name) || awaits_recheck && TOMBSTONE_FIELDS.contains(&name);
                let now = now.into_iter().filter(|(name, _)| !is_retained(name));
                return same(
                    "the fields that it retains",
                    Vec::from_iter(
                        now.filter(|(name, count)| before.get(name).unwrap_or(&0) < count).map(|(name, _)| name),
                    )
                    .join(" "),
                    String::new(),
                );
            }
            ClusterEvent::Committed(transaction, _) if !transaction.runs.is_empty() => self.before = None,
            ClusterEvent::Emitted(output) if self.before.is_some() => {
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

fn may_retain(context: Context<'_>, name: &str) -> bool {
    RETAINED_FIELDS.contains(&name)
        || RETAINED_AFTER_NAMESPACE_CHANGE.contains(&name) && context.past.had(&[Disturbance::NamespaceChange])
}

/// For each field name, how many fields of that name are an empty collection or `None`.
fn empty_fields(context: Context<'_>) -> BTreeMap<String, usize> {
    let (text, mut counts) = (format!("{:?}", context.here().shard), BTreeMap::new());
    let outbound = text.find("outbound: Outbound {").expect("a shard has the field `outbound`");
    for empty in ["{}", "[]", "None"] {
        for (at, _) in text.match_indices(empty) {
            let name = text[..at].trim_end_matches([':', ' ', '(']).rsplit([' ', '(']).next().unwrap_or_default();
            // The workflow cache, which is printed earlier, has a field of the same name that must not be retained.
            let name = if name == "retries" && outbound < at { "outbound.retries" } else { name };
            *counts.entry(name.to_owned()).or_default() += 1;
        }
    }
    counts
}

/// Timers that a standby has deferred, and tasks that no peer needs any more. They wait until they are due, or for the
/// next write. And one mark for each namespace that was taken over, which concerns only replies that a restart would lose.
const RETAINED_AFTER_NAMESPACE_CHANGE: [&str; 3] = ["rows", "taken_over", "timers"];

const TOMBSTONE_FIELDS: [&str; 4] = ["by_expiry", "by_run", "expiring", "recheck_at"];

/// Fields that are filled only in a shard that has done work. None of them grows with that work.
const RETAINED_FIELDS: [&str; 18] = [
    "announced_rejoins",
    "initial_backlog",
    "last_frontier",
    "last_poll_watermarks",
    "last_served",
    "limit",
    "lru",
    "newest",
    "newest_task_time",
    "outbound.retries",
    "peer_progress",
    "quiesced",
    "recently_closed",
    "rejoined",
    "round_trip",
    "runs",
    "slots",
    "store_incarnation",
];
