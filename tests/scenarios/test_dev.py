"""`meridian dev --faults`: each fault, from the command and over HTTP, as a client sees it."""

import json
import time
import uuid
from datetime import datetime
from http.client import HTTPConnection

import yaml

import harness
from harness import eventually

from .case import Case


class Dev(Case):
    def start(self, *options):
        port = harness.free_port(self, [0, 10, 20, 30, 40, 50, 100, 110, 120])
        command = [harness.meridian(), "dev", f"--port={port}", "--log-level=never", "-ojson", *options]
        self.process = harness.start(self, self.folder, *command, env=self.environment)
        eventually("meridian dev", lambda: self.read("log").endswith("\n}\n"))
        running = json.loads(self.read("log"))
        self.address, self.endpoint = running["address"], running["fault_endpoint"]
        self.clusters = {it["name"]: it["grpc"] for it in running["clusters"]}
        self.environment |= {"MERIDIAN_FAULT_ENDPOINT": self.endpoint, "TEMPORAL_ADDRESS": self.address}

    def http(self, method, body=None, **headers):
        connection = HTTPConnection(self.endpoint)
        self.addCleanup(connection.close)
        connection.request(method, "/faults", body, headers)
        response = connection.getresponse()
        return response.status, json.load(response)

    def temporal(self, *words, fails=False):
        program = harness.PROVISIONED / "python/bin/temporal"
        return harness.run(program, "workflow", *words, "--command-timeout=3s", env=self.environment, fails=fails)

    def start_workflow(self, fails=False):
        name = uuid.uuid4()
        self.temporal("start", "--type=T", "--task-queue=q", "-w", name, fails=fails)
        return name

    def first_event(self, name, *options):
        return json.loads(eventually("a read", lambda: self.temporal("show", "-w", name, "-ojson", *options)))[
            "events"
        ][0]

    def test_the_address_follows_an_automatic_failover(self):
        self.start("--witness")
        exported = yaml.safe_load(self.meridian("scenario", "export").stdout)
        self.assertEqual([list(exported[key]) for key in ("clusters", "witnesses")], [["a", "b"], ["witness"]])
        self.assertEqual(exported["namespaces"]["default"]["durability"], "remote")
        self.meridian("scenario", "validate", self.write(self.meridian("scenario", "export").stdout))
        # On a busy machine, b may be out of sync at the moment of the fault.
        self.meridian("policy", "default", "--allow-data-loss")
        before = eventually("a start", self.start_workflow)
        self.first_event(before, f"--address={self.clusters['b']}", "--grpc-meta=xdc-redirection=false")
        self.assertEqual(self.json("fault", "freeze", "a"), {"faults": ["freeze: a"]})
        after = eventually("a start", self.start_workflow)
        self.assertEqual(int(self.first_event(after)["version"]) % 10, 2)
        self.first_event(before)
        self.process.stop()
        self.assert_nothing_is_left()

    def test_faults_of_a_database_and_a_clock(self):
        self.start("--faults", "--clusters=1")
        self.assertEqual(self.http("POST", "restore: a"), (409, {"error": "a has no backup yet"}))
        self.meridian("fault", "backup", "a")
        self.meridian("fault", "skewClock", "a", "--by=1h")
        name = eventually("a start", self.start_workflow)
        self.assertGreater(datetime.fromisoformat(self.first_event(name)["eventTime"]).timestamp(), time.time())
        for fault in {"fullDatabase": "a"}, {"slowDatabase": "a", "by": "1m"}:
            self.assertEqual(self.http("POST", json.dumps(fault))[0], 200)
            self.start_workflow(fails=True)
            self.assertEqual(self.http("DELETE"), (200, {"faults": []}))
        self.meridian("fault", "restore", "a")
        eventually("a start", self.start_workflow)
        eventually("the loss", lambda: "not found" in self.temporal("describe", "-w", name, fails=True))

    def test_faults_of_a_link_and_bad_requests(self):
        self.start("--faults")
        in_b = [f"--address={self.clusters['b']}", "--grpc-meta=xdc-redirection=false"]
        for fault in ["cut", "a", "b", "--one-way"], ["slowLink", "a", "b", "--by=1m"]:
            self.meridian("fault", *fault)
            name = eventually("a start", self.start_workflow)
            eventually("b", lambda name=name: "not found" in self.temporal("describe", "-w", name, *in_b, fails=True))
            self.meridian("fault", "repair", "b")
            self.meridian("fault", "kill", "b", "--for=1ms")
            self.first_event(name, *in_b)
        self.assertIn("allowed are: a, b", self.meridian("fault", "kill", "c", code=1).stderr)
        self.assertEqual(self.http("POST", "kil: a"), (400, {"error": "kil: is not a known key; is kill meant?"}))
        self.assertEqual(self.http("POST", "kill: a", Origin="null")[0], 403)
        self.assertEqual(self.http("GET"), (200, {"faults": []}))
