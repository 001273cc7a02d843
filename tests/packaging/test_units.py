"""The units of systemd. No systemd runs here, so what it would forbid is compared with what the server does."""

import re
import shutil
import socket
import sys
import tempfile
import unittest
from pathlib import Path

from clusters import Cluster
from machine import tool

from harness import PATIENCE, REPOSITORY, meridian, poll, run, start

UNITS = REPOSITORY / "deploy/packaging/systemd"
# What `systemd-analyze security` thinks of a unit: 0 is the safest, 10 has no protection.
EXPOSED = 1.5


def settings(unit):
    """The last value of each setting."""
    return dict(line.split("=", 1) for line in unit.read_text().splitlines() if "=" in line and line[0] != "#")


def allowed():
    """The calls that the units allow."""
    calls = set()
    for group in re.findall(r"^SystemCallFilter=(.*)$", (UNITS / "meridian.service").read_text(), re.MULTILINE):
        named = {name for part in group.lstrip("~").split() for name in members(part)}
        calls = calls - named if group.startswith("~") else calls | named
    return calls


def members(group):
    if not group.startswith("@"):
        return {group}
    lines = run(tool("systemd-analyze"), "syscall-filter", group).splitlines()[1:]
    names = [line.strip() for line in lines if line.strip() and not line.strip().startswith("#")]
    return {member for name in names for member in members(name)}


class Units(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_systemd_reads_them(self):
        theirs = Path("/lib/systemd/system")
        if not theirs.exists():
            self.skipTest("systemd is not installed, whose own units these need")
        units = self.folder / "lib/systemd/system"
        shutil.copytree(theirs, units, symlinks=True)
        shutil.copytree(UNITS, units, dirs_exist_ok=True)
        (units / "meridian@.service").rename(units / "meridian@history.service")
        (self.folder / "usr/bin").mkdir(parents=True)
        shutil.copy(meridian(), self.folder / "usr/bin/meridian")
        for program in "sh", "find":
            shutil.copy(shutil.which(program), self.folder / "usr/bin")
        for unit in [
            "meridian.service",
            "meridian@history.service",
            "meridian-witness.service",
            "meridian-backup.service",
        ]:
            said = run(tool("systemd-analyze"), "verify", "--man=no", f"--root={self.folder}", unit)
            self.assertEqual(said, "")
            limit = f"--threshold={round(EXPOSED * 10)}"
            run(tool("systemd-analyze"), "security", "--offline=yes", "--no-pager", limit, units / unit)
        for unit in ["meridian.socket", "meridian-backup.timer"]:
            self.assertEqual(run(tool("systemd-analyze"), "verify", "--man=no", f"--root={self.folder}", unit), "")

    def activated(self, cluster, port):
        """Start a server as systemd does: with the port as its fourth file, and a socket to say that it is ready."""
        script = f'LISTEN_PID=$$ LISTEN_FDS=1 NOTIFY_SOCKET={self.folder}/notify exec "$@" 3<&{port.fileno()}'
        server = [meridian(), "server", "--config", "cluster.yaml"]
        return start(self, cluster.folder, "bash", "-c", script, "bash", *server, pass_fds=[port.fileno()])

    def test_a_client_that_connects_between_two_servers_is_answered(self):
        cluster = Cluster(self, self.folder, "a")
        cluster.stop()
        port = self.enterContext(socket.create_server(("127.0.0.1", cluster.grpc)))
        told = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        told.bind(str(self.folder / "notify"))
        told.settimeout(PATIENCE)
        for name in ["first", "second"]:
            with socket.create_connection(port.getsockname(), PATIENCE) as early:
                early.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
                server = self.activated(cluster, port)
                self.assertEqual(told.recv(100), b"READY=1\n")
                self.assertEqual(early.recv(9)[3], 4, "the first frame has the server's settings")
            cluster.temporal("operator", "namespace", "create", "--namespace", name)
            self.assertEqual(server.stop(), 0)

    def test_a_socket_that_the_configuration_does_not_name_is_refused(self):
        cluster = Cluster(self, self.folder, "a")
        cluster.stop()
        with socket.create_server(("127.0.0.1", 0)) as port:
            self.assertEqual(self.activated(cluster, port).wait(PATIENCE), 1)
        self.assertIn("change ListenStream", (cluster.folder / "log").read_text())

    def test_the_server_does_nothing_that_they_forbid(self):
        may = allowed()
        self.assertIn("openat", may)
        self.assertNotIn("mount", may)
        traced = self.folder / "calls"
        cluster = Cluster(self, self.folder, "a", [tool("strace"), "-D", "-f", "-qq", "-o", traced, meridian()])
        cluster.temporal("operator", "namespace", "create", "--namespace", "shop")
        here = Path(__file__).resolve().parent
        load = start(self, self.folder, sys.executable, here / "load.py", "shop", cluster.address)
        third = ["workflow", "show", "-n", "shop", "-w", "load-3"]
        poll("load", lambda: "WorkflowExecutionCompleted" in cluster.temporal(*third, fails=None))
        load.stop()
        cluster.stop()
        calls = traced.read_text()
        self.assertEqual(set(re.findall(r"^\d+ +([a-z]\w+)\(", calls, re.MULTILINE)) - may, set())
        self.assertNotRegex(calls, r"PROT_WRITE\|PROT_EXEC", "MemoryDenyWriteExecute forbids it")
        families = set(re.findall(r"socket\((AF_\w+)", calls))
        self.assertLessEqual(families, set(settings(UNITS / "meridian.service")["RestrictAddressFamilies"].split()))


if __name__ == "__main__":
    unittest.main()
