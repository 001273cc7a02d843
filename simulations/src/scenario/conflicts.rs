//! What a forced failover must not do to chains, settings, children and workers.

use super::{A, B, Scenario, Script};
use crate::plan::{ClientCall, FailoverKind};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "middle-run",
        title: "the losing side continues as new twice (2 clusters, cut off from each other)",
        about: "The runs that descend from the losing branch lose with it, and the winner gets all their signals.",
        script: middle_run,
    },
    Scenario {
        name: "signal-on-both-sides",
        title: "a signal is sent to both sides, and the winner continues as new (2 clusters)",
        about: "The chain has the signal once, although a later run is current when the conflict is resolved.",
        script: signal_on_both_sides,
    },
    Scenario {
        name: "stale-worker",
        title: "one worker handles the losing branch and then the winner (2 clusters)",
        about: "Its first completion is refused, so that it drops the losing branch from its cache.",
        script: stale_worker,
    },
    Scenario {
        name: "older-option",
        title: "both sides change a run's priority (2 clusters)",
        about: "The change under the higher version stays, and the other is reported as overridden.",
        script: older_option,
    },
    Scenario {
        name: "orphan",
        title: "only the losing branch starts a child (2 clusters)",
        about: "The child is closed by its parent close policy.",
        script: orphan,
    },
    Scenario {
        name: "replaced-run",
        title: "the losing side terminates a run and starts another (2 clusters)",
        about: "The new run loses, so the termination is not applied to the winner.",
        script: replaced_run,
    },
];

/// Workflow 1 starts in `a`. From 2 s to 8 s the clusters are cut off from each other, and from 5 s on `b` is active.
fn partitioned(program: &str) -> Script {
    let mut t = Script::of(2, FailoverKind::Forced);
    t.workers_respond_directly();
    t.at(1.0).starts(A, 1, program);
    t.at(2.0).cut(A, B, 6.0);
    t.at(5.0).fails_over(B);
    t.at(12.0);
    t
}

fn middle_run() -> Script {
    let mut t = partitioned("signals:4 again signals:1 again signals:9");
    for time in [2.1, 2.2, 2.3, 2.4, 4.0] {
        t.at(time).signals(A, 1);
    }
    t.at(5.5).signals(B, 1);
    t.branches(1, 2).other_run_ends(1, "terminated").exercises("path: input reapplied");
    t
}

fn signal_on_both_sides() -> Script {
    let mut t = partitioned("signals:2 again signals:1");
    t.at(3.0).calls(A, 1, ClientCall::SignalAs(0));
    t.at(5.5).calls(B, 1, ClientCall::SignalAs(0)).signals(B, 1);
    t.at(10.0).calls(B, 1, ClientCall::SignalAs(0));
    t.branches(1, 2).ends(1, "completed").holds(1, "workflow_execution_signaled", 1);
    t
}

fn stale_worker() -> Script {
    let mut t = partitioned("signals:3");
    t.one_worker_caches_all();
    t.at(3.0).signals(A, 1);
    t.at(6.0).signals(B, 1);
    t.exercises("path: worker has another branch in its cache").ends(1, "completed").holds(
        1,
        "workflow_task_failed",
        1,
    );
    t
}

fn older_option() -> Script {
    let mut t = partitioned("signals:1");
    t.at(3.0).calls(A, 1, ClientCall::Prioritize);
    t.at(6.0).calls(B, 1, ClientCall::Prioritize);
    t.branches(1, 2).ends(1, "completed").holds(1, "workflow_execution_options_updated", 1);
    t
}

fn orphan() -> Script {
    let mut t = partitioned("signals:1 keep:0 signals:2");
    t.at(3.0).signals(A, 1);
    t.at(6.0).calls(B, 1, ClientCall::Terminate);
    t.branches(1, 2).ends(1, "terminated").quiesces_within(30.0);
    t
}

fn replaced_run() -> Script {
    let mut t = partitioned("reuse:1 signals:2");
    t.at(3.0).calls(A, 1, ClientCall::Terminate);
    t.at(3.5).starts(A, 1, "reuse:1 signals:2");
    t.at(6.0).signals(B, 1);
    t.ends(1, "completed").other_run_ends(1, "terminated");
    t
}
