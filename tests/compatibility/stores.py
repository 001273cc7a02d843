"""Databases and indexes of every kind: each is made empty, dumped to a file, and loaded from one.

A database server is started when it is first needed, and lasts as long as the process.
"""

import contextlib
import functools
import http.client
import itertools
import json
import re
import shutil
import sqlite3
import time
import unittest
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

from servers import Json, command_json
from support import PROCESS

import harness
from harness import PROVISIONED, REPOSITORY, eventually

NAMES = (f"store{number}" for number in itertools.count(1))
PASSWORD = "secret"

# In these counters a store notes its file or database, by which a server notices a restored backup.
FORGET_LOCATION = "UPDATE counter SET value = 0 WHERE counter = 6; DELETE FROM counter WHERE counter IN (7, 10);"


class Store(ABC):
    """An empty store. `url` names it to commands, and `datastore` in a configuration."""

    url: str
    datastore: Json
    suffix: str

    def setup(self) -> None:
        command_json("schema", "setup", "--store", self.url)

    def migrate(self) -> None:
        """What the documents tell an operator to do between two releases."""
        command_json("schema", "update", "--store", self.url)

    @abstractmethod
    def dump(self, file: Path) -> None: ...

    @abstractmethod
    def load(self, file: Path) -> None: ...

    @abstractmethod
    def forget_location(self) -> None:
        """Let a loaded dump pass for the original, as in an upgrade in place, and not for a restored backup."""

    @abstractmethod
    def schema(self) -> set[str]:
        """Its columns and indexes."""


class Sqlite(Store):
    suffix = ".db"

    def __init__(self, file: Path | None = None) -> None:
        self.url = str(file or harness.temporary_folder(PROCESS) / "store.db")
        self.datastore = {"sql": {"pluginName": "sqlite", "databaseName": self.url}}

    def setup(self) -> None:
        """The server creates the file."""

    def migrate(self) -> None:
        """The server upgrades the file when it opens it."""

    def dump(self, file: Path) -> None:
        self.copy(self.url, file)

    def load(self, file: Path) -> None:
        self.copy(file, self.url)

    @staticmethod
    def copy(source: str | Path, target: str | Path) -> None:
        """A process that has stopped may have left a part of the data in the write-ahead log."""
        shutil.copy(source, target)
        if Path(f"{source}-wal").exists():
            shutil.copy(f"{source}-wal", f"{target}-wal")

    def forget_location(self) -> None:
        with self.connect() as database:
            database.executescript(FORGET_LOCATION)

    def schema(self) -> set[str]:
        query = """
            SELECT t.name, c.name, c.type, c."notnull", c.pk FROM sqlite_master t, pragma_table_info(t.name) c
            UNION SELECT i.tbl_name, i.name, c.name, c.seqno, 0 FROM sqlite_master i, pragma_index_info(i.name) c"""
        with self.connect() as database:
            return {" ".join(map(str, row)) for row in database.execute(query)}

    def has_workflow(self, workflow: str) -> bool:
        with self.connect() as database:
            return bool(database.execute("SELECT 1 FROM name WHERE workflow = ?", [workflow]).fetchall())

    def connect(self) -> contextlib.closing[sqlite3.Connection]:
        return contextlib.closing(sqlite3.connect(self.url, isolation_level=None))


class Postgresql(Store):
    suffix = ".sql"

    def __init__(self) -> None:
        port, name = self.server(), next(NAMES)
        server = f"postgres://postgres:{PASSWORD}@127.0.0.1:{port}"
        self.url = f"{server}/postgres"
        eventually("PostgreSQL", lambda: self.sql("SELECT 1"))
        self.sql(f"CREATE DATABASE {name}")
        self.url = f"{server}/{name}"
        login = {"connectAddr": f"127.0.0.1:{port}", "user": "postgres", "password": PASSWORD, "maxConns": 4}
        self.datastore = {"sql": {"pluginName": "postgres12", "databaseName": name, **login}}

    @staticmethod
    @functools.cache
    def server() -> int:
        port = harness.free_port(PROCESS)
        harness.postgres(PROCESS, harness.temporary_folder(PROCESS), port, PASSWORD)
        return port

    def sql(self, text: str) -> str:
        return harness.run(harness.tool("psql"), "-XqAt", "-v", "ON_ERROR_STOP=1", self.url, input=text)

    def dump(self, file: Path) -> None:
        text = harness.run(harness.tool("pg_dump"), "--no-owner", "--no-privileges", self.url)
        # Without comments and settings that depend on the version of pg_dump.
        file.write_text(re.sub(r"(?m)^(--|\\(un)?restrict |SET transaction_timeout).*\n", "", text))

    def load(self, file: Path) -> None:
        self.sql(file.read_text())

    def forget_location(self) -> None:
        self.sql(FORGET_LOCATION)

    def schema(self) -> set[str]:
        query = """
            SELECT table_name, column_name, data_type, is_nullable FROM information_schema.columns
            WHERE table_schema = 'public';
            SELECT indexdef FROM pg_indexes WHERE schemaname = 'public'"""
        return set(self.sql(query).splitlines())


class Mariadb(Store):
    suffix = ".sql"

    def __init__(self) -> None:
        port, self.name = self.server(), next(NAMES)
        self.login = ["--no-defaults", "--host=127.0.0.1", f"--port={port}", "--user=meridian", f"-p{PASSWORD}"]
        harness.run(harness.tool("mariadb"), *self.login, input=f"CREATE DATABASE {self.name}")
        self.url = f"mysql://meridian:{PASSWORD}@127.0.0.1:{port}/{self.name}"
        login = {"connectAddr": f"127.0.0.1:{port}", "user": "meridian", "password": PASSWORD, "maxConns": 4}
        self.datastore = {"sql": {"pluginName": "mysql8", "databaseName": self.name, **login}}

    @staticmethod
    @functools.cache
    def server() -> int:
        port = harness.free_port(PROCESS)
        user = f"GRANT ALL ON *.* TO meridian IDENTIFIED BY '{PASSWORD}'"
        harness.mariadb(PROCESS, harness.temporary_folder(PROCESS), port, user)
        return port

    def sql(self, text: str) -> str:
        return harness.run(harness.tool("mariadb"), *self.login, "--skip-column-names", self.name, input=text)

    def dump(self, file: Path) -> None:
        harness.run(harness.tool("mariadb-dump"), *self.login, "--skip-comments", "--hex-blob", "-r", file, self.name)

    def load(self, file: Path) -> None:
        self.sql(file.read_text())

    def forget_location(self) -> None:
        self.sql(FORGET_LOCATION)

    def schema(self) -> set[str]:
        query = """
            SELECT table_name, column_name, column_type, is_nullable FROM information_schema.columns
            WHERE table_schema = DATABASE();
            SELECT table_name, index_name, seq_in_index, column_name FROM information_schema.statistics
            WHERE table_schema = DATABASE()"""
        return set(self.sql(query).splitlines())


def java_server(name: str) -> int:
    """Start a script of tests/scratch_servers. Returns its port."""
    installed = PROVISIONED / name
    is_installed = (installed / "version").exists()
    if not any(Path("/usr/lib/jvm").glob("*17*/bin/javac")) or not (is_installed or shutil.which("mvn")):
        raise unittest.SkipTest("needs Java 17 and Maven (Debian: openjdk-17-jdk-headless maven)")
    if not is_installed:
        raise unittest.SkipTest(f"{name} is not installed: run tests/provision.sh")
    port, folder = harness.free_port(PROCESS), harness.temporary_folder(PROCESS)
    process = harness.start(
        PROCESS, folder, REPOSITORY / "tests/scratch_servers" / name, "run", installed, port, "data"
    )
    eventually(name, lambda: process.poll() is not None or harness.is_listening(port), seconds=600)
    assert process.poll() is None, f"{name} does not start:\n{(folder / 'log').read_text()}"
    return port


class Cassandra(Store):
    """A dump has the statements that create the tables, and their rows in Cassandra's JSON."""

    suffix = ".json"

    def __init__(self) -> None:
        (port, self.session), self.name = self.server(), next(NAMES)
        replication = "{'class': 'NetworkTopologyStrategy', 'replication_factor': 1}"
        self.session.execute(f"CREATE KEYSPACE {self.name} WITH replication = {replication}")
        self.url = f"cassandra://127.0.0.1:{port}/{self.name}"
        self.datastore = {"cassandra": {"hosts": "127.0.0.1", "port": port, "keyspace": self.name, "timeout": "60s"}}

    @staticmethod
    @functools.cache
    def server() -> tuple[int, Any]:
        port = java_server("cassandra")
        from cassandra.cluster import Cluster

        patient = {"connect_timeout": 120, "control_connection_timeout": 120}
        driver = Cluster(["127.0.0.1"], port, protocol_version=4, schema_metadata_enabled=False, **patient)
        session = PROCESS.enterContext(driver).connect()
        session.default_timeout = 120
        return port, session

    def dump(self, file: Path) -> None:
        tables = []
        for table in self.session.execute(f"DESCRIBE KEYSPACE {self.name}"):
            if table.type == "keyspace":
                continue
            name = f"{self.name}.{table.name}"
            rows = [{"row": json.loads(row[0])} for row in self.session.execute(f"SELECT JSON * FROM {name}")]
            regular = next(column for column in self.columns() if column[0] == table.name and column[3] == "regular")
            times = self.session.execute(f"SELECT writetime({regular[1]}) FROM {name}")
            for row, (written,) in zip(rows, times, strict=True):
                # Meridian numbers some writes itself. Times of day are left to the machine that loads the dump.
                if written is not None and abs(written / 1e6 - time.time()) > 86_400:
                    row["timestamp"] = written
            tables.append(
                {"name": table.name, "create": table.create_statement.replace(name, table.name), "rows": rows}
            )
        file.write_text(json.dumps(tables, indent=1))

    def load(self, file: Path) -> None:
        self.session.set_keyspace(self.name)
        for table in json.loads(file.read_text()):
            self.session.execute(table["create"])
            for row in table["rows"]:
                # A partition that has nothing but static columns is read as one row without clustering columns.
                values = json.dumps({column: value for column, value in row["row"].items() if value is not None})
                using = f"USING TIMESTAMP {row['timestamp']}" if "timestamp" in row else ""
                self.session.execute(f"INSERT INTO {table['name']} JSON %s DEFAULT UNSET {using}", [values])

    def forget_location(self) -> None:
        counters = f"FROM {self.name}.records WHERE part = 'cluster' AND kind = 0"
        (key,) = [row.key for row in self.session.execute(f"SELECT key {counters}") if row.key[-1] == 6]
        self.session.execute(f"DELETE {counters} AND key = %s", [key])

    def schema(self) -> set[str]:
        return {" ".join(map(str, column)) for column in self.columns()}

    def columns(self) -> list[tuple[Any, ...]]:
        query = (
            "SELECT table_name, column_name, type, kind, position FROM system_schema.columns WHERE keyspace_name = %s"
        )
        return list(self.session.execute(query, [self.name]))


class OpenSearch(Store):
    """A dump has the settings and the mapping of the index, and its documents with their versions."""

    suffix = ".json"

    def __init__(self) -> None:
        self.port, self.name = self.server(), next(NAMES)
        self.url = f"http://127.0.0.1:{self.port}/{self.name}"
        url = {"scheme": "http", "host": f"127.0.0.1:{self.port}"}
        self.datastore = {"elasticsearch": {"url": url, "indices": {"visibility": self.name}}}
        eventually("OpenSearch", lambda: self.ask("GET", "/_cluster/health?wait_for_status=yellow"))

    @staticmethod
    @functools.cache
    def server() -> int:
        return java_server("opensearch")

    def ask(self, method: str, path: str, *lines: Json) -> Json:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=120)) as connection:
            body = "".join(json.dumps(line) + "\n" for line in lines)
            connection.request(method, path, body, {"content-type": "application/json"})
            answer = connection.getresponse()
            text = answer.read().decode()
        assert answer.status < 300, f"{method} {path}: {text}"
        return json.loads(text)

    def dump(self, file: Path) -> None:
        ((name, index),) = self.ask("GET", f"/{self.name}").items()
        for generated in ("creation_date", "provided_name", "uuid", "version"):
            del index["settings"]["index"][generated]
        self.ask("POST", f"/{self.name}/_refresh")
        hits = self.ask("GET", f"/{self.name}/_search?size=10000&version=true")["hits"]["hits"]
        dump = {
            "suffix": name.removeprefix(self.name),
            "alias": index.pop("aliases")[self.name],
            "index": index,
            "documents": [{key: hit[key] for key in ("_id", "_version", "_source")} for hit in hits],
        }
        file.write_text(json.dumps(dump, indent=1))

    def load(self, file: Path) -> None:
        dump = json.loads(file.read_text())
        self.ask("PUT", f"/{self.name}{dump['suffix']}", {**dump["index"], "aliases": {self.name: dump["alias"]}})
        lines = []
        for document in dump["documents"]:
            which = {"_id": document["_id"], "version": document["_version"], "version_type": "external"}
            lines += [{"index": which}, document["_source"]]
        answer = self.ask("POST", f"/{self.name}/_bulk?refresh=true", *lines)
        assert not answer["errors"], answer

    def forget_location(self) -> None:
        """An index does not note where it is."""

    def schema(self) -> set[str]:
        (index,) = self.ask("GET", f"/{self.name}/_mapping").values()
        return {
            f"{name} {json.dumps(field, sort_keys=True)}" for name, field in index["mappings"]["properties"].items()
        }
