//! The gRPC methods that change a deployment. The worlds of CI must call each, so that no later feature adds a procedure
//! that is never followed by a fault.

use std::collections::BTreeSet;

use prost::Message;
use prost_types::FileDescriptorSet;

/// The mutating methods that are not among the `called` paths, and that are no exception. Also the exceptions that are no
/// longer needed.
#[must_use]
pub fn uncovered(called: &BTreeSet<String>) -> Vec<String> {
    let (paths, mut problems) = (mutating(), Vec::new());
    let is_named = |path: &str, name: &str| path.contains(&format!(".{name}"));
    for path in paths.iter().filter(|path| !called.contains(*path)) {
        if EXCEPTIONS.iter().all(|(name, _)| !is_named(path, name)) {
            problems.push(format!("no world calls {path}"));
        }
    }
    for (name, _) in EXCEPTIONS {
        if paths.iter().filter(|path| is_named(path, name)).all(|path| called.contains(path)) {
            problems.push(format!("{name} needs no exception"));
        }
    }
    problems
}

/// The paths of all methods of Meridian's own services and of Temporal's operator service that do more than read, and
/// of the calls of operators in Temporal's workflow service. A method with an unknown verb counts as mutating.
fn mutating() -> Vec<String> {
    let descriptors = FileDescriptorSet::decode(proto::FILE_DESCRIPTOR_SET).expect("the build has written them");
    let mut paths = Vec::new();
    for (file, service) in descriptors.file.iter().flat_map(|file| file.service.iter().map(move |it| (file, it))) {
        let is_for_operators = file.package().starts_with("meridian.") || service.name() == "OperatorService";
        for method in service.method.iter().map(|it| it.name()) {
            let only_reads = READING_VERBS.iter().any(|verb| method.starts_with(verb));
            if is_for_operators && !only_reads || service.name() == "WorkflowService" && OF_OPERATORS.contains(&method)
            {
                paths.push(format!("/{}.{}/{method}", file.package(), service.name()));
            }
        }
    }
    paths
}

const READING_VERBS: [&str; 11] =
    ["Check", "Describe", "Diagnose", "Get", "List", "LookUp", "Plan", "Read", "Sum", "Verify", "Watch"];

const OF_OPERATORS: [&str; 6] = [
    "RegisterNamespace",
    "UpdateNamespace",
    "DeleteWorkflowExecution",
    "ResetWorkflowExecution",
    "TerminateWorkflowExecution",
    "StartBatchOperation",
];

/// The services and methods that no world calls, each with the reason.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("MigrationService/", "a migration needs a Temporal server; tests/migration has real ones"),
    ("VisibilityService/RebuildVisibility", "simulated clusters have no separate visibility store"),
    ("DrillService/AbortDrill", "it needs the ID of a drill, which no scenario can know"),
    ("QuarantineService/", NO_DAMAGE),
    ("ShardService/RetryKept", NO_DAMAGE),
    ("ShardService/SkipKept", NO_DAMAGE),
    ("VerificationService/CopyBranch", NO_DAMAGE),
    (
        "MemberHostService/ReportRemoval",
        "it follows the restore of a cluster of several processes that is no voter any more",
    ),
    ("HostService/Deliver", OF_APPLICATIONS),
    ("HostService/Query", OF_APPLICATIONS),
    ("NexusService/DispatchNexusTask", OF_APPLICATIONS),
    ("NexusService/CompleteNexusOperation", OF_APPLICATIONS),
    ("RoutingService/TellRoutings", "it replicates worker deployments, which these worlds' workers do not have"),
];

const NO_DAMAGE: &str = "it makes up for a lost task, and the scenarios of the corpus lose none";
const OF_APPLICATIONS: &str = "it carries an application's call between servers, and changes no deployment";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_that_no_world_calls_is_named_and_so_is_a_needless_exception() {
        let coalesce = "/meridian.shares.v1.ShareService/Coalesce";
        let is_excepted = |path: &String| EXCEPTIONS.iter().any(|(name, _)| path.contains(name));
        let mut called = BTreeSet::from_iter(mutating().into_iter().filter(|path| !is_excepted(path)));
        assert_eq!(uncovered(&called), [""; 0]);
        called.remove(coalesce);
        called.extend(mutating().into_iter().filter(|path| path.ends_with("RetryKept")));
        assert_eq!(
            uncovered(&called),
            [&format!("no world calls {coalesce}"), "ShardService/RetryKept needs no exception"]
        );
    }
}
