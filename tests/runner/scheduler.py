"""Provisions and builds what the selected steps need, and runs them."""

from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from . import cargo
from .results import Report
from .selection import Selection
from .steps import ROOT, Step, Target, TestSet

# Most steps wait for servers more than they compute. With more at once, timeouts of the real Temporal server expire.
AT_ONCE = 3


class Scheduler:
    def __init__(self, report: Report, selection: Selection) -> None:
        self.report, self.selection = report, selection
        self.paths: dict[Target, Path] = {}
        self.is_provisioned = False

    def run(self, steps: Iterable[Step]) -> None:
        """Runs those of the steps that are selected. Steps that run alone come last."""
        selected = list(filter(self.selection.has, steps))
        self.prepare(selected)
        parts = [part for step in selected for part in self.selection.parts(step.with_paths(self.paths))]
        self.run_together([part for part in parts if not part.is_alone])
        for part in (part for part in parts if part.is_alone):
            self.report.run(replace(part, variables={**part.variables, "RUST_TEST_THREADS": "1"}))

    def prepare(self, steps: Sequence[Step]) -> None:
        with ThreadPoolExecutor(1) as background:
            # Most of provisioning waits for the network, so it runs while cargo compiles.
            provisioning = background.submit(self.provision, steps)
            targets = {target for step in steps for target in step.targets()}
            self.paths |= cargo.build(self.report, targets - self.paths.keys())
            provisioning.result()

    def provision(self, steps: Sequence[Step]) -> None:
        sets = {test_set for step in steps for test_set in self.selection.sets.sets_of(step)}
        sets.intersection_update(self.selection.wanted_sets)
        is_needed = sets - {TestSet.DEFAULT} or any(step.needs_python_packages for step in steps)
        if is_needed and not self.is_provisioned:
            widest = max(self.selection.wanted_sets, key=list(TestSet).index)
            self.report.require(Step("provision", [ROOT / "tests/provision.sh", widest.value]))
            self.is_provisioned = True

    def run_together(self, steps: Sequence[Step]) -> None:
        pool, background = ThreadPoolExecutor(AT_ONCE), ThreadPoolExecutor(1)
        try:
            running = [(background if step.is_background else pool).submit(self.report.run, step) for step in steps]
            for one in running:
                one.result()
        finally:
            for executor in (pool, background):
                executor.shutdown(cancel_futures=True)
