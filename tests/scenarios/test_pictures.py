"""The workflows that the timeline page of a scenario draws."""

import re

from .case import EXAMPLES, Case


class Pictures(Case):
    def test_an_activity_that_ran_twice_is_in_both_lanes(self):
        start = "  - {at: 0s, start: one, steps: [activity charge]}\nduration: 3s\nexpect"
        text = (EXAMPLES / "payments/payment.yaml").read_text().replace("expect", start)
        run = self.json("simulate", self.write(text), "--seed=1", "--html=html")["runs"][0]
        self.assertNotIn("pictures", run)
        page = self.read("html")
        self.assertEqual(re.findall(r"<li>In (\w+),[^<]*activity charge \(ran twice", page), ["a", "b"])
        self.assertRegex(page, r"<li>In a,[^<]*fault kill: a</li>")
        self.assertRegex(page, r"<li>At [\d.]+ s: failover from a to b</li>")

    def test_an_attempt_that_no_history_has_is_drawn_and_few_workflows_are(self):
        text = """clusters: [a, b]\nload: [{rate: 8/s, steps: [activity pay 2s]}]\nduration: 2s
steps: [{at: 500ms, cut: [a, b], for: 2s}, {after: 1s, kill: a, for: 2s}, {failover: b, force: true}]
expect: {doubled: 0}"""
        run = self.json("simulate", self.write(text), "--seed=1", "--html=html")["runs"][0]
        self.assertGreater(run["counts"]["repeatedActivities"], 5)
        page = self.read("html")
        self.assertIn(page.count("<figure"), range(1, 6))
        self.assertRegex(page, r"<li>In a, from [^<]*activity pay \(ran twice, no result recorded\)")
