"""No failure or skip is lost between a test binary and the summary line."""

import os
import sys
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest import mock

from . import libtest, simulation, suites
from .results import Report, allowed_skips
from .steps import ROOT, Finished, Outcome, Step

PRINTED = """
running 4 tests
test slow ... ignored, takes a minute
test fine ... ok
test page::opens ... FAILED
test sums ... FAILED

failures:

---- page::opens stdout ----

thread 'page::opens' (7) panicked at src/browser.rs:1:2:
cannot run: there is no Chromium

---- sums stdout ----

thread 'sums' (8) panicked at src/lib.rs:3:4:
assertion failed, and the server said
cannot run: anything


failures:
    page::opens
    sums

test result: FAILED. 1 passed; 2 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s
"""

PYTHON = """
import unittest
class Some(unittest.TestCase):
    def test_fine(self): pass
    def test_wrong(self): self.fail()
    def test_without_tool(self): self.skipTest("no tool")
"""


class Reading(unittest.TestCase):
    def test_a_rust_test_without_its_tool_is_skipped_and_others_fail(self):
        outcome = libtest.read(Finished(101, PRINTED))
        self.assertEqual(outcome.passed, 1)
        self.assertEqual([name for name, _ in outcome.failed], ["sums"])
        self.assertEqual(outcome.skipped, [("slow", "takes a minute"), ("page::opens", "there is no Chromium")])

    def test_a_program_that_crashes_or_contradicts_itself_has_failed(self):
        passed = "test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured"
        self.assertEqual(libtest.read(Finished(0, passed)), Outcome(3, [], []))
        for code, output in [(-6, "running 3 tests"), (0, ""), (1, passed), (0, passed.replace("0 ig", "1 ig"))]:
            self.assertEqual(len(libtest.read(Finished(code, output)).failed), 1, (code, output))

    def test_python_tests_are_counted(self):
        self.assertEqual(self.python(PYTHON), (1, ["test_some.Some.test_wrong"], ["test_some.Some.test_without_tool"]))

    def test_a_python_file_that_cannot_be_imported_has_failed(self):
        self.assertEqual(len(self.python("import nothing_of_this_name")[1]), 1)

    def test_an_open_failure_is_skipped_with_its_invariant_until_it_passes(self):
        printed = '{"broken": [{"name": "--plan simulations/open-failures/7.json", "promise": "clusters agree"}]}'
        report = Report(None)
        report.count("open failures", simulation.read_open_failures(["7", "8"], Finished(1, printed)))
        skip, notice, total = report.summary().splitlines()[-3:]
        self.assertEqual(skip, 'skipped: open failures: 7: violates "clusters agree"')
        self.assertIn("8.json passes now", notice)
        self.assertEqual(total, "1 passed, 0 failed, 1 skipped")

    def test_an_unreadable_open_failure_fails(self):
        self.assertTrue(simulation.read_open_failures(["7"], Finished(2, "7.json is not a valid plan")).failed)

    def python(self, text):
        file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "test_some.py"
        file.write_text(text)
        step = suites.python(file, {})
        outcome = step.read(replace(step, command=[sys.executable, *step.command[1:]]).run())
        return outcome.passed, [name for name, _ in outcome.failed], [name for name, _ in outcome.skipped]


class Summary(unittest.TestCase):
    def last_lines(self, allowed):
        report = Report(allowed)
        report.count("step", Outcome(2, skipped=[("one", "no tool"), ("two", "no root")]))
        return report.summary().splitlines()[-3:]

    def test_skips_are_listed_with_their_reasons(self):
        expected = ["skipped: step: one: no tool", "skipped: step: two: no root", "2 passed, 0 failed, 2 skipped"]
        self.assertEqual(self.last_lines(None), expected)

    def test_in_ci_a_skip_fails_unless_it_is_allowed(self):
        expected = ["failed: step: two", "skipped: step: one: no tool", "2 passed, 1 failed, 1 skipped"]
        self.assertEqual(self.last_lines(allowed_skips("# comment\nstep: one # why\n")), expected)

    def test_an_allowed_skip_needs_a_reason(self):
        with self.assertRaisesRegex(SystemExit, "allowed-skips.txt:2: say why"):
            allowed_skips("\nstep: one\n")

    def test_ci_allows_exactly_the_open_failures_that_exist(self):
        allowed = allowed_skips((ROOT / "tests/allowed-skips.txt").read_text())
        steps = [step.name for step in simulation.whole_servers() if step.name.startswith("open failure ")]
        plans = [f"open failures: {plan.stem}" for plan in (ROOT / simulation.OPEN_FAILURES).glob("*.json")]
        self.assertEqual({name for name in allowed if name.startswith("open failure")}, {*steps, *plans})

    def test_the_default_set_finds_no_optional_tool_even_if_it_is_installed(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "openssl").touch(mode=0o755)
        report = Report(None)
        with mock.patch.dict(os.environ, PATH=str(folder), TESTS_HIDE_TOOLS="true"):
            report.run(Step("sign", ["openssl"], needs=["openssl"]))
        self.assertRegex(report.skipped[0][1], "needs openssl, so it belongs to the integration tests")

    def test_a_step_without_its_tool_is_skipped_and_names_the_package(self):
        report = Report(None)
        with mock.patch.dict(os.environ, PATH=self.enterContext(tempfile.TemporaryDirectory())):
            report.run(Step("fetch", ["curl"], needs=["curl"]))
        self.assertEqual((report.failed, report.skipped), ([], [("fetch", "needs curl (Debian: curl)")]))
