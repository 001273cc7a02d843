//! The per-namespace policy for inputs of losing branches when the workflow is closed.

use alloc::{collections::BTreeMap, format, string::String};

use proto::temporal::api::enums::v1::WorkflowExecutionStatus;

use super::refusal::{Refusal, invalid};
use crate::version::Topology;

/// What happens to inputs of losing branches when the workflow is closed. A reset takes the current run back to its last
/// completed workflow task, and the new run gets the inputs. Without one, the inputs are reported as applied to no run.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ClosedRuns {
    /// A run that has completed or failed is reset. In one cluster, the inputs would have prevented that close too. A run that was
    /// terminated, cancelled or has timed out stays closed.
    #[default]
    ResetUnlessStopped,
    /// The workflow stays closed.
    Stay,
    /// The run is reset, however it has closed.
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

    /// Whether a run that has closed with this status is reset. Release 0.5 resets none by default, and all processes of a cluster
    /// must decide alike, so the default waits until the upgrade is finalized.
    #[must_use]
    pub fn resets(self, status: WorkflowExecutionStatus, topology: &Topology) -> bool {
        let has_ended_by_itself =
            matches!(status, WorkflowExecutionStatus::Completed | WorkflowExecutionStatus::Failed);
        match self {
            Self::ResetUnlessStopped => has_ended_by_itself && topology.is_finalized(),
            Self::Stay => false,
            Self::Reset => true,
        }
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
        check(None, ClosedRuns::ResetUnlessStopped, true);
        check(Some("stay"), ClosedRuns::Stay, true);
        check(Some("reset"), ClosedRuns::Reset, true);
        check(Some("Reset"), ClosedRuns::ResetUnlessStopped, false);
        check(Some(""), ClosedRuns::ResetUnlessStopped, false);
    }

    #[test]
    fn by_default_only_a_run_that_has_ended_by_itself_is_reset_once_the_upgrade_is_finalized() {
        use WorkflowExecutionStatus::{Canceled, Completed, Failed, Terminated, TimedOut};
        let mut topology = Topology::new(10, "a".into(), crate::ids::ClusterId(1)).unwrap();
        let resets = |policy: ClosedRuns, topology: &Topology| {
            [Completed, Failed, Canceled, Terminated, TimedOut].map(|status| policy.resets(status, topology))
        };
        assert_eq!(resets(ClosedRuns::default(), &topology), [true, true, false, false, false]);
        assert_eq!(resets(ClosedRuns::Stay, &topology), [false; 5]);
        topology.set_finalized_format(crate::version::format::OLDEST);
        assert_eq!(resets(ClosedRuns::default(), &topology), [false; 5]);
        assert_eq!(resets(ClosedRuns::Reset, &topology), [true; 5]);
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
