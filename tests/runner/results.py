"""Counts tests, decides whether a skip is allowed, and writes the lines that a person reads."""

import threading
from collections.abc import Collection

from .steps import Finished, Outcome, Step, Stop, missing


def allowed_skips(text: str) -> set[str]:
    """The names in tests/allowed-skips.txt."""
    allowed = set()
    for number, line in enumerate(text.splitlines(), 1):
        if line.strip() and not line.startswith("#"):
            name, _, why = line.partition(" # ")
            if not why.strip():
                raise SystemExit(f"tests/allowed-skips.txt:{number}: say why, after ' # '")
            allowed.add(name.strip())
    return allowed


class Report:
    """Threads may share it. `allowed` names the tests that may be skipped; with `None` every test may."""

    def __init__(self, allowed: Collection[str] | None) -> None:
        self.allowed = allowed
        self.passed = 0
        self.failed: list[tuple[str, str]] = []
        self.skipped: list[tuple[str, str]] = []
        self.notices: list[str] = []
        self.lock = threading.Lock()

    def run(self, step: Step) -> None:
        """Run a step, and count its tests."""
        if reason := missing(*step.needs):
            self.show(step.name, Finished(0, ""), self.count(step.name, Outcome(skipped=[("", reason)])))
            return
        finished = step.run()
        self.show(step.name, finished, self.count(step.name, step.read(finished)))

    def require(self, step: Step, *more: Step) -> Finished:
        """Run a step that is no test, and that later ones need. More steps follow it, and are reported with it."""
        with self.lock:
            print(f"{'':28}{step.name} ...", flush=True)
        finished = step.run()
        for following in more:
            if finished.code == 0:
                finished = finished.followed_by(following.run())
        outcome = step.read(finished)
        self.show(step.name, finished, "FAILED" if outcome.failed else outcome.remark or "done")
        if outcome.failed:
            raise Stop("\n".join([f"{step.name} has failed", *(text for _, text in outcome.failed)]))
        return finished

    def count(self, step: str, outcome: Outcome) -> str:
        """Add the tests of a step. Returns what to say of them."""
        failed = [(full_name(step, test), text) for test, text in outcome.failed]
        skipped = []
        for test, reason in outcome.skipped:
            name = full_name(step, test)
            if self.allowed is None or name in self.allowed:
                skipped.append((name, reason))
            else:
                failed.append((name, f"skipped, and tests/allowed-skips.txt does not allow that: {reason}"))
        with self.lock:
            self.passed += outcome.passed
            self.failed += failed
            self.skipped += skipped
            self.notices += outcome.notices
        counts = [(outcome.passed, "passed"), (len(failed), "FAILED"), (len(skipped), "skipped")]
        said = ", ".join(f"{count} {what}" for count, what in counts if count) or "no tests"
        # A run that is cut short never prints its summary.
        names = "".join(f"\nfailed: {name}" for name, _ in failed)
        return f"{said}{names}\n{outcome.remark}".rstrip()

    def fail(self, name: str, text: str) -> None:
        self.count(name, Outcome(failed=[("", text)]))

    def show(self, name: str, finished: Finished, said: str) -> None:
        with self.lock:
            print(f"{finished.seconds:6.1f} s, {finished.processor_seconds:6.1f} s of CPU   {name}: {said}", flush=True)

    def is_empty(self) -> bool:
        return not (self.passed or self.failed or self.skipped)

    def summary(self) -> str:
        lines = [f"\n== {name}\n{text.strip()}" for name, text in self.failed]
        lines += ["", *(f"failed: {name}" for name, _ in self.failed)]
        lines += [f"skipped: {name}: {reason}" for name, reason in sorted(self.skipped)]
        lines += [f"notice: {notice}" for notice in self.notices]
        return "\n".join([*lines, f"{self.passed} passed, {len(self.failed)} failed, {len(self.skipped)} skipped"])


def full_name(step: str, test: str) -> str:
    return f"{step}: {test}" if test else step
