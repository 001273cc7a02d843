"""Two clusters of the real binary, started as operators start them."""

from pathlib import Path

from machine import tool

from harness import example_config, free_ports, is_ready, meridian, poll, run, start_meridian, write_config


class Cluster:
    """One of the examples, on ports of its own. `sql` is its database, if it is not a file."""

    def __init__(self, test, folder, name, command=(), sql=None):
        self.test, self.name, self.folder = test, name, Path(folder) / name
        self.command = command or [meridian()]
        self.folder.mkdir()
        self.grpc, self.http, self.metrics = free_ports(test, 3)
        write_config(self.folder / "cluster.yaml", example_config(name, [self.grpc, self.http, self.metrics], sql))
        self.address = f"127.0.0.1:{self.grpc}"
        self.start()

    def start(self):
        self.process = start_meridian(self.test, self.folder / "cluster.yaml", "server", program=self.command)
        poll(f"cluster {self.name}", lambda: is_ready(self.http))

    def stop(self):
        return self.process.stop()

    def kill(self):
        self.process.crash()

    def meridian(self, *arguments, **options):
        return run(meridian(), *arguments, "--address", self.address, **options)

    def temporal(self, *arguments, **options):
        return run(tool("temporal"), *arguments, "--address", self.address, **options)


def pair(test, folder, command=(), databases=(None, None)):
    """The clusters a and b, which know each other, and the namespace `shop`, active in a."""
    a, b = (Cluster(test, folder, name, command, sql) for name, sql in zip("ab", databases, strict=True))
    for here, there in [(a, b), (b, a)]:
        there = ["--frontend-address", there.address]
        here.temporal("operator", "cluster", "upsert", *there, "--enable-connection", "--enable-replication")
    both = ["--cluster", "a", "--cluster", "b", "--active-cluster", "a"]
    a.temporal("operator", "namespace", "create", "--global", *both, "--namespace", "shop")
    poll("the namespace in b", lambda: "shop" in b.temporal("operator", "namespace", "list"))
    return a, b
