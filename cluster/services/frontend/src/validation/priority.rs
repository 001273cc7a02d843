//! Priorities.

use proto::temporal::api::common::v1::Priority;
use replicator::routing::check_priority;

use super::{Check, refuse};

/// The priority key and the fairness settings.
pub(crate) fn priority(priority: Option<&Priority>) -> Check {
    check_priority(priority).or_else(refuse)
}

#[cfg(test)]
mod tests {
    use super::{super::text, *};

    #[test]
    fn priorities() {
        let check = |key, fairness: usize, weight, expected: Option<&str>| {
            let given = Priority { priority_key: key, fairness_key: "x".repeat(fairness), fairness_weight: weight };
            assert_eq!(text(priority(Some(&given))).as_deref(), expected);
        };
        assert_eq!(text(priority(None)), None);
        check(0, 0, 0.0, None);
        check(6, 64, 2000.0, None);
        check(-1, 0, 0.0, Some("priority key can't be negative"));
        check(1, 65, 0.0, Some("fairness key length exceeds limit"));
        check(1, 0, -1.0, Some("must be greater than zero"));
    }
}
