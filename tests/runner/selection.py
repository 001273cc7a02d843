"""Which steps and tests the options of a run select."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from .changes import Affected
from .sets import Sets
from .steps import Step, Stop, TestSet


@dataclass(frozen=True)
class Selection:
    """A test is selected if it meets every condition. An empty list sets no condition."""

    sets: Sets
    wanted_sets: Collection[TestSet]
    affected: Affected | None = None
    packages: Sequence[str] = ()
    # Texts, one of which must be in the name of the step.
    step_names: Sequence[str] = ()
    # Texts, one of which must be in the name of the test.
    test_names: Sequence[str] = ()

    def has(self, step: Step) -> bool:
        """Whether a step can have a selected test. Only such steps are built."""
        return (
            any(test_set in self.wanted_sets for test_set in self.sets.sets_of(step))
            and (self.affected is None or self.affected.has(step))
            and (not self.packages or step.subject in self.packages)
            and contains_any(step.name, self.step_names)
            and (not self.test_names or step.test_prefix is not None)
        )

    def parts(self, step: Step) -> Iterator[Step]:
        """The selected tests of a built step, as up to two steps: one that runs beside others, one that runs alone."""
        if not (step.test_prefix or self.test_names or self.sets.names_tests_of(step)):
            yield replace(step, is_alone=self.sets.is_alone(step))
            return
        tests = tests_of(step)
        self.sets.check_tests(step, tests)
        selected = [
            test
            for test in tests
            if self.sets.set_of(step, test) in self.wanted_sets and contains_any(test, self.test_names)
        ]
        for is_alone in (False, True):
            if names := [test for test in selected if self.sets.is_alone(step, test) == is_alone]:
                yield replace(step, command=[*step.command, "--exact", *names], is_alone=is_alone)


def contains_any(name: str, texts: Sequence[str]) -> bool:
    return not texts or any(text in name for text in texts)


def tests_of(step: Step) -> list[str]:
    listed = replace(step, command=[*step.command, "--list", "--format=terse"]).run()
    if listed.code:
        raise Stop(f"cannot list the tests of {step.name}:\n{listed.output}")
    names = [line.removesuffix(": test") for line in listed.output.splitlines() if line.endswith(": test")]
    return [name for name in names if name.startswith(step.test_prefix or "")]
