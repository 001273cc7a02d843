"""The dashboards and the alerts, asked of a real Prometheus that watches two real clusters."""

import json
import re
import sys
import tempfile
import unittest
import urllib.parse
from pathlib import Path

from clusters import pair
from machine import tool

import harness
from harness import REPOSITORY, poll

RULES = REPOSITORY / "deploy/alerts/meridian.yaml"
DASHBOARDS = sorted((REPOSITORY / "deploy/dashboards").glob("*.json"))
HERE = Path(__file__).resolve().parent


class Prometheus:
    """Reads clusters once a second, with rules that do not wait before they fire."""

    def __init__(self, test, folder, clusters):
        rules = re.sub(r"for: \w+", "for: 0s", RULES.read_text())
        (Path(folder) / "rules.yaml").write_text(rules)
        targets = json.dumps([f"127.0.0.1:{cluster.metrics}" for cluster in clusters])
        (Path(folder) / "prometheus.yml").write_text(
            "global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [rules.yaml]\n"
            f"scrape_configs: [{{job_name: meridian, static_configs: [{{targets: {targets}}}]}}]\n"
        )
        self.port = harness.free_port(test)
        listen = f"--web.listen-address=127.0.0.1:{self.port}"
        harness.start(
            test, folder, tool("prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=data", listen
        )
        poll("Prometheus", lambda: harness.is_ready(self.port, "/-/ready"))

    def get(self, path):
        status, text = harness.page(self.port, f"/api/v1/{path}")
        assert status == 200, f"{path}: {text}"
        return json.loads(text)["data"]

    def ask(self, query):
        """The values of the series that a query has now."""
        answer = self.get("query?" + urllib.parse.urlencode({"query": query}))
        return [float(series["value"][1]) for series in answer["result"]]

    def firing(self):
        return {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"] if alert["state"] == "firing"}


class Witness:
    """The witness w, which forms a quorum with the clusters a and b."""

    def __init__(self, test, folder, a):
        port, self.metrics = harness.free_ports(test, 2)
        config = harness.witness_config("w", port, f"127.0.0.1:{port}", "witness.db")
        config["global"] = {"metrics": {"prometheus": {"listenAddress": f"127.0.0.1:{self.metrics}"}}}
        self.process = harness.start_meridian(test, harness.write_config(folder / "witness.yaml", config), "witness")
        poll("the witness", lambda: harness.is_ready(self.metrics, "/health/ready"))
        a.meridian("quorum", "add", "b")
        a.meridian("quorum", "add", "--witness", f"127.0.0.1:{port}")


def queries(dashboard):
    """Each query of a dashboard with the title of its panel, as Grafana sends it when everything is selected."""
    for panel in json.loads(dashboard.read_text())["panels"]:
        for target in panel.get("targets", []):
            query = re.sub(r"\$(cluster|namespace)\b", ".*", target["expr"]).replace("$__rate_interval", "10s")
            yield panel["title"], query


class Watching(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_every_panel_has_data_while_a_namespace_moves_and_alerts_fire(self):
        a, b = pair(self, self.folder)
        prometheus = Prometheus(self, self.folder, [a, b])
        load = harness.start(self, self.folder, sys.executable, HERE / "load.py", "shop", a.address, b.address)
        poll("load", lambda: prometheus.ask("sum(replication_tasks_applied) > 20"))

        a.meridian("failover", "shop", "--to", "b")
        a.meridian("failover", "shop", "--to", "a")
        poll("the failovers", lambda: prometheus.ask("sum(handovers) == 2"))
        for dashboard in DASHBOARDS:
            for title, query in queries(dashboard):
                with self.subTest(dashboard=dashboard.name, panel=title):
                    values = poll(f"data for {title}: {query}", lambda query=query: prometheus.ask(query))
                    self.assertTrue(any(value == value for value in values), "all of it is NaN")
        self.assertEqual(load.stop(), 0)

    def test_alerts_fire_when_a_cluster_is_lost_and_its_namespace_forced_to_move(self):
        a, b = pair(self, self.folder)
        prometheus = Prometheus(self, self.folder, [a, b])
        of_run = ["--namespace", "shop", "--workflow-id", "one"]
        a.temporal("workflow", "start", *of_run, "--type", "T", "--task-queue", "q")
        poll("the run in b", lambda: prometheus.ask('replication_lag_events{cluster="a"} == 0'))
        poll("the alert", lambda: "MeridianNoWorkers" in prometheus.firing())

        b.kill()
        a.temporal("workflow", "signal", *of_run, "--name", "lost")
        poll("the alert", lambda: "MeridianDown" in prometheus.firing())
        poll("what b lacks", lambda: prometheus.ask('replication_lag_events{cluster="a", namespace="shop"} > 0'))
        a.kill()
        b.start()
        b.meridian("failover", "shop", "--to", "b", "--force", "--yes")
        b.temporal("workflow", "terminate", *of_run)
        a.start()
        poll("the alert", lambda: "MeridianEventsLost" in prometheus.firing())
        self.assertNotIn("MeridianFailedOver", prometheus.firing(), "an operator has ordered this failover")

    def test_a_failover_with_zero_rpo_is_announced_and_no_loss(self):
        a, b = pair(self, self.folder)
        witness = Witness(self, self.folder, a)
        prometheus = Prometheus(self, self.folder, [a, b, witness])
        a.meridian("policy", "shop", "--mode", "automatic", "--durability", "remote", "--replica-timeout", "60s")
        poll("the replica", lambda: "(replica: b)" in a.meridian("policy", "shop"))
        poll("the witness's metrics", lambda: prometheus.ask('quorum_leader{cluster="w"} == 1'))
        of_run = ["--namespace", "shop", "--workflow-id", "one"]
        a.temporal("workflow", "start", *of_run, "--type", "T", "--task-queue", "q")
        self.assertNotIn("MeridianFailedOver", prometheus.firing())

        # Cluster a writes a signal that its replica never confirms, and dies.
        b.kill()
        a.temporal("workflow", "signal", *of_run, "--name", "unconfirmed", "--command-timeout", "2s", fails=True)
        poll("the signal in a", lambda: prometheus.ask('replication_lag_events{cluster="a", namespace="shop"} > 0'))
        a.kill()
        b.start()
        poll("the alert", lambda: "MeridianFailedOver" in prometheus.firing())
        b.temporal("workflow", "signal", *of_run, "--name", "later")
        a.start()

        # Both clusters have found the losing signal, and the rules have seen their metrics since.
        poll("the conflict", lambda: prometheus.ask("count(replication_unacknowledged_events > 0) == 2"))
        [now] = prometheus.ask("vector(time())")
        poll("the rules", lambda: prometheus.ask(f'timestamp(ALERTS{{alertname="MeridianFailedOver"}}) > {now + 2}'))
        self.assertEqual(prometheus.ask('count_over_time(ALERTS{alertname="MeridianEventsLost"}[1h])'), [])
        self.assertEqual(prometheus.ask('count(namespace_active{namespace="shop", active_cluster="b"})'), [2])

    def test_alerts_fire_when_the_quorum_loses_its_members(self):
        a, b = pair(self, self.folder)
        witness = Witness(self, self.folder, a).process
        prometheus = Prometheus(self, self.folder, [a, b])
        poll("a lease", lambda: prometheus.ask('quorum_lease_seconds{cluster="a"} > 0'))
        poll("a member to spare", lambda: prometheus.ask('quorum_spare_members{cluster="a"} == 1'))

        witness.stop()
        poll("the alert", lambda: "MeridianQuorumFragile" in prometheus.firing())
        b.kill()
        poll("the alerts", lambda: {"MeridianNoQuorum", "MeridianNoLease"} <= prometheus.firing())


class Rules(unittest.TestCase):
    def test_prometheus_reads_the_rules(self):
        harness.run(tool("promtool"), "check", "rules", RULES)

    def test_alerts_fire_when_they_should(self):
        harness.run(tool("promtool"), "test", "rules", HERE / "alerts.yaml")

    def test_each_alert_is_tested_and_has_a_section_that_says_what_to_do(self):
        alerts = set(re.findall(r"alert: (\w+)", RULES.read_text()))
        sections = set(re.findall(r"^### (\w+)$", (REPOSITORY / "docs/reference/alerts.md").read_text(), re.MULTILINE))
        tested = set(re.findall(r"alertname: (\w+)", (HERE / "alerts.yaml").read_text()))
        self.assertEqual(alerts, sections)
        self.assertEqual(alerts, tested)


if __name__ == "__main__":
    unittest.main()
