"""The container without a container: its entry point as a plain script, and its files by the tools they are for."""

import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from machine import composed, image, tool

from harness import REPOSITORY, free_port, free_ports, meridian, page, poll, postgres, run, start

CONTAINER = REPOSITORY / "deploy/container"


def read(file):
    """A compose file as Docker understands it."""
    return json.loads(run(tool("compose-spec"), "--format=json", file, cwd=CONTAINER))


class Container(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.folder / "meridian").symlink_to(meridian())
        self.http, self.grpc, self.metrics = free_ports(self, 3)
        self.environment = {
            "PATH": f"{self.folder}:{os.environ['PATH']}",
            "MERIDIAN_TEMPLATE": str(CONTAINER / "template.yaml"),
            "TMPDIR": str(self.folder),
            "BIND_ON_IP": "127.0.0.1",
            "FRONTEND_GRPC_PORT": str(self.grpc),
            "FRONTEND_HTTP_PORT": str(self.http),
            "CLUSTER_RPC_ADDRESS": f"127.0.0.1:{self.grpc}",
            "PROMETHEUS_ENDPOINT": f"127.0.0.1:{self.metrics}",
        }

    def enter(self, *arguments, fails=False, **environment):
        """What the entry point prints."""
        return run(CONTAINER / "entrypoint", *arguments, fails=fails, env={**self.environment, **environment})

    def runs(self, *arguments, **environment):
        """It runs a server until it is asked to stop, and says when that is ready."""
        environment = {**self.environment, **environment}
        container = start(self, self.folder, CONTAINER / "entrypoint", *arguments, env=environment)
        ready = [CONTAINER / "entrypoint", "ready"]
        poll("the container", lambda: subprocess.call(ready, env=environment, stderr=subprocess.DEVNULL) == 0)
        self.assertIn("build_information", page(self.metrics, "/metrics")[1])
        status = self.enter("status", "--address", f"127.0.0.1:{self.grpc}")
        self.assertEqual(container.stop(), 0, "it drains itself")
        return status

    def test_it_runs_a_cluster_without_a_database(self):
        self.enter("ready", fails=True)
        self.assertIn("active", self.runs(DBNAME=str(self.folder / "cluster.db")))

    def test_it_prepares_and_uses_postgresql(self):
        port = free_port(self)
        password = 'a"b\\c$HOME ${HOME}@/:é'
        postgres(self, self.folder, port, password)
        database = {"DB": "postgres12", "POSTGRES_SEEDS": "127.0.0.1", "DB_PORT": str(port), "POSTGRES_PWD": password}
        database |= {"POSTGRES_USER": "postgres", "DBNAME": "postgres"}
        self.assertIn("was set up with schema version", self.enter("schema", **database))
        for update in ["true", "false"]:
            self.assertIn("has schema version", self.enter("schema", MERIDIAN_SCHEMA_UPDATE=update, **database))
        cluster = {"MERIDIAN_CLUSTER": "east", "MERIDIAN_INITIAL_FAILOVER_VERSION": "7"}
        self.assertRegex(self.runs("autosetup", **database, **cluster), r"east +7")

    def test_bad_input_is_named(self):
        for environment, said in [
            ({"DB": "oracle"}, "DB is oracle; there are sqlite, postgres12, postgres12_pgx, mysql8 and cassandra"),
            ({"DB": "cassandra", "CASSANDRA_SEEDS": "db"}, "set ENABLE_ES=true"),
            ({"ENABLE_ES": "true"}, "ES_SEEDS is missing"),
            ({"TEMPORAL_TLS_FRONTEND_CRT": "a.pem"}, "TEMPORAL_TLS_FRONTEND_CRT is not known"),
            ({"DB": "postgres12"}, "POSTGRES_SEEDS is missing"),
            ({"DB": "mysql8"}, "MYSQL_SEEDS is missing"),
            ({"LOG_LEVEL": "info\nx: y"}, "LOG_LEVEL has a line break"),
            ({"NUM_HISTORY_SHARDS": "many"}, "persistence.numHistoryShards"),
            ({"LOG_LEVEL": "loud"}, "log.level"),
            ({"BIND_ON_IP": "0.0.0.0"}, "TEMPORAL_ALLOW_NO_AUTH=true"),
        ]:
            with self.subTest(environment=environment):
                self.assertIn(said, self.enter(fails=True, **environment))

    def test_services_apart_get_their_ports(self):
        environment = {"DB": "mysql8", "MYSQL_SEEDS": "db", "MYSQL_USER": "me", "SERVICES": "history:matching"}
        (self.folder / "meridian").unlink()
        (self.folder / "meridian").write_text('#!/bin/sh\necho "$@"\ncat "$TEMPORAL_SERVER_CONFIG_FILE_PATH"\n')
        (self.folder / "meridian").chmod(0o755)
        shown = self.enter(**environment)
        command, config = shown.split("\n", 1)
        self.assertEqual(command, "server --services history,matching")
        (self.folder / "shown.yaml").write_text(config)
        run(meridian(), "validate-config", self.folder / "shown.yaml", "--services", "history,matching")

    def test_certificates_may_come_as_data(self):
        files = ["-keyout", self.folder / "key", "-out", self.folder / "certificate"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=active", *files)
        key, certificate = (run("base64", self.folder / name) for name in ["key", "certificate"])
        data = {"TEMPORAL_TLS_FRONTEND_CERT_DATA": certificate, "TEMPORAL_TLS_FRONTEND_KEY_DATA": key}
        environment = {**self.environment, **data, "DBNAME": str(self.folder / "cluster.db")}
        start(self, self.folder, CONTAINER / "entrypoint", env=environment)
        ready = [CONTAINER / "entrypoint", "ready"]
        poll("the container", lambda: subprocess.call(ready, env=environment, stderr=subprocess.DEVNULL) == 0)
        self.assertIn("requires TLS", self.enter("status", "--address", f"127.0.0.1:{self.grpc}", fails=True))

    def test_cassandra_and_a_search_engine_are_prepared_and_configured(self):
        (self.folder / "meridian").unlink()
        shows = '[ "$1" = server ] && cp "$TEMPORAL_SERVER_CONFIG_FILE_PATH" "$TMPDIR/shown.yaml"'
        (self.folder / "meridian").write_text(f'#!/bin/sh\n{shows}\necho "$* $MERIDIAN_STORE has no tables yet"\n')
        (self.folder / "meridian").chmod(0o755)
        environment = {"DB": "cassandra", "CASSANDRA_SEEDS": "one,two", "CASSANDRA_USER": "me", "KEYSPACE": "runs"}
        environment |= {"ENABLE_ES": "true", "ES_SEEDS": "search", "ES_SEC_VIS_INDEX": "next", "ES_VERSION": "v7"}
        said = self.enter("autosetup", **environment)
        self.assertIn("schema setup --replicas 1 cassandra://me:@one:9042,two:9042/runs ", said)
        self.assertIn("schema setup http://search:9200/next ", said)
        self.assertIn("ES_VERSION has no effect on the server", said)
        run(meridian(), "validate-config", self.folder / "shown.yaml")
        self.assertIn('hosts: "one,two"', (self.folder / "shown.yaml").read_text())
        run(REPOSITORY / "deploy/tls/certificates.sh", self.folder)
        said = self.enter("autosetup", **environment, ES_SCHEME="https", MERIDIAN_ES_CA=str(self.folder / "ca.pem"))
        self.assertRegex(said, r"schema setup https://search:9200/next\?caFile=%2F\S+ca.pem ")
        run(meridian(), "validate-config", self.folder / "shown.yaml")
        self.assertEqual((self.folder / "shown.yaml").read_text().count("ca.pem"), 2)

    def test_the_variables_of_a_database_server_never_end_in_sqlite(self):
        for seeds in "CASSANDRA_SEEDS", "POSTGRES_SEEDS", "MYSQL_SEEDS":
            self.assertIn(f"{seeds} is set, but DB is not", self.enter("start", fails=True, **{seeds: "db"}))
            self.enter("schema", DB="sqlite", **{seeds: "db"})

    def test_scripts_are_sound(self):
        run(tool("shellcheck"), CONTAINER / "entrypoint", REPOSITORY / "tests/packaging/fresh.sh")

    def test_docker_reads_the_dockerfile(self):
        self.assertEqual(run(tool("dockerfile"), CONTAINER / "Dockerfile"), "")


class Compose(unittest.TestCase):
    def test_one_cluster(self):
        self.assertEqual(set(read("compose.yaml")["services"]), {"meridian", "ui"})

    def test_two_clusters_can_meet(self):
        services = read("clusters.yaml")["services"]
        a, b = (services[name]["environment"] for name in "ab")
        for name in ["MERIDIAN_CLUSTER", "MERIDIAN_INITIAL_FAILOVER_VERSION", "CLUSTER_RPC_ADDRESS", "POSTGRES_SEEDS"]:
            self.assertNotEqual(a[name], b[name])

    def test_two_clusters_run_with_their_databases_and_a_witness(self):
        root = image(Path(self.enterContext(tempfile.TemporaryDirectory())))
        look = """
            export TEMPORAL_ADDRESS=a:7233
            sh /pair.sh
            sh /quorum.sh
            meridian failover default --to b
        """
        said = composed(root, read("clusters.yaml"), look)
        run(tool("haproxy"), "-c", "-f", root / "var/lib/meridian/haproxy.cfg")
        self.assertRegex(said, r"w +witness +witness:7300")
        self.assertRegex(said, r"default +automatic +a .* remote")
        self.assertIn("Namespace default failed over from a to b", said)

    def test_variables_are_those_of_the_entry_point(self):
        known = set(
            re.findall(
                r"[A-Z][A-Z0-9_]+", "".join((CONTAINER / name).read_text() for name in ["entrypoint", "template.yaml"])
            )
        )
        for file in ["compose.yaml", "clusters.yaml"]:
            for service in read(file)["services"].values():
                if service["image"] == "meridian" and "entrypoint" not in service:
                    self.assertLessEqual(set(service.get("environment", {})), known)

    def test_prometheus_and_the_witness_read_what_is_inside(self):
        configs = read("clusters.yaml")["configs"]
        with tempfile.TemporaryDirectory() as folder:
            prometheus = Path(folder) / "prometheus.yml"
            prometheus.write_text(
                configs["prometheus"]["content"].replace("/etc/prometheus", str(REPOSITORY / "deploy"))
            )
            self.assertIn("SUCCESS: 1 rule files found", run(tool("promtool"), "check", "config", prometheus))


if __name__ == "__main__":
    unittest.main()
