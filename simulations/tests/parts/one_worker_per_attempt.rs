//! The checker that an attempt goes to one worker.

use replicator::{
    ids::{BranchId, EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    version::FailoverVersion,
};
use simulations::{
    checkers::{Attempt, Checker, Observation, OneWorkerPerAttempt},
    exemption::{Exemption, Exemptions},
};

#[test]
fn a_second_worker_is_a_violation_or_uses_an_exemption() {
    let (mut checker, mut exemptions) = (OneWorkerPerAttempt::default(), Exemptions::default());
    let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: "order-1".into() };
    let run = RunKey { workflow, run: RunId::from_bytes([2; 16]) };
    let mut start = |cluster, branch, request_id| {
        let (version, branch) = (FailoverVersion(1), BranchId::from_bytes([branch; 16]));
        let attempt = Attempt { run: run.clone(), scheduled: EventId(5), attempt: 1, version, branch };
        let seen = Observation::AttemptStarted { cluster, attempt: &attempt, request_id };
        (checker.observe(&seen, &mut exemptions).is_ok(), std::mem::take(&mut exemptions).used().next())
    };
    assert_eq!(start(0, 1, "first"), (true, None));
    assert_eq!(start(0, 1, "first"), (true, None));
    assert_eq!(start(0, 1, "second"), (false, None));
    assert_eq!(start(0, 2, "second"), (true, Some(Exemption::AttemptRepeatedOnOtherBranch)));
    assert_eq!(start(1, 1, "third"), (true, Some(Exemption::AttemptRepeatedAfterFailover)));
}
