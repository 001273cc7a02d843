//! Holds: no task of a namespace, or of one of its task queues, is dispatched to a worker. Everything else goes on, timeouts included.
//!
//! Each hold is an entry of the namespace's data, so it is replicated, and holds of different task queues do not override each other.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
};
use core::ops::Bound::{Included, Unbounded};

use super::refusal::{Refusal, invalid};
use crate::{search::datetime, time::Timestamp};

/// The holds in a namespace's data.
#[derive(Clone, Copy, Debug)]
pub struct Holds<'a>(pub &'a BTreeMap<String, String>);

/// One hold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Hold<'a> {
    /// The task queue; `None` for the whole namespace.
    pub task_queue: Option<&'a str>,
    /// When it ends by itself. Each cluster goes by its own clock.
    pub until: Option<Timestamp>,
    /// Why the operator has set it.
    pub reason: &'a str,
}

impl<'a> Holds<'a> {
    /// The holds that are in force.
    pub fn in_force(self, now: Timestamp) -> impl Iterator<Item = Hold<'a>> {
        let holds = self.entries().filter_map(|(task_queue, value)| Hold::parse(task_queue, value));
        holds.filter(move |hold| hold.until.is_none_or(|until| now < until))
    }

    /// Until when a task queue is held; `None` if it is not, and [`Timestamp::MAX`] without an end. If the task queue is unknown,
    /// every hold applies.
    #[must_use]
    pub fn end_for(self, task_queue: Option<&str>, now: Timestamp) -> Option<Timestamp> {
        let holds =
            self.in_force(now).filter(|hold| hold.task_queue.zip(task_queue).is_none_or(|(held, asked)| held == asked));
        holds.map(|hold| hold.until.unwrap_or(Timestamp::MAX)).max()
    }

    /// The task queue and the value of each entry.
    fn entries(self) -> impl Iterator<Item = (Option<&'a str>, &'a str)> {
        let entries = self.0.range::<str, _>((Included(KEY), Unbounded));
        let entries = entries.take_while(|(key, _)| key.starts_with(KEY));
        entries.filter_map(|(key, value)| Some((task_queue_of(key)?, value.as_str())))
    }

    /// Refuses requested entries that would hold nothing, although their author has meant them to.
    pub(super) fn check(self) -> Result<(), Refusal> {
        for (task_queue, value) in self.entries().filter(|(_, value)| !value.is_empty()) {
            let key = Hold::key(task_queue);
            match Hold::parse(task_queue, value) {
                None => {
                    return invalid(format!(
                        "data.{key}: `until TIME: REASON` or `until released: REASON` is required"
                    ));
                }
                Some(hold) if MAX_REASON_BYTES < hold.reason.len() => {
                    return invalid(format!("data.{key}: a reason has at most {MAX_REASON_BYTES} bytes"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

impl<'a> Hold<'a> {
    /// The key of the entry for a task queue, or for the whole namespace. An empty value releases the hold.
    #[must_use]
    pub fn key(task_queue: Option<&str>) -> String {
        task_queue.map_or_else(|| KEY.to_string(), |name| format!("{KEY}.{name}"))
    }

    /// The value of its entry, such as `until 2027-01-05T15:00:00Z: a bad deployment`.
    #[must_use]
    pub fn to_value(&self) -> String {
        format!("until {}: {}", self.until.map_or_else(|| NO_END.into(), Timestamp::to_rfc3339), self.reason)
    }

    fn parse(task_queue: Option<&'a str>, value: &'a str) -> Option<Self> {
        let (end, reason) = value.strip_prefix("until ")?.split_once(": ")?;
        let until = if end == NO_END { None } else { Some(Timestamp(datetime::parse(end)?)) };
        Some(Self { task_queue, until, reason })
    }
}

/// Removes the entries of released holds, so that the data does not grow with every task queue that was ever held.
pub(super) fn remove_released(data: &mut BTreeMap<String, String>) {
    data.retain(|key, value| !value.is_empty() || task_queue_of(key).is_none());
}

/// What a key holds, if it is the key of a hold.
fn task_queue_of(key: &str) -> Option<Option<&str>> {
    match key.strip_prefix(KEY)? {
        "" => Some(None),
        rest => rest.strip_prefix('.').map(Some),
    }
}

const KEY: &str = "meridian.hold";
const NO_END: &str = "released";
const MAX_REASON_BYTES: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::tests::at;

    fn data(holds: &[(Option<&str>, Option<i64>)]) -> BTreeMap<String, String> {
        let hold = |&(task_queue, until): &(_, Option<i64>)| Hold { task_queue, until: until.map(at), reason: "a: b" };
        holds.iter().map(hold).map(|hold| (Hold::key(hold.task_queue), hold.to_value())).collect()
    }

    #[test]
    fn a_queue_is_held_until_its_last_hold_ends() {
        let data = data(&[(None, Some(10)), (Some("pay"), Some(20)), (Some("pay.eu"), None)]);
        let ends = |now| ["mail", "pay", "pay.eu"].map(|queue| Holds(&data).end_for(Some(queue), at(now)));
        assert_eq!(ends(5), [Some(at(10)), Some(at(20)), Some(Timestamp::MAX)]);
        assert_eq!(ends(10), [None, Some(at(20)), Some(Timestamp::MAX)]);
        assert_eq!(ends(20), [None, None, Some(Timestamp::MAX)]);
        assert!(Holds(&data).in_force(at(5)).all(|hold| hold.reason == "a: b"));
    }

    #[test]
    fn only_entries_of_holds_are_checked_and_removed() {
        let mut data = data(&[(Some("pay"), None)]);
        data.extend([("meridian.hold", ""), ("meridian.holder", "x"), ("team", "")].map(|(k, v)| (k.into(), v.into())));
        assert_eq!(Holds(&data).check(), Ok(()));
        remove_released(&mut data);
        assert!(data.keys().eq(["meridian.hold.pay", "meridian.holder", "team"]));
        data.insert(KEY.into(), "true".into());
        assert!(Holds(&data).check().is_err());
    }
}
