"""A Temporal cluster as a replication peer: the published development server, with default replication settings.

That server takes its number of shards and its failover settings from the cluster record in its database. So it is
started once to create the database, the record is edited, and it is started again.
"""

import json
import sqlite3
import uuid
from contextlib import closing

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from temporalio.api.workflowservice.v1 import GetClusterInfoRequest

import harness
from harness import PROVISIONED, until

NAME = "active"
PROGRAMS = {
    "1.32": PROVISIONED / "python/bin/temporal",
    "1.29": PROVISIONED / "temporal-1.29/bin/temporal",
}
SETTINGS = {
    "frontend.enableServerVersionCheck": False,
    # By default it takes a minute to notice a peer.
    "system.clusterMetadataRefreshInterval": "1s",
    # A poll that began before a failover stays empty until it ends.
    "matching.longPollExpirationInterval": "3s",
    "matching.numTaskqueueReadPartitions": 1,
    "matching.numTaskqueueWritePartitions": 1,
    # Features of the application.
    "frontend.workerVersioningRuleAPIs": True,
    "system.enableDeploymentVersions": True,
}
KEPT_TABLES = ("schema_", "namespace", "cluster_metadata_info", "sqlite_", "queue_metadata", "executions_visibility_")


class Temporal:
    def __init__(self, folder, cleanup, options):
        self.folder, self.cleanup, self.options = folder, cleanup, options
        self.port, self.proxy_port, self.http_port, self.metrics_port = harness.free_ports(cleanup, 4)
        self.address = f"127.0.0.1:{self.port}"
        self.database = folder / "temporal.db"
        self.process = None
        self.more_settings = {}

    async def create(self, is_global):
        await self.start()
        self.stop()
        with closing(sqlite3.connect(self.database)) as database, database:
            # The first start had one shard.
            for (table,) in database.execute("select name from sqlite_master where type = 'table'").fetchall():
                if not table.startswith(KEPT_TABLES):
                    database.execute(f"delete from {table}")
        self.edit_record(shards=self.options.shards, id=str(uuid.uuid4()))
        if is_global:
            self.enable_global_namespaces()
        return await self.start()

    def enable_global_namespaces(self):
        """What Temporal itself writes when it first starts with `enableGlobalNamespace`."""
        self.edit_record(increment=10, initial_version=1, is_global=True)

    def edit_record(self, **fields):
        with closing(sqlite3.connect(self.database)) as database, database:
            (data,) = database.execute(
                "select data from cluster_metadata_info where cluster_name = ?", [NAME]
            ).fetchone()
            record = record_type().FromString(data)
            record.MergeFrom(type(record)(**fields))
            database.execute(
                "update cluster_metadata_info set data = ? where cluster_name = ?", [record.SerializeToString(), NAME]
            )

    async def start(self):
        command = [
            PROGRAMS[self.options.release],
            "server",
            "start-dev",
            "--headless",
            "--ip=127.0.0.1",
            "--log-level=warn",
        ]
        command += [f"--port={self.port}", f"--http-port={self.http_port}", f"--metrics-port={self.metrics_port}"]
        command += [
            f"--db-filename={self.database}",
            "--sqlite-pragma=journal_mode=wal",
            "--sqlite-pragma=synchronous=off",
        ]
        command += [f"--dynamic-config-value={key}={json.dumps(value)}" for key, value in self.settings().items()]
        self.launch(command)
        return await until("Temporal", lambda: connect(self.address))

    def settings(self):
        lanes = {"history.EnableReplicationTaskTieredProcessing": self.options.lanes == 2}
        return {**SETTINGS, **lanes, **self.more_settings}

    def launch(self, command):
        self.process = harness.start(self.cleanup, self.folder, *command, log="temporal.log")

    def stop(self):
        self.process.crash()


async def connect(address, **options):
    client = await harness.connect(address, **options)
    await client.workflow_service.get_cluster_info(GetClusterInfoRequest())
    return client


def record_type():
    """The fields of Temporal's cluster record that are edited. The others are kept as unknown fields."""
    field = descriptor_pb2.FieldDescriptorProto
    fields = [
        field(name="shards", number=2, type=field.TYPE_INT32),
        field(name="id", number=3, type=field.TYPE_STRING),
        field(name="increment", number=7, type=field.TYPE_INT64),
        field(name="initial_version", number=8, type=field.TYPE_INT64),
        field(name="is_global", number=9, type=field.TYPE_BOOL),
    ]
    message = descriptor_pb2.DescriptorProto(name="Record", field=fields)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(descriptor_pb2.FileDescriptorProto(name="record.proto", syntax="proto3", message_type=[message]))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Record"))
