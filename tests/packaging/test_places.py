"""The processes of the chart's example for three places form a quorum and fail over."""

import json
import sys
import unittest
from urllib.parse import urlsplit

import yaml
from chart import CHART, rendered
from pods import Network, Place

from harness import poll, run, start

EXAMPLE = CHART / "examples/three-places.yaml"
SQL = "server.config.persistence.default.sql"
# Few shards spare the machine. The Web UI is not installed here.
SMALL = f"server.config.numHistoryShards=8,web.enabled=false,{SQL}.user=postgres,{SQL}.database=postgres"

# Prints each notification that is signed.
PAGER = """
import http.server
class Pager(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        if self.headers["webhook-signature"]:
            print(body.decode(), flush=True)
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("", 80), Pager).serve_forever()
"""


class Places(unittest.TestCase):
    def setUp(self):
        self.network = Network(self)
        self.network.names["pager.example"], within = self.network.host()
        self.pager = self.network.folder / "pager"
        self.pager.mkdir()
        start(self, self.pager, *within, sys.executable, "-c", PAGER)
        example = yaml.safe_load(EXAMPLE.read_text())
        members = example["clusters"] + example["witnesses"]
        hosts = {member["name"]: urlsplit(f"//{member['address']}").hostname for member in members}
        for name, host in hosts.items():
            secrets = {"frontend-tls": self.certificate(name, host)}
            secrets["tokens"] = {other: "-shares-a-token-with-".join(sorted([name, other])) for other in hosts}
            if name != "witness":
                secrets["internode-tls"] = self.certificate("internode") | {"gossip.key": name * 8}
                secrets["database"] = {"password": "a$b c"}
                secrets["pager"] = {"url": "http://pager.example/page", "signature": "0123456789abcdef" * 2}
            Place(self.network, name, host, secrets)
        self.east, self.west, self.witness = self.network.places

    def certificate(self, *names):
        """A secret as cert-manager makes it."""
        folder = self.network.folder
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        if not (folder / "ca.crt").exists():
            run(*new, "-keyout", "ca.key", "-out", "ca.crt", "-subj", "/CN=authority", cwd=folder)
        about = ["-subj", f"/CN={names[0]}", "-addext", "subjectAltName=DNS:" + ",DNS:".join(names)]
        about += ["-addext", "basicConstraints=critical,CA:FALSE"]
        run(*new, "-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", "tls.key", "-out", "tls.crt", *about, cwd=folder)
        return {file: (folder / file).read_text() for file in ["tls.crt", "tls.key", "ca.crt"]}

    def install(self, place, *arguments):
        place.install(rendered("--values", EXAMPLE, "--set", f"{SMALL},currentCluster={place.name}", *arguments))
        for pod in place.pods():
            poll(f"{pod.folder.name} in {place.name}", pod.is_ready)

    def connected(self):
        for place in [self.east, self.west]:
            poll("the set-up", lambda place=place: "Nothing is down" in place.call("meridian", "status"))
            self.assertRegex(place.call("meridian", "quorum", "status"), r"witness +witness +witness.north.example")

    def policy(self, place, namespace="shop"):
        (policy,) = json.loads(place.call("meridian", "policy", namespace, "-o", "json"))["policies"]
        return policy

    def joins(self):
        deeds = json.loads(self.east.call("meridian", "quorum", "journal", "-o", "json"))["deeds"]
        return [deed for deed in deeds if deed["deed"] == "joined"]

    def fails_over(self):
        """All servers of the active region are killed. The other one goes on with what that has acknowledged."""
        poll("a synchronous replica", lambda: self.policy(self.east)["confirmed_by"] == "west")
        order = ["--namespace", "shop", "--workflow-id", "order"]
        self.east.call("temporal", "workflow", "start", *order, "--type", "Order", "--task-queue", "orders")
        for pod in set(self.east.pods()) - set(self.east.pods("proxy")):
            pod.kill()
        poll("the failover", lambda: self.policy(self.west)["active"] == "west")
        signal = ["temporal", "workflow", "signal", *order, "--name", "paid"]
        poll("a write", lambda: "Signal workflow succeeded" in self.west.call(*signal, fails=None))
        poll("the notification", lambda: "moved from east to west" in (self.pager / "log").read_text())
        self.assertTrue(any("SignalWorkflowExecution" in pod.log() for pod in self.west.pods()), "it is audited")

    def test_the_example_forms_a_quorum_and_fails_over(self):
        for place in [self.east, self.west]:
            place.database("postgres.databases.svc", "a$b c")
        for place in [self.east, self.west, self.witness]:
            self.install(place)
        self.connected()
        self.fails_over()

    def test_single_processes_with_tokens_are_installed_in_reverse_and_upgraded(self):
        values = f"server.layout=single-process,{SQL}.driver=sqlite,server.tls.frontend.secret="
        values += ",server.config.clusterTokens.existingSecret=tokens"
        for place in [self.witness, self.west, self.east]:
            self.install(place, "--set", values)
        self.connected()
        joins, (server,) = self.joins(), self.east.pods("server")

        values += r",server.dynamicConfig.frontend\.rps[0].value=4711"
        values += ",policies.shop.minimumStay=1h,policies.bills.mode=recommend,policies.bills.order={west,east}"
        for place in [self.west, self.witness, self.east]:
            self.install(place, "--set", values)
        poll("the changed policy", lambda: self.policy(self.east)["minimum_stay_seconds"] == 3600)
        poll("the new policy", lambda: "bills" in self.west.call("meridian", "policy"))
        self.assertEqual((self.joins(), self.east.pods("server")), (joins, [server]))
        self.assertEqual(self.policy(self.west, "bills")["active"], "west")
        poll("the dynamic configuration", lambda: "4711" in server.log())
        self.install(self.east, "--set", f"{values},proxy.enabled=true,proxy.replicaCount=1,proxy.resolveOnce=true")
        behind_proxy = ["meridian", "status", "--address", f"{self.east.pods('proxy')[0].address}:7233"]
        self.assertIn("as seen by cluster east", self.west.call(*behind_proxy))
        self.fails_over()
        self.assertIn("as seen by cluster west", self.west.call(*behind_proxy))

        # A policy can change while a region is down, and the region returns from its volume.
        values += ",policies.shop.minimumStay=0s,policies.shop.returns=true"
        self.install(self.west, "--set", values)
        poll("the changed policy", lambda: self.policy(self.west)["returns"])
        server.start()
        poll("the failback", lambda: self.policy(self.west)["active"] == "east")


if __name__ == "__main__":
    unittest.main()
