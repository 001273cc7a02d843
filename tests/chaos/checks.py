"""Compares what the clients were told with what the clusters hold. Pure functions of the evidence."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise

from .evidence import Evidence, Input, InputEvent, Ledger, RunKey, Violation

LOST = "an acknowledged input is lost"
DOUBLED = "an input was applied twice"

# The causes for which the server fails a workflow task of a correct worker.
SERVER_CAUSES = ("UNHANDLED_COMMAND", "FAILOVER_CLOSE_COMMAND", "FORCE_CLOSE_COMMAND")
# The causes with which an SDK reports that a history does not fit its cache.
WORKER_CAUSES = ("NON_DETERMINISTIC_ERROR", "WORKFLOW_WORKER_UNHANDLED_FAILURE")


def violations(evidence: Evidence, schedule_seconds: int) -> Iterator[Violation]:
    for name, ledger in evidence.ledgers.items():
        yield from check_result(name, ledger)
        yield from check_children(evidence, ledger)
        for one in (one for one in evidence.inputs if one.ledger == name):
            surviving = [event for event in ledger.surviving if event.name == one.name]
            others = [event for event in ledger.others if event.name == one.name]
            if kind := check_input(evidence, one, surviving, others):
                yield Violation(kind, one.name, f"{one}; surviving: {surviving}; elsewhere: {others}")
    yield from check_task_failures(evidence)
    yield from check_schedules(evidence, schedule_seconds)


def check_input(
    evidence: Evidence, one: Input, surviving: Sequence[InputEvent], others: Sequence[InputEvent]
) -> str | None:
    if one.is_refused:
        return "a refused input was applied" if surviving else None
    if len(surviving) > 1:
        return DOUBLED
    if one.acknowledged is None:
        return None
    if not surviving:
        is_reported = any(event.outcome == "discarded" for event in others)
        return None if is_reported and evidence.promise == "reported" else LOST
    # A retry may be acknowledged because an earlier attempt was reapplied.
    if evidence.promise == "replicated" and (surviving[0].reapplied or 0) > one.acknowledged:
        return "an input was acknowledged before the winner had it"
    return None


def check_result(name: str, ledger: Ledger) -> Iterator[Violation]:
    """SDKs differ in how they order the updates and signals of one workflow task, so only signals have an order."""
    result, history = Counter(ledger.entries), Counter(event.name for event in ledger.surviving)
    signals = [event.name for event in ledger.surviving if event.is_signal]
    if result != history:
        details = f"only in the result: {list(result - history)}; only in the history: {list(history - result)}"
        yield Violation("a result differs from its history", name, details)
    elif (returned := [entry for entry in ledger.entries if entry in signals]) != signals:
        yield Violation("a result differs from its history", name, f"order: {returned}; in the history: {signals}")


def check_children(evidence: Evidence, ledger: Ledger) -> Iterator[Violation]:
    for child in set(ledger.failed_children) - {workflow for workflow, _ in evidence.reported}:
        yield Violation("a child failed, and the report does not list it", child)


def check_task_failures(evidence: Evidence) -> Iterator[Violation]:
    """A worker with a losing branch in its cache may fail one task of the winner, and then evicts the run."""
    evicted: set[tuple[RunKey, str, int]] = set()
    for failure in (one for one in evidence.task_failures if one.cause not in SERVER_CAUSES):
        key = (failure.run, failure.worker, failure.version)
        was_forced = any(failure.first_version < version <= failure.version for version in evidence.forced_versions)
        if not (failure.cause in WORKER_CAUSES and was_forced and failure.has_recovered and key not in evicted):
            yield Violation("a workflow task failed", failure.run[0], str(failure))
        evicted.add(key)


def check_schedules(evidence: Evidence, seconds: int) -> Iterator[Violation]:
    for schedule, times in evidence.schedules.items():
        if not times or any(later - earlier != seconds for earlier, later in pairwise(sorted(times))):
            yield Violation("a schedule skipped a time", schedule, str(sorted(times)))
        for runs in times.values():
            if len(set(runs) - evidence.reported) > 1:
                yield Violation("a schedule time ran twice, and the report does not list it", runs[0][0], str(runs))
