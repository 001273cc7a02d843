"""Turns the final state of the clusters into evidence, and notes the violations that need no comparison with inputs."""

import json
import re
from collections.abc import Iterator, Sequence
from datetime import datetime

from temporalio.api.enums.v1 import WorkflowTaskFailedCause
from temporalio.api.history.v1 import HistoryEvent

from . import histories
from .application import SCHEDULES
from .deployment import CLUSTERS, Deployment
from .evidence import InputEvent, Ledger, RunKey, TaskFailure, Violation
from .histories import Report, position, type_of


class Collector:
    def __init__(self, deployment: Deployment, active: str, report: Report) -> None:
        self.deployment, self.active, self.report = deployment, active, report
        self.histories: dict[RunKey, list[HistoryEvent]] = {}
        self.losing_branches: dict[RunKey, list[list[HistoryEvent]]] = {}
        # The runs of the ledgers' surviving chains.
        self.surviving: list[RunKey] = []
        self.violations: list[Violation] = []

    async def read(self) -> None:
        """Reads every run from both clusters."""
        a, b = [await histories.runs(self.deployment, cluster) for cluster in CLUSTERS]
        for run in sorted(a | b):
            if a.get(run) != b.get(run):
                self.add("the clusters list different runs", run, f"a: {a.get(run)}, b: {b.get(run)}")
                continue
            both = {name: await histories.current_branch(self.deployment, name, run) for name in CLUSTERS}
            if a[run] != "RUNNING" and both["a"] != both["b"]:
                self.add("the clusters have different histories", run)
            self.histories[run] = both[self.active]
            if run in self.report.runs:
                self.losing_branches[run] = await histories.losing_branches(self.deployment, self.active, run)

    def add(self, kind: str, run: RunKey, details: str = "") -> None:
        self.violations.append(Violation(kind, " ".join(run), details))

    def task_failures(self) -> Iterator[TaskFailure]:
        for run, events in self.histories.items():
            for index, event in enumerate(events):
                if type_of(event) == "WORKFLOW_TASK_FAILED":
                    failed = event.workflow_task_failed_event_attributes
                    yield TaskFailure(
                        run,
                        cause=WorkflowTaskFailedCause.Name(failed.cause).removeprefix("WORKFLOW_TASK_FAILED_CAUSE_"),
                        message=failed.failure.message,
                        worker=failed.identity,
                        first_version=events[0].version,
                        version=event.version,
                        has_recovered=any(type_of(later) == "WORKFLOW_TASK_COMPLETED" for later in events[index:]),
                    )

    def check_logs(self) -> None:
        for server in (config.stem for config in sorted(self.deployment.folder.glob("*.yaml"))):
            for line in (self.deployment.folder / f"{server}.log").read_text(errors="replace").splitlines():
                if re.search("panicked|fault of ours", line):
                    self.violations.append(Violation("a server logged an internal error", server, line))

    async def ledger(self, name: str, first_run_id: str) -> Ledger | None:
        """A ledger that has completed."""
        chain = self.chain((name, first_run_id))
        self.surviving += chain
        current = await histories.current_branch(self.deployment, self.active, (name, ""))
        if not chain or current[0] != self.histories[chain[-1]][0]:
            self.add("the current run does not descend from the first", (name, first_run_id))
            return None
        if type_of(current[-1]) != "WORKFLOW_EXECUTION_COMPLETED":
            self.add("a ledger did not complete", chain[-1], type_of(current[-1]))
            return None
        result = json.loads(current[-1].workflow_execution_completed_event_attributes.result.payloads[0].data)
        surviving = [one for run in chain for one, is_received in self.inputs(run, self.histories[run]) if is_received]
        others = {
            (one.run_id, one.event): one
            for run in self.histories
            if run[0] == name
            for branch in [self.histories[run], *self.losing_branches.get(run, [])]
            for one, _ in self.inputs(run, branch)
        }
        for one in surviving:
            del others[one.run_id, one.event]
        return Ledger(result["entries"], result["failed_audits"], surviving, list(others.values()))

    def chain(self, run: RunKey) -> list[RunKey]:
        """A run and its successors, along their current branches."""
        chain = []
        while run in self.histories:
            chain.append(run)
            continued = self.histories[run][-1].workflow_execution_continued_as_new_event_attributes
            run = (run[0], continued.new_execution_run_id)
        return chain

    def inputs(self, run: RunKey, branch: Sequence[HistoryEvent]) -> Iterator[tuple[InputEvent, bool]]:
        """The events with inputs, and whether each means that the workflow received its input."""
        admitted: dict[str, float | None] = {}
        for event in branch:
            # A reapplied event links to its original.
            reapplied = event.event_time.ToNanoseconds() / 1e9 if event.links else None
            signal = event.workflow_execution_signaled_event_attributes
            if is_signal := signal.signal_name == "post":
                name, is_received = json.loads(signal.input.payloads[0].data), True
            elif name := event.workflow_execution_update_admitted_event_attributes.request.meta.update_id:
                admitted[name], is_received = reapplied, False
            elif name := event.workflow_execution_update_accepted_event_attributes.protocol_instance_id:
                reapplied, is_received = admitted.get(name), True
            else:
                continue
            outcome = self.report.outcomes.get((run[1], position(event)))
            yield InputEvent(name, is_signal, run[1], position(event), reapplied, outcome), is_received

    def schedules(self) -> dict[str, dict[int, list[RunKey]]]:
        found: dict[str, dict[int, list[RunKey]]] = {schedule: {} for schedule in SCHEDULES}
        for schedule, times in found.items():
            for run in (run for run in self.histories if run[0].startswith(schedule)):
                nominal = datetime.fromisoformat(run[0].removeprefix(f"{schedule}-"))
                times.setdefault(int(nominal.timestamp()), []).append(run)
        return found

    def write(self) -> None:
        """Writes all branches of all runs next to the logs, one line for each event."""
        with (self.deployment.folder / "histories.txt").open("w") as file:
            for run, current in self.histories.items():
                for index, branch in enumerate([current, *self.losing_branches.get(run, [])]):
                    print(f"\n{' '.join(run)}: {'a losing' if index else 'the current'} branch", file=file)
                    for event in branch:
                        print(position(event), " ".join(str(event).split()), file=file)
