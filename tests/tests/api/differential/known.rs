//! Known differences, each with its reason. An entry whose difference has disappeared fails its script, which keeps the
//! list accurate.

/// A step of a script that is allowed to differ.
struct Known {
    script: &'static str,
    step: &'static str,
    reason: &'static str,
}

const fn known(script: &'static str, step: &'static str, reason: &'static str) -> Known {
    Known { script, step, reason }
}

const NO_SYSTEM_NAMESPACE: &str = "the other namespace is the real server's own; Meridian has none of that name";
const ANY_IDENTITY: &str =
    "the real server lets identities of any length pass here, and in no other answer of a worker";
const GO_TEXT: &str = "the real server prints a message the way Go does, whose spaces change from build to build";
const ORDERED: &str =
    "the real server orders only with some of its stores; Meridian with all, and has nothing to refuse";

const OWN_WORKER: &str =
    "the real server names its own worker in these events, and Meridian who wanted the job, and why";

const AS_TEXT: &str = "the dev server compares times as texts in two forms, which are never equal";
const ANY_CASE: &str = "the dev server searches lists as texts, in any case; the real server's other databases do not";

const TRANSITIONS: &str =
    "the real server counts what an operator wants of an activity as two changes, and Meridian as one";

const CREATED: &str = "the real server forgets when an endpoint was created once it is changed";

const REPEATED_RESET: &str = "a repetition gets the run that was made; the real server makes another one";

const REPEATED_COMMAND: &str = "it is taken for a repeat whose answer a failover has lost; the real server refuses it without the first request's ID";

const KNOWN: &[Known] = &[
    known(
        "nexus-callbacks",
        "links of the outcome",
        "if the handler's response has named no workflow, the outcome names it, so that a rewind finds its caller",
    ),
    known("every method", "UpdateTaskQueueConfig", "the real server keeps settings for a queue without a name"),
    known("every method", "PollWorkflowExecutionTimeSkipping", "time skipping is not built"),
    known("every method", "AddOrUpdateRemoteCluster", "no address is a mistake, not a peer that may come back"),
    known("rules", "misspelt", "a rule that cannot be read is refused; the real server keeps it, and it never holds"),
    known("workers", "unknown name", "a misspelt name is refused; the real server finds nobody"),
    known("rolled out", "task of 2 for PINNED", "the real server does not say here from which version the run comes"),
    known("endpoints", "change version 1", CREATED),
    known("endpoints", r#"list {"name":"renamed"}"#, CREATED),
    known("endpoints", "get after deleting 0", CREATED),
    known("standalone activities that are stopped", "describe asked", TRANSITIONS),
    known("standalone activities that are stopped", "describe ended", TRANSITIONS),
    known(
        "standalone activities by id",
        "RespondActivityTaskCompletedById",
        "an activity that is over is not found, as everywhere else",
    ),
    known("lists of standalone activities", "groups", "the order of groups says nothing"),
    known(
        "operations after a reset",
        "signal",
        "the API has this operation; the real server knows only the other one, and Meridian both",
    ),
    known("batch jobs", "history of a", OWN_WORKER),
    known("batch jobs", "history of b", OWN_WORKER),
    known(
        "what a schedule does",
        "CreateSchedule: another",
        "the real server does not say which run the schedule in the way has",
    ),
    known(
        "activity options",
        "UpdateActivityOptions: restored",
        "the real server leaves out the kind of the queue here, and in no other answer",
    ),
    known(
        "mistakes over http",
        "GET /api/v1/namespaces/default/workflows/no%2Fbody",
        "a workflow id may have a slash; the real server has no path for it, and only its Web UI has",
    ),
    known(
        "bad answers to activity tasks",
        "RespondActivityTaskCompleted: other namespace than the token's",
        NO_SYSTEM_NAMESPACE,
    ),
    known(
        "bad answers to activity tasks",
        "RespondActivityTaskFailed: other namespace than the token's",
        NO_SYSTEM_NAMESPACE,
    ),
    known(
        "bad answers to activity tasks",
        "RespondActivityTaskCanceled: other namespace than the token's",
        NO_SYSTEM_NAMESPACE,
    ),
    known(
        "bad answers to activity tasks",
        "RecordActivityTaskHeartbeat: other namespace than the token's",
        NO_SYSTEM_NAMESPACE,
    ),
    known(
        "bad answers to workflow tasks",
        "RespondWorkflowTaskFailed: other namespace than the token's",
        NO_SYSTEM_NAMESPACE,
    ),
    known(
        "bad answers to workflow tasks",
        "RespondWorkflowTaskCompleted: other namespace than the token's",
        NO_SYSTEM_NAMESPACE,
    ),
    known("bad answers to activity tasks", "RecordActivityTaskHeartbeat: long identity", ANY_IDENTITY),
    known("bad answers by id", "RecordActivityTaskHeartbeatById: long identity", ANY_IDENTITY),
    known(
        "bad signals with start",
        "describe refused",
        "the real server points at the signal, event 2, where it means the start",
    ),
    known("large commands", "history of large result", "the real server gives the cause that fits another command"),
    known("bad closing commands", "history of continue with a negative timeout", GO_TEXT),
    known("bad closing commands", "history of continue with a long queue", GO_TEXT),
    known(
        "timeout retried",
        "describe slow",
        "Meridian also says when an attempt was over that timed out; the real server only if its worker ended it",
    ),
    known(
        "run timeout",
        "describe short",
        "the real server describes a closed run with a workflow task that nobody will ever get",
    ),
    known(
        "bad remote clusters",
        "no address",
        "no address is a mistake, not a peer that may come back, so nobody is asked to try again",
    ),
    known(
        "bad filters",
        "bad token",
        "the real server hides its own failure to read the token; Meridian says what is wrong",
    ),
    known(
        "reset to the first task",
        "describe the base",
        "the real server describes a run that a reset ended with what was pending then",
    ),
    known(
        "reset behind a failure",
        "history of failing",
        "the real server forgets, when it makes the run anew, that the task to be repeated was a second attempt",
    ),
    known("same reset twice", "again", REPEATED_RESET),
    known(
        "generated batch jobs",
        "a job with an invalid filter",
        "it is refused; the real server starts a job that fails",
    ),
    known(
        "generated activities",
        "an attempt with a changed timeout",
        "the real server applies the new timeout, and tells the worker the old one",
    ),
    known("generated standalone activities", "an unpause without a pause", REPEATED_COMMAND),
    known("generated standalone activities", "a second reset of an attempt", REPEATED_COMMAND),
    known(
        "generated resets",
        "a reset after a child has closed",
        "the new run asks its child; in the real server it waits for ever for a child that a close policy has ended",
    ),
    known(
        "generated activities",
        "a change during a backoff that grows",
        "the real server then applies the coefficient once too often",
    ),
    known(
        "generated activities",
        "a change after an unpause",
        "the real server brings back the backoff that the unpause has ended",
    ),
    known(
        "generated resets",
        "a close with an inherited child",
        "the real server does not apply the parent close policy to a child that the base run has started",
    ),
    known(
        "generated standalone activities",
        "a change of the pause while a reset waits",
        "an operator can always pause and unpause; the real server has no state for both commands",
    ),
    known("generated resets", "a repeated reset", REPEATED_RESET),
    known(
        "generated batch jobs",
        "a job with an empty prefix",
        "a script's empty variable is refused; the real server takes it for all workflows",
    ),
    known("order by", "StartTime", ORDERED),
    known("order by", "StartTime DESC", ORDERED),
    known("order by", "CloseTime ASC", ORDERED),
    known("order by", "WorkflowId", ORDERED),
    known(
        "search attributes",
        "GetSearchAttributes",
        "Meridian has fields for as many search attributes as Temporal Cloud, the dev server for fewer",
    ),
    known("search attributes in filters", "list Due = '2026-01-01T00:00:00Z'", AS_TEXT),
    known("search attributes in filters", "count Due = '2026-01-01T00:00:00Z'", AS_TEXT),
    known("search attributes in filters", "list Tags = 'X'", ANY_CASE),
    known("search attributes in filters", "count Tags = 'X'", ANY_CASE),
    known("bad namespaces", "bad state", "capabilities and limits are those of each server, announced truthfully"),
];

/// The reason why a step may differ, if it is a known difference.
pub(crate) fn reason(script: &str, step: &str) -> Option<&'static str> {
    KNOWN.iter().find(|known| known.script == script && known.step == step).map(|known| known.reason)
}
