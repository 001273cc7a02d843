"""Runs the services of a compose file as Docker would, without Docker: in one Debian, and a network without a way out.

    python composed.py ROOT FILE PROGRAM

ROOT is a Debian with the package and what the Dockerfile adds. FILE is a compose file as JSON, with everything filled
in. PROGRAM is a shell script that runs when all services do. Its output and its exit code are those of this program.

A container has an address of its own. Here that is one of the loopback network, and each server binds to it alone.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

PATIENCE = 60
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Service:
    """A service of the file."""

    def __init__(self, root, name, address, about):
        self.root, self.name, self.about = root, name, about
        self.environment = {
            "PATH": PATH,
            **{key: str(value) for key, value in (about.get("environment") or {}).items()},
        }
        self.image = about["image"].split(":")[0]
        self.address = address
        if self.image == "meridian":
            self.environment |= {"BIND_ON_IP": address, "PROMETHEUS_ENDPOINT": f"{address}:9090"}
            if "SERVICES" in self.environment:
                self.environment["TEMPORAL_BROADCAST_ADDRESS"] = address

    def start(self):
        entry = self.about.get("entrypoint") or ["entrypoint"]
        command = [*entry, *(self.about.get("command") or ["start"] * (entry == ["entrypoint"]))]
        if self.image == "postgres":
            return self.start_database()
        return subprocess.Popen(self.within(*command), env=self.environment)

    def within(self, *command):
        """The command as the user of the container, in its root."""
        return ["chroot", "--userspec=meridian:meridian", self.root, *command]

    def start_database(self):
        """PostgreSQL of this machine, with what its image makes of the environment."""
        programs = sorted(Path("/usr/lib/postgresql").glob("*/bin"))[-1]
        folder = self.root / "tmp" / self.name
        folder.mkdir()
        secret = folder / "password"
        secret.write_text(self.environment["POSTGRES_PASSWORD"])
        subprocess.run(["chown", "-R", "postgres", folder], check=True)
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        owner = ["-U", self.environment["POSTGRES_USER"], f"--pwfile={secret}", "-A", "scram-sha-256", "--no-sync"]
        quiet = {"stdout": subprocess.DEVNULL, "cwd": "/"}
        subprocess.run([*user, programs / "initdb", "-D", folder / "data", *owner], check=True, **quiet)
        create = f"CREATE DATABASE {self.environment['POSTGRES_DB']};\n"
        alone = [*user, programs / "postgres", "--single", "-D", folder / "data", "postgres"]
        subprocess.run(alone, input=create.encode(), check=True, **quiet)
        listen = ["-h", self.address, "-k", folder, "-c", "fsync=off"]
        return subprocess.Popen([*user, programs / "postgres", "-D", folder / "data", *listen], cwd="/")

    def wait(self, condition, process):
        """Until others may depend on it."""
        deadline = time.monotonic() + PATIENCE
        while condition != "service_started":
            if condition == "service_completed_successfully":
                if process.wait(PATIENCE):
                    sys.exit(f"{self.name} has failed")
                return
            ready = ["entrypoint", "ready"]
            if self.image != "meridian" or not subprocess.call(
                self.within(*ready), env=self.environment, stderr=subprocess.DEVNULL
            ):
                return
            if time.monotonic() > deadline or process.poll() is not None:
                sys.exit(f"{self.name} does not become healthy")
            time.sleep(0.2)


def main(root, file, program):
    root = Path(root)
    composed = json.loads(Path(file).read_text())
    # The monitoring services have their own tests, and their binaries are not installed here.
    known = ("meridian", "postgres", "temporalio/admin-tools")
    wanted = {name: about for name, about in composed["services"].items() if about["image"].startswith(known)}
    hosts = {name: f"127.0.1.{number}" for number, name in enumerate(wanted, 1)}
    (root / "etc/hosts").write_text("".join(f"{address} {name}\n" for name, address in hosts.items()))
    for about in wanted.values():
        for config in about.get("configs") or []:
            target = root / config["target"].lstrip("/")
            target.parent.mkdir(exist_ok=True)
            target.write_text(composed["configs"][config["source"]]["content"])
    services = {name: Service(root, name, hosts[name], about) for name, about in wanted.items()}
    running = {}
    while len(running) < len(services):
        for name, service in services.items():
            needs = service.about.get("depends_on") or {}
            if name not in running and all(need in running for need in needs):
                for need, how in needs.items():
                    services[need].wait(how["condition"], running[need])
                running[name] = service.start()
    for name, process in running.items():
        if "entrypoint" in services[name].about and services[name].about["entrypoint"]:
            services[name].wait("service_completed_successfully", process)
    os.environ["PATH"] = PATH
    sys.exit(subprocess.call(["chroot", root, "bash", "-euc", program]))


if __name__ == "__main__":
    main(*sys.argv[1:])
