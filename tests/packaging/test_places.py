"""The processes of the chart's example for three places form a quorum and fail over."""

import json
import sys
import unittest
from urllib.parse import urlsplit

import yaml
from chart import CHART, rendered
from issuers import issue, issue_all
from pods import Network, Place

from harness import meridian, poll, run, start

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
        self.authority = issue({"commonName": "authority", "isCA": True})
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
        return issue({"commonName": names[0], "dnsNames": names}, self.authority)

    def install(self, place, *arguments):
        objects = rendered("--values", EXAMPLE, "--set", f"{SMALL},currentCluster={place.name}", *arguments)
        place.secrets |= issue_all(objects, {"company-ca": self.authority})
        place.install(objects)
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
        return [deed for deed in deeds if deed["kind"] == "joined"]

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

    def test_the_certificates_of_init_and_a_password_command(self):
        written = self.network.folder / "init"
        places = ["--region", f"east={self.east.public}:7233", "--region", f"west={self.west.public}:7233"]
        run(meridian(), "init", written, *places, "--witness", f"witness={self.witness.public}:7300")
        command = {"command": "sh", "args": ["-c", "echo 'a$$b ${c}'"]}
        values = ["--set-json", f"{SQL}.passwordCommand={json.dumps(command)}", "--set", f"{SQL}.existingSecret="]
        values += ["--set", "server.replicaCount=1,server.tls.internode.secret=,server.tls.internode.generate=true"]
        for place in [self.east, self.west]:
            place.database("postgres.databases.svc", "a$$b ${c}")
        for place in self.network.places:
            place.secrets["frontend-tls"] = {file.name: file.read_text() for file in (written / place.name).iterdir()}
            self.install(place, *values)
        self.connected()
        self.fails_over()

    def test_the_platform_example_with_issued_certificates(self):
        # No identity provider runs here, so the commands in the pods present the clusters' certificates.
        permissions = {name: ["temporal-system:admin"] for name in ["east", "west"]}
        authorization = {"authorizer": "default", "claimMapper": "default", "certificatePermissions": permissions}
        values = ["--values", CHART / "examples/platform.yaml", "--set", "server.replicaCount=1,proxy.enabled=false"]
        values += ["--set", "server.tls.internode.gossipSecret=gossip"]
        values += ["--set-json", f"server.config.authorization={json.dumps(authorization)}"]
        for place in [self.east, self.west]:
            place.database("postgres.databases.svc", "a$b c")
        for place in self.network.places:
            del place.secrets["frontend-tls"]
            place.secrets["gossip"] = {"gossip.key": place.name * 8}
            self.install(place, *values)
        self.connected()
        self.fails_over()

    def test_single_processes_with_tokens_are_installed_in_reverse_and_upgraded(self):
        values = f"server.layout=single-process,{SQL}.driver=sqlite,server.tls.frontend.secret="
        values += ",server.config.clusterTokens.existingSecret=tokens,server.allowNoAuth=true"
        # Otherwise the chart sets this for the proxy, and restarts the server.
        values += r",server.dynamicConfig.frontend\.keepAliveMaxConnectionAge[0].value=5m"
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
