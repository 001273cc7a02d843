"""What a stranger on the network gets from each socket on which the servers listen. The kernel names the sockets."""

import ipaddress
import secrets
import subprocess
import sys
import unittest

import machine
import yaml
from issuers import issue
from pods import Network

from harness import REPOSITORY, meridian, poll, postgres, run, start

HEALTH = {"/healthz", "/readyz", "/routable", "/grpc.health.v1.Health/Check"}
PAGES = ["/healthz", "/readyz", "/routable", "/metrics", "/", "/console/", "/api/v1/namespaces", "/api/v1/cluster-info"]
PAGES += ["/namespaces/shop/routable/x", "/api/v1/namespaces/shop/workflows"]
METHODS = ["/grpc.health.v1.Health/Check", "/temporal.api.workflowservice.v1.WorkflowService/ListNamespaces"]
# No service has this method. A server that says so has admitted the caller.
METHODS += ["/any.Service/Method"]
DATAGRAM = """
import socket, sys
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.settimeout(1)
    udp.sendto(bytes(200), (sys.argv[1], int(sys.argv[2])))
    udp.recv(1)
"""


class Exposure(unittest.TestCase):
    def setUp(self):
        self.network = Network(self)
        self.folder = self.network.folder
        _, self.stranger = self.network.host()
        self.hosts = {name: self.network.host() for name in "abw"}

    def init(self, *options):
        a, b, w = (f"{name}={address}:7233" for name, (address, _) in self.hosts.items())
        places = ["--region", a, "--region", b, "--witness", w]
        run(meridian(), "init", ".", *places, "-n", "shop", "--shards", "4", *options, cwd=self.folder)

    def serve(self, place, *arguments, host=None):
        name = host or place
        start(self, self.folder / place, *self.hosts[name][1], meridian(), *arguments, log=self.folder / f"{name}.log")

    def until_healthy(self):
        status = [*self.stranger, meridian(), "status", "--config-file", "operator/temporal.toml"]
        poll("a healthy deployment", lambda: "Nothing is down" in run(*status, cwd=self.folder, fails=None))

    def listeners(self, name):
        """The protocol and the port of each socket of a machine that is not on loopback."""
        lines = run(
            *self.hosts[name][1], machine.tool("ss"), "--no-header", "--listening", "--numeric", "--tcp", "--udp"
        )
        for protocol, _, _, _, local, *_ in (line.split() for line in lines.splitlines()):
            ip, _, port = local.rpartition(":")
            if ip == "*" or not ipaddress.ip_address(ip.strip("[]")).is_loopback:
                yield protocol, int(port)

    def answers(self, address, protocol, port):
        """The paths at which a caller without credentials is not turned away."""
        if protocol == "udp":
            asked = [*self.stranger, sys.executable, "-c", DATAGRAM, address, str(port)]
            return {"a datagram"} if subprocess.run(asked, capture_output=True, check=False).returncode == 0 else set()
        curl = [*self.stranger, "curl", "--disable", "--silent", "--insecure", "--noproxy", "*", "--max-time", "10"]
        curl += ["--write-out", "%{stderr}%{response_code}"]
        grpc = ["--http2-prior-knowledge", "--header", "content-type: application/grpc", "--data", ""]
        found = set()
        for scheme in ["http", "https"]:
            for options, paths in [([], PAGES), (grpc, METHODS)]:
                for path in paths:
                    command = [*curl, *options, f"{scheme}://{address}:{port}{path}"]
                    if subprocess.run(command, capture_output=True, check=False).stderr.startswith((b"2", b"3")):
                        found.add(path)
        return found

    def leaks(self):
        """For each socket, what a stranger gets besides health."""
        found = {}
        for name, (address, _) in self.hosts.items():
            for protocol, port in sorted(self.listeners(name)):
                answers = self.answers(address, protocol, port)
                print(f"{name} {protocol} {port}: {', '.join(sorted(answers)) or 'nothing'}")
                found[name, protocol, port] = answers - HEALTH
        return found

    def test_the_deployment_of_init(self):
        self.init()
        self.serve("w", "witness", "--config", "witness.yaml")
        for place in "ab":
            self.serve(place, "server", "--config", "cluster.yaml")
        self.until_healthy()
        leaks = self.leaks()
        self.assertGreaterEqual(len(leaks), 5)
        self.assertEqual(leaks, {socket: set() for socket in leaks})

    def test_a_region_of_several_processes(self):
        database, within = self.network.host()
        (self.folder / "postgres").mkdir()
        postgres(self, self.folder / "postgres", 5432, "secret", database, within)
        url = f"postgres://postgres:secret@{database}/postgres?sslmode=disable"
        poll("PostgreSQL", lambda: "set up" in run(*within, meridian(), "schema", "setup", "--store", url, fails=None))
        self.init("--store", f"a={url}")
        page = (REPOSITORY / "docs/start/production.md").read_text()
        example = next(it for it in page.split("```yaml\n") if "broadcastAddress: " in it).partition("```")[0]
        folder = self.folder / "a"
        config = yaml.safe_load((folder / "cluster.yaml").read_text())
        config["services"] = yaml.safe_load(example)["services"]
        config["global"]["membership"] = {"broadcastAddress": self.hosts["a"][0]}
        (folder / "open.yaml").write_text(yaml.safe_dump(config))
        for command in [["server", "--allow-no-auth", "--config"], ["validate-config"]]:
            refusal = run(meridian(), *command, "open.yaml", "--services", "history", cwd=folder, fails=True)
            self.assertRegex(refusal, "would bypass the frontend.*global.tls.internode.*global.allowOpenInternode")

        authority = issue({"commonName": "internode CA", "isCA": True})
        files = issue({"commonName": "internode", "dnsNames": ["internode"]}, authority)
        for file, text in (files | {"gossip": secrets.token_hex()}).items():
            (folder / f"internode-{file}").write_text(text)
        server = {"certFile": "internode-tls.crt", "keyFile": "internode-tls.key", "requireClientAuth": True}
        config["global"]["tls"]["internode"] = {
            "server": server | {"clientCaFiles": ["internode-ca.crt"]},
            "client": {"rootCaFiles": ["internode-ca.crt"], "serverName": "internode"},
        }
        for service in ["frontend", "history", "matching", "worker"]:
            host = "a" if service == "frontend" else service
            self.hosts[host] = self.hosts.get(host) or self.network.host()
            membership = {"broadcastAddress": self.hosts[host][0], "gossipKeyFile": "internode-gossip"}
            config["global"]["membership"] = membership
            (folder / f"{service}.yaml").write_text(yaml.safe_dump(config))
            self.serve("a", "server", "--config", f"{service}.yaml", "--services", service, host=host)
        self.serve("b", "server", "--config", "cluster.yaml")
        self.serve("w", "witness", "--config", "witness.yaml")
        self.until_healthy()
        leaks = self.leaks()
        self.assertGreaterEqual(len(leaks), 16)
        self.assertEqual(leaks, {socket: set() for socket in leaks})

    def test_an_open_server_needs_the_option_and_is_found(self):
        self.init("--metrics-ip", "0.0.0.0", "--no-authorization")
        file = self.folder / "a/cluster.yaml"
        config = yaml.safe_load(file.read_text())
        del config["global"]["tls"]
        file.write_text(yaml.safe_dump(config))
        for command in [["server", "--config"], ["validate-config"]]:
            refusal = run(*self.hosts["a"][1], meridian(), *command, file.name, cwd=file.parent, fails=True)
            self.assertRegex(refusal, "would have full access.*requireClientAuth.*--allow-no-auth")
        self.serve("a", "server", "--config", file.name, "--allow-no-auth")
        poll("the server", lambda: "/readyz" in self.answers(self.hosts["a"][0], "tcp", 7243))
        leaks = self.leaks()
        self.assertIn("/any.Service/Method", leaks["a", "tcp", 7233])
        self.assertIn("/api/v1/namespaces", leaks["a", "tcp", 7243])
        self.assertIn("/metrics", leaks["a", "tcp", 7253])


if __name__ == "__main__":
    unittest.main()
