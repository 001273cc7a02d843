"""Each test runs in exactly one set, and tests/sets.toml cannot name what does not exist."""

import sys
import unittest
from dataclasses import replace

from .selection import Selection
from .sets import Sets
from .steps import Step, Stop
from .steps import TestSet as Set

FILE = """
default = ["quorum: dies"]
integration = []
alone = ["quorum: dies", "quorum: frozen*"]
[long]
"quorum: frozen_*" = "quorum: frozen"
"""
TESTS = ["quorum::dies", "quorum::database_dies", "quorum::frozen", "quorum::frozen_twice", "regions_quorum::dies"]
LISTING = [sys.executable, "-c", f"for name in {TESTS}: print(name + ': test')"]
STEP = Step("quorum", LISTING, test_set=Set.INTEGRATION, test_prefix="quorum::")


def parts(*wanted, file=FILE, **conditions):
    """The selected tests, by whether they run alone."""
    found = Selection(Sets.parse(file), wanted, **conditions).parts(STEP)
    return {part.is_alone: [name.removeprefix("quorum::") for name in part.command[4:]] for part in found}


class Parts(unittest.TestCase):
    def test_the_sets_divide_the_tests_of_a_step(self):
        self.assertEqual(parts(Set.DEFAULT), {True: ["dies"]})
        self.assertEqual(parts(Set.INTEGRATION), {False: ["database_dies"], True: ["frozen"]})
        self.assertEqual(parts(*Set), {False: ["database_dies"], True: ["dies", "frozen", "frozen_twice"]})

    def test_a_name_selects_only_within_the_set(self):
        self.assertEqual(parts(Set.INTEGRATION, test_names=["dies"]), {False: ["database_dies"]})
        self.assertEqual(parts(Set.DEFAULT, test_names=["frozen"]), {})

    def test_a_step_is_built_only_for_a_set_in_which_it_has_tests(self):
        selection = Selection(Sets.parse(FILE), [Set.DEFAULT])
        self.assertEqual([selection.has(step) for step in (STEP, replace(STEP, name="other"))], [True, False])


class Mistakes(unittest.TestCase):
    def test_an_entry_without_a_step_stops_the_run(self):
        with self.assertRaisesRegex(Stop, "there is no step 'quorum'"):
            Sets.parse(FILE).check_steps([replace(STEP, name="renamed")])

    def test_an_entry_without_a_test_stops_the_run(self):
        with self.assertRaisesRegex(Stop, "there is no test 'quorum: died'"):
            parts(Set.DEFAULT, file=FILE.replace("dies", "died"))

    def test_a_long_test_needs_a_substitute_that_ci_runs(self):
        with self.assertRaisesRegex(Stop, "frozen_twice cannot cover a long test"):
            parts(Set.DEFAULT, file=FILE.replace('= "quorum: frozen"', '= "quorum: frozen_twice"'))
