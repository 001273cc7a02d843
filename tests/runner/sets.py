"""Reads tests/sets.toml: the set of each test, and which tests run alone."""

import tomllib
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase

from .steps import ROOT, Step, Stop, TestSet

FILE = "tests/sets.toml"


@dataclass(frozen=True)
class Entry:
    """A whole step, or those of its tests whose names end in a pattern: `STEP` or `STEP: PATTERN`."""

    step: str
    pattern: str | None

    @staticmethod
    def parse(text: str) -> Entry:
        step, _, pattern = text.partition(": ")
        return Entry(step, pattern or None)

    def __str__(self) -> str:
        return f"{self.step}: {self.pattern}" if self.pattern else self.step

    def has(self, step: Step, test: str | None) -> bool:
        """Whether the entry names a test of a step. With `None`, whether it names the whole step."""
        if self.step != step.name:
            return False
        if self.pattern is None:
            return True
        return test is not None and any(fnmatchcase(test, start + self.pattern) for start in ("", "*::", "*."))


@dataclass(frozen=True)
class Sets:
    members: Sequence[tuple[Entry, TestSet]]
    alone: Sequence[Entry]
    # The tests that CI runs in place of the long ones.
    substitutes: Sequence[Entry]

    @staticmethod
    def parse(text: str) -> Sets:
        file = tomllib.loads(text)
        members = [(Entry.parse(name), test_set) for test_set in TestSet for name in file[test_set.value]]
        substitutes = [Entry.parse(name) for name in file[TestSet.LONG.value].values()]
        return Sets(members, [Entry.parse(name) for name in file["alone"]], substitutes)

    @staticmethod
    def read() -> Sets:
        return Sets.parse((ROOT / FILE).read_text())

    def set_of(self, step: Step, test: str | None = None) -> TestSet:
        """An entry with a pattern overrides the entry of the whole step. Of two patterns, the first one counts."""
        found = [(entry.pattern is None, test_set) for entry, test_set in self.members if entry.has(step, test)]
        return min(found, key=lambda pair: pair[0])[1] if found else step.test_set

    def sets_of(self, step: Step) -> set[TestSet]:
        """The sets in which a step can have tests. That is known before the step is built."""
        return {self.set_of(step), *(test_set for entry, test_set in self.members if entry.step == step.name)}

    def is_alone(self, step: Step, test: str | None = None) -> bool:
        return step.is_alone or any(entry.has(step, test) for entry in self.alone)

    def names_tests_of(self, step: Step) -> bool:
        return any(entry.step == step.name and entry.pattern for entry in self.entries())

    def entries(self) -> Iterator[Entry]:
        yield from (entry for entry, _ in self.members)
        yield from (*self.alone, *self.substitutes)

    def check_steps(self, steps: Sequence[Step]) -> None:
        """Stops at an entry that has outlived its step. Its tests would have changed their set unnoticed."""
        by_name = {step.name: step for step in steps}
        for entry in self.entries():
            if entry.step not in by_name:
                raise Stop(f"{FILE}: there is no step {entry.step!r}")
            if entry.pattern and by_name[entry.step].test_prefix is None:
                raise Stop(f"{FILE}: the step {entry.step!r} has no named tests")
        for entry in self.substitutes:
            if entry.pattern is None and self.set_of(by_name[entry.step]) is TestSet.LONG:
                raise Stop(f"{FILE}: {entry} cannot cover a long test, because CI does not run it")

    def check_tests(self, step: Step, tests: Collection[str]) -> None:
        """Like `check_steps`, for the tests of a step that has been built."""
        for entry in (entry for entry in self.entries() if entry.step == step.name):
            named = [test for test in tests if entry.has(step, test)]
            if not named:
                raise Stop(f"{FILE}: there is no test {str(entry)!r}")
            if entry in self.substitutes and all(self.set_of(step, test) is TestSet.LONG for test in named):
                raise Stop(f"{FILE}: {entry} cannot cover a long test, because CI does not run it")
