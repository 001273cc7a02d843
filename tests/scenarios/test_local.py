"""`meridian test`: the example applications, the command's outcome, and what is left behind."""

import signal
import sys
from pathlib import Path

import harness

from .case import EXAMPLES, PROCEDURES, Case

PAYMENTS = EXAMPLES / "payments"


class Local(Case):
    def check_payment(self, *command):
        words = ["test", PAYMENTS / "payment.yaml", "--", *command]
        done = self.meridian(*words, code=1)
        self.assertRegex(done.stdout + done.stderr, r"charged \d times")
        self.assertRegex(done.stdout, r"\ncharge +\d +[1-9] +order-1\n")
        self.environment["IDEMPOTENT"] = "1"
        self.assertEqual(self.json(*words)["runs"][0]["workflow_types"]["Order"]["workflows"], 1)
        self.assert_nothing_is_left()

    def test_the_payment_in_python(self):
        # Like `-m unittest`, without the interpreter's shutdown, during which a thread of the SDK can abort Python.
        main = "import os, unittest; os._exit(not unittest.main(module=None, exit=False).result.wasSuccessful())"
        self.check_payment(sys.executable, "-u", "-c", main, "discover", PAYMENTS / "python")

    def test_the_payment_in_go(self):
        harness.run(harness.tool("go"), "test", "-c", "-o", self.folder / "shop", cwd=PAYMENTS / "go")
        self.check_payment(self.folder / "shop")

    def test_nondeterminism_and_an_open_workflow_are_reported_by_type(self):
        file = self.write("clusters: [a]\nexpect: {nondeterminism: 0}")
        done = self.meridian("test", file, "--", sys.executable, Path(__file__).with_name("changed.py"), code=1)
        self.assertRegex(done.stdout, r"\nChanged +1 +1 +1 +0 ")
        self.assertIn("expected {nondeterminism: 0}, but it is 1 (in one)", done.stdout)

    def test_a_command_that_fails_or_ends_too_early(self):
        file = self.write("clusters: [a]\nsteps: [{when: {workflowStarts: Order}, kill: a}]")
        report = self.json("test", file, "--", "sh", "-c", "sleep 1000 & echo noise; exit 3", code=1)
        self.assertEqual([it["kind"] for it in report["runs"][0]["failures"]], ["command", "never_fired"])
        self.assert_nothing_is_left()

    def test_procedures_and_lost_databases(self):
        run = self.json("test", PROCEDURES)["runs"][0]
        self.assertEqual((run["failures"], run["counts"]["lost"]), ([], 0))
        self.assert_nothing_is_left()

    def test_a_step_that_needs_the_simulator_is_refused(self):
        done = self.meridian("test", EXAMPLES / "process-crash.yaml", code=2)
        self.assertIn(":12: {kill: a/2, for: 15s} needs `meridian simulate`", done.stderr)

    def test_no_process_outlives_a_signal(self):
        file = self.write("clusters: [a]\nsteps: [{freeze: a}]")
        for number in signal.SIGTERM, signal.SIGKILL:
            command = [harness.meridian(), "test", file, "--", "sh", "-c", f"touch {number.name}; sleep 1000"]
            process = harness.start(self, self.folder, *command, env=self.environment)
            harness.poll("the command", (self.folder / number.name).exists)
            harness.poll("the freeze", lambda: "T" in self.processes())
            process.send_signal(number)
            harness.poll("the processes to end", lambda: not self.processes())
