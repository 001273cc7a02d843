//! The per-namespace policy for inputs of losing branches when the workflow is closed.

use alloc::{collections::BTreeMap, format, string::String};

use super::refusal::{Refusal, invalid};

/// What happens to inputs of losing branches when the workflow is closed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ClosedRuns {
    /// The workflow stays closed. The inputs are reported as applied to no run.
    #[default]
    Stay,
    /// If there are inputs to apply, the run is reset to its last completed workflow task, and the new run gets them.
    Reset,
}

impl ClosedRuns {
    /// The key of the policy in a namespace's data, which every tool can set and every cluster receives.
    pub const KEY: &str = "meridian.closed-runs";

    /// Reads the policy from a namespace's data. An unknown value, from a later release, counts as the default.
    #[must_use]
    pub fn from_data(data: &BTreeMap<String, String>) -> Self {
        data.get(Self::KEY).and_then(|text| Self::parse(text)).unwrap_or_default()
    }

    /// Rejects data with an unknown policy.
    pub(super) fn check(data: &BTreeMap<String, String>) -> Result<(), Refusal> {
        match data.get(Self::KEY) {
            Some(text) if Self::parse(text).is_none() => {
                invalid(format!("data[{:?}] must be \"reset\" or \"stay\", not {text:?}", Self::KEY))
            }
            _ => Ok(()),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        match text {
            "stay" => Some(Self::Stay),
            "reset" => Some(Self::Reset),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    #[test]
    fn only_known_values_are_accepted() {
        check(None, ClosedRuns::Stay, true);
        check(Some("stay"), ClosedRuns::Stay, true);
        check(Some("reset"), ClosedRuns::Reset, true);
        check(Some("Reset"), ClosedRuns::Stay, false);
        check(Some(""), ClosedRuns::Stay, false);
    }

    #[track_caller]
    fn check(value: Option<&str>, meaning: ClosedRuns, is_accepted: bool) {
        let data = value.map(|value| (ClosedRuns::KEY.to_string(), value.to_string())).into_iter().collect();
        assert_eq!(
            (ClosedRuns::from_data(&data), ClosedRuns::check(&data).is_ok()),
            (meaning, is_accepted),
            "{value:?}"
        );
    }
}
