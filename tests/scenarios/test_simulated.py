"""`meridian simulate`: verdicts, shrinking, reports and bad files."""

import json
from xml.etree import ElementTree

import yaml

from .case import EXAMPLES, PROCEDURES, Case

LOSS = """
clusters: [a, b]
rtt: 600ms
load: [{rate: 5/s, steps: []}]
duration: 3s
steps:
  - {at: 0s, slowDatabase: b, by: 5ms, for: 1s}
  - {at: 1s..2s, kill: a}
  - {failover: b, force: true}
  - {skewClock: b, by: 1s}
expect: {lost: 0, doubled: 0}
seeds: 1
"""

SMALL = "clusters: [a]\nload: [{rate: 2/s}]\nduration: 1s\nexpect: {lost: 0}\nseeds: 1\n"


class Simulated(Case):
    def failures(self, text):
        report = self.json("simulate", self.write(text), "--seed=1", "--no-shrink", code=1)
        return [(it["kind"], it["line"], it["found"]) for it in report["runs"][0]["failures"]]

    def test_a_loss_is_shrunk_to_a_file_that_reproduces_it(self):
        report = self.json("simulate", self.write(LOSS), "--jobs=1", code=1)
        self.assertGreater(report["rpo_seconds"]["max"], 0)
        shrunk = yaml.safe_load(self.read(report["shrunk"]["file"]))
        self.assertEqual([step.keys() & {"kill", "failover"} for step in shrunk["steps"]], [{"kill"}, {"failover"}])
        again = self.meridian("simulate", report["shrunk"]["file"], "--no-shrink", code=1)
        self.assertIn("expected {lost: 0}, but it is", again.stdout)

    def test_shrinking_keeps_the_failover_that_has_repeated_an_activity(self):
        # The kill alone repeats an activity too, because it loses the result.
        text = """clusters: [a, b]\nworkers: [a, b]\nload: [{rate: 5/s, steps: [activity charge 1s]}]\nduration: 3s
steps:
  - {at: 0s, slowDatabase: b, by: 5ms, for: 1s}
  - {at: 1s, cut: [a, b], for: 5s}
  - {at: 1.5s, failover: b, force: true}
  - {at: 2s, kill: a, for: 15s}
expect: {repeatedActivities: 0}
"""
        shrunk = self.json("simulate", self.write(text), "--seed=1", code=1)["shrunk"]
        self.assertTrue(shrunk["is_smaller"])
        self.assertIn("failover: b", self.read(shrunk["file"]))

    def test_a_failure_names_the_drawn_fault(self):
        file = self.write(SMALL.replace("lost: 0", "lost: 1") + "steps: [{anyFault: 1, for: 1s}]")
        text = self.meridian("simulate", file, "--junit=xml", "--json=json", code=1).stdout
        run = json.loads(self.read("json"))["runs"][0]
        [drawn] = run["drawn_faults"]
        [injected] = [it["text"] for it in run["timeline"] if it["kind"] == "fault"]
        self.assertEqual(drawn, f"{{{injected}, for: 1s}}")
        self.assertIn(f"Drawn fault {drawn}\n", text)
        self.assertIn(drawn, ElementTree.fromstring(self.read("xml")).find("testsuite/testcase/failure").get("message"))

    def test_a_share_is_taken_over_and_returns(self):
        text = """clusters: [a, b]\nwitnesses: [w]\nload: [{rate: 3/s, steps: [child, signal]}]\nduration: 25s\nseeds: 1
namespaces: {shop: {mode: automatic, durability: remote}}
steps:
  - {failover: b, percent: 50}
  - {failover: b, prefix: eu-}
  - {start: eu-1, steps: [signal]}
  - {at: 3s, kill: b}
  - {when: {active: a}, signal: eu-1}
  - {await: eu-1}
  - {versions: eu-1, result: b@2 a@11}
  - {repair: b}
  - {after: 5s, failback: b}
expect: {lost: 0, doubled: 0, rpo: 0s, failovers: 4}
"""
        self.assertEqual(self.json("simulate", self.write(text))["runs"][0]["active"], {"shop": "a, b"})

    def test_procedures_and_lost_databases(self):
        run = self.json("simulate", PROCEDURES, "--seed=1", "--no-shrink")["runs"][0]
        self.assertEqual((run["failures"], run["counts"]["lost"]), ([], 0))

    def test_a_command_line_is_checked_before_anything_runs(self):
        file = self.write(SMALL + "steps: [{meridian: failovr shop}]")
        for command in ["simulate"], ["test"], ["scenario", "validate"]:
            self.assertRegex(self.meridian(*command, file, code=2).stderr, r"it\.yaml:6: .*failovr")

    def test_a_lost_activity_result_counts_for_the_rpo(self):
        start = "  - {at: 0s, start: one, steps: [activity charge]}\nduration: 3s\nexpect"
        text = (EXAMPLES / "payments/payment.yaml").read_text().replace("expect", start)
        run = self.json("simulate", self.write(text), "--seed=1")["runs"][0]
        self.assertGreater(run["rpo_seconds"], 0)
        self.assertEqual((run["counts"]["lost"], run["counts"]["repeatedActivities"]), (0, 1))

    def test_a_seed_gives_the_same_bytes_and_another_seed_does_not(self):
        def reports(seed):
            options = ["--no-shrink", f"--seed={seed}", "--html=html", "--json=json", "--junit=xml"]
            text = self.meridian("simulate", self.write(LOSS), *options, code=1).stdout
            return [text, *map(self.read, ("html", "json", "xml"))]

        first = reports(1)
        self.assertEqual(first, reports(1))
        self.assertNotEqual(first[0], reports(2)[0])

    def test_a_wrong_result_and_a_step_that_never_fires_are_failures(self):
        text = """clusters: [a]\nduration: 3s\nsteps:
          - {start: one, steps: [signal]}
          - {describe: one, result: Completed}
          - {signal: two}
          - {reset: one}
          - {terminate: one, error: NotFound}
          - {when: {activityStarts: charge}, kill: a}"""
        found = self.failures(text)
        self.assertEqual([it[:2] for it in found], [("step", 5), ("step", 6), ("step", 8), ("never_fired", 9)])
        self.assertEqual(found[0][2], "returned Running")

    def test_what_cannot_be_measured_meets_no_expectation(self):
        found = self.failures(SMALL.replace("lost: 0", "lost: 0, rpo: 1h, rto: 1h") + "steps: [{at: 0.2s, kill: a}]")
        self.assertEqual([text.split(":")[0] for _, _, text in found], ["unknown"] * 3)

    def test_names_stay_text_in_every_report(self):
        file = self.write(SMALL + 'name: "<b>&\\e[2J"\nsteps: [{signal: "<b>\\e"}]')
        text = self.meridian("simulate", file, "--html=html", "--junit=xml", "--coverage", code=1).stdout
        self.assertIn("EXERCISED", text)
        self.assertNotIn("\x1b", text)
        self.assertNotIn("<b>", self.read("html"))
        suite = ElementTree.fromstring(self.read("xml")).find("testsuite")
        self.assertEqual((suite.get("name"), len(suite.findall("testcase/failure"))), ("<b>&\\u{1b}[2J", 1))

    def test_a_file_may_be_saved_in_any_common_way(self):
        clean = self.json("simulate", self.write(SMALL))
        for text in SMALL.replace("\n", "\r\n"), "\ufeff" + SMALL, SMALL.replace(" 0", ' "0"').replace("1\n", "'1'\n"):
            self.assertEqual(self.json("simulate", self.write(text)), clean)
        self.assertEqual(self.json("simulate", self.write(SMALL, "utf-16")), clean)
        for command in ["simulate"], ["test"], ["scenario", "validate"]:
            for text, encoding, message in [
                (SMALL.replace("lost: 0", "lost: "), "utf-8", "it.yaml:4: expect.lost: is empty"),
                (SMALL.replace("load", "laod"), "utf-8", "it.yaml:2: laod: is not a known key; is load meant?"),
                (SMALL + "# \xe9\n", "latin-1", "it.yaml: is not UTF-8 text"),
                ("", "utf-8", "it.yaml: is empty"),
            ]:
                self.assertIn(message, self.meridian(*command, self.write(text, encoding), code=2).stderr)

    def test_namespaces_may_come_from_a_policy_file(self):
        (self.folder / "policies.yaml").write_text("policies: {shop: {mode: manual, order: [b, a]}}")
        report = self.json("simulate", self.write(SMALL.replace("[a]", "[a, b]") + "policyFile: policies.yaml"))
        self.assertEqual(report["runs"][0]["active"], {"shop": "b"})
