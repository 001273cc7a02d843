//! What the plan of a failover shows about the loss of a forced one.

use proto::meridian::failover::v1::FailoverPlan;

/// What the target would lack if it took over without the active cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Loss {
    /// Unknown, because the active cluster does not respond.
    SourceIsSilent,
    /// Unknown, because the target has not confirmed what it has. The plan's count is a lower bound.
    Unconfirmed,
    /// Unknown, because the target lacks something that the count of events does not cover.
    TargetIsNotReady,
    /// The events that the plan counts.
    Counted,
    /// Nothing.
    Nothing,
}

impl Loss {
    /// The verdict on a plan.
    #[must_use]
    pub fn of(plan: &FailoverPlan) -> Self {
        let exposure = plan.exposure.unwrap_or_default();
        let lacks_events = 0 < exposure.events || 0 < exposure.bytes || exposure.at_least;
        if plan.outage.is_some() {
            Self::SourceIsSilent
        } else if exposure.is_unconfirmed {
            Self::Unconfirmed
        } else if lacks_events {
            Self::Counted
        } else if plan.missing.iter().any(|requirement| requirement.blocks_handover) {
            Self::TargetIsNotReady
        } else {
            Self::Nothing
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::meridian::failover::v1::{Exposure, Outage, UnmetRequirement};

    use super::*;

    #[test]
    fn only_a_plan_with_all_evidence_loses_nothing() {
        let exposed = |exposure| FailoverPlan { exposure: Some(exposure), ..FailoverPlan::default() };
        let lacking = |blocks_handover| FailoverPlan {
            missing: vec![UnmetRequirement { blocks_handover, ..UnmetRequirement::default() }],
            ..FailoverPlan::default()
        };
        let none = Exposure::default();
        for (plan, expected) in [
            (exposed(none), Loss::Nothing),
            (lacking(false), Loss::Nothing),
            (lacking(true), Loss::TargetIsNotReady),
            (exposed(Exposure { events: 1, ..none }), Loss::Counted),
            (exposed(Exposure { bytes: 1, ..none }), Loss::Counted),
            (exposed(Exposure { at_least: true, ..none }), Loss::Counted),
            (exposed(Exposure { events: 1, is_unconfirmed: true, ..none }), Loss::Unconfirmed),
            (FailoverPlan { outage: Some(Outage::default()), ..exposed(none) }, Loss::SourceIsSilent),
        ] {
            assert_eq!(Loss::of(&plan), expected, "{plan:?}");
        }
    }
}
