"""`meridian test --sweep`: it finds the bug of each example application, and passes with the fix."""

import json
import signal
import sys
from pathlib import Path
from xml.etree import ElementTree

import harness

from .case import EXAMPLES, Case

# Like `-m unittest`, without the interpreter's shutdown, during which a thread of the SDK can abort Python.
MAIN = "import os, unittest; os._exit(not unittest.main(module=None, exit=False).result.wasSuccessful())"

# The region never returns in these runs, so no verdict depends on a time.
SWEEP = ["test", "--sweep", "--jobs=3", "--outage=1h"]


class Sweep(Case):
    def find(self, folder, suspect, symptom):
        """Sweeps an application with its bug. Returns its command, and the point after the suspect."""
        command = ["--", sys.executable, "-u", "-c", MAIN, "discover", EXAMPLES / folder]
        done = self.meridian(*SWEEP, "--junit=xml", "--json=json", *command, code=1)
        self.assertRegex(done.stdout, rf"\n  Look at +{suspect}: ")
        self.assertRegex(done.stderr, rf"\[\d/\d\] FAILED +after {suspect}\n")
        points = {it["point"]: it for it in json.loads(self.read("json"))["points"]}
        cases = {it.get("name"): it for it in ElementTree.fromstring(self.read("xml")).iter("testcase")}
        self.assertEqual(list(cases), ["without a fault", *points])
        self.assertRegex(cases[f"after {suspect}"].find("failure").text, symptom)
        kept = {f"meridian-results/{it.name}" for it in self.folder.glob("meridian-results/*.yaml")}
        self.assertEqual(kept, {it["evidence"]["scenario"] for it in points.values() if it["verdict"] != "passed"})
        return command, points

    def assert_passes(self, command, fix):
        self.environment[fix] = "1"
        self.assertEqual({it["verdict"] for it in self.json(*SWEEP, *command)["points"]}, {"passed"})
        self.assertEqual(list(self.folder.glob("meridian-results/*")), [])
        self.assert_nothing_is_left()

    def test_a_payment_that_is_not_idempotent(self):
        command, points = self.find("payments/python", "activity charge", r"charged \d times")
        self.assertEqual(points["after activity charge"]["repeated_activities"], ["charge"])
        self.assertEqual(points["after activity ship"]["verdict"], "passed")
        self.assert_passes(command, "IDEMPOTENT")

    def test_a_key_that_the_activity_generates(self):
        command, points = self.find("refunds", "activity refund", r"refunded \d times")
        again = self.meridian("test", points["after activity refund"]["evidence"]["scenario"], *command, code=1)
        self.assertRegex(again.stderr, r"refunded \d times")
        self.assert_passes(command, "FIXED")

    def test_a_reply_before_the_workflow_has_recorded_it(self):
        command, points = self.find("cancellations", "signal cancel", "told cancelled, but the order was shipped")
        self.assertEqual(points["after signal cancel"]["additional_activities"], ["ship"])
        self.assert_passes(command, "FIXED")

    def test_signals_updates_children_and_timers_are_points(self):
        command = ["--", sys.executable, Path(__file__).with_name("everything.py")]
        points = self.json("test", "--sweep", "--jobs=4", "--outage=15s", *command)["points"]
        subjects = "update amend", "signal approve", "child Child", "timer in Parent"
        self.assertEqual(
            [it["point"] for it in points], [f"{at} {it}" for at in ("after", "before") for it in subjects]
        )

    def test_a_command_that_cannot_start_is_the_first_message(self):
        file = self.write("clusters: [a]\nsteps: [{when: {activityStarts: charge}, kill: a}]")
        for mode in file, "--sweep":
            done = self.meridian("test", mode, "--junit=xml", "--", "./missing", code=1)
            self.assertRegex(done.stdout.split("  Failure ")[1], "^ *`./missing` cannot be started")
            failure = ElementTree.fromstring(self.read("xml")).find("testsuite/testcase/failure")
            self.assertRegex(failure.get("message"), "^`./missing` cannot be started")

    def test_a_sweep_that_has_tested_nothing_does_not_pass(self):
        self.assertIn("has used no activity", self.meridian("test", "--sweep", "--", "true", code=3).stdout)
        done = self.meridian("test", "--sweep", "--budget=1s", "--", "sleep", "1000", code=3)
        self.assertIn("the --budget of 1s is spent", done.stdout)
        self.assert_nothing_is_left()

    def test_a_command_that_fails_before_the_fault_blames_no_point(self):
        script = '[ "$MERIDIAN_SWEEP_RUN" = 0 ] && exec "$@"'
        command = ["sh", "-c", script, "sh", sys.executable, Path(__file__).with_name("everything.py")]
        report = self.json(*SWEEP, "--", *command, code=3)
        self.assertEqual((report["suspect"], {it["verdict"] for it in report["points"]}), (None, {"untested"}))

    def test_no_process_of_a_sweep_outlives_a_signal(self):
        for number in signal.SIGTERM, signal.SIGKILL:
            command = [harness.meridian(), "test", "--sweep", "--", "sh", "-c", f"touch {number.name}; sleep 1000"]
            process = harness.start(self, self.folder, *command, env=self.environment)
            harness.poll("the command", (self.folder / number.name).exists)
            process.send_signal(number)
            harness.poll("the processes to end", lambda: not self.processes())

    def test_what_cannot_be_swept_is_refused(self):
        for text, message in ("clusters: [a]", "a second cluster"), ("clusters: [a, b]\nsteps: [{kill: a}]", "steps:"):
            self.assertIn(message, self.meridian("test", "--sweep", self.write(text), "--", "true", code=2).stderr)
        for words in ["--sweep"], ["--", "true"], ["it.yaml", "--budget=1m"], ["--sweep", "--outage=2h", "--", "true"]:
            self.meridian("test", *words, code=2)
