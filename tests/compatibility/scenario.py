"""Fills a deployment with everything that its release can store, and records the release's responses about it."""

import math
import re
import time
from pathlib import Path

import batch_job
import shares
import undo
from deployment import ARCHIVE, Deployment
from servers import Cluster, Json, clock, command_json, payload, payloads, start_worker
from stores import Sqlite
from worker import DUE

from harness import eventually, page
from workflows import Workflow, connect, diverge, listed, move, register, set_clusters

DUE_SECONDS = int(DUE.total_seconds())
# The namespaces with synchronous replication, and the durability of each.
SYNCHRONOUS = {"payments": "remote", "ledger": "remote-or-wait"}
# The group of namespaces that an evacuation has moved from `b` to `a`.
EVACUATED = ["bank", "billing"]
# Since release 0.4, the workflows `deleted` and `hidden` stay on the disk of `a` while `b` is down.
HIDDEN_RUNS = 2
# The reason that the journal gives for `quorum rebuild`.
REBUILD_REASON = "the witness has lost its file"


def quarantine(workflow: Workflow, standby: Cluster, store: Sqlite) -> bytes:
    """Corrupt a run in the standby, so that its next signal is quarantined there. Returns the intact state."""
    workflow.at(standby).wait_for("WORKFLOW_EXECUTION_STARTED")
    standby.stop()
    sound = replace_state(store, workflow, b"\xff")
    standby.start()
    workflow.signal("note", "quarantined")
    wait_for_quarantine(standby, signals=1)
    return sound


def wait_for_quarantine(cluster: Cluster, signals: int) -> list[str]:
    """The quarantined tasks, once they hold the given number of signals. They may include a resent task."""

    def complete() -> list[str]:
        tasks = cluster.meridian("replication", "quarantine", "list")["tasks"]
        found = {event["event"] for task in tasks for event in task["events"] if "signal" in event["type"].lower()}
        assert len(found) == signals, tasks
        return [task["task"] for task in tasks]

    return eventually("tasks in quarantine", complete)


def replace_state(store: Sqlite, workflow: Workflow, state: bytes) -> bytes:
    where = "WHERE row IN (SELECT row FROM name WHERE workflow = ? AND length(run) = 16)"
    with store.connect() as database:
        ((before,),) = database.execute(f"SELECT state FROM run {where}", [workflow.id])
        database.execute(f"UPDATE run SET state = ? {where}", [state, workflow.id])
    return before


class Scenario:
    """`shop` is active in `a`, `standby` in `b`, and `local` is in `a` alone. The quorum decides about `reports`.

    Workers poll the task queue `main` during the recording, and `later` only in the tests. Only this class
    polls `manual` and `buffered`.
    """

    def __init__(self, deployment: Deployment) -> None:
        self.deployment, self.a, self.b = deployment, deployment.a, deployment.b
        self.task_queues = ["shop/main", "local/main"]
        # The parts of expected.json.
        self.calls: list[Json] = []
        self.commands: list[Json] = []
        self.open_runs: list[Json] = []
        self.handles: Json = {}

    def record(self, folder: Path) -> Json:
        """Write the stores into a folder. Returns what they must contain."""
        deployment, a, b = self.deployment, self.a, self.b
        for store in deployment.stores.values():
            store.setup()
        if deployment.since("0.3"):
            self.expired_run()
        a.start()
        b.start()
        connect(a, b)
        register("shop", a, b, description="Orders", ownerEmail="shop@example.com", data={"team": "orders"})
        register("standby", b, a)
        register("local", a, **(self.archival() if deployment.since("0.2") else {}))
        if deployment.since("0.3"):
            self.restore()
        self.conflict()
        if deployment.since("0.2"):
            self.task_queues += ["shop/payments", "shop/versioned"]
        worker = start_worker(a, *self.task_queues)
        self.closed_workflows()
        self.open_workflows()
        if deployment.since("0.2"):
            self.search_attributes()
            self.children_and_updates()
            self.schedules_and_jobs()
            self.nexus_and_versions()
            self.archive()
            self.quorum()
        if deployment.since("0.5"):
            self.rebuild_quorum()
            undo.prepare(a, b)
            batch_job.prepare(a, b)
        if deployment.since("0.3"):
            self.evacuation()
        if deployment.since("0.4"):
            shares.split_manually(a, b)
            self.bounded_loss()
        self.replication_backlog()
        worker.stop()
        self.buffered_signal()
        self.ask()
        if deployment.since("0.5"):
            self.handles["job_interrupted"] = batch_job.interrupt(a)
        if deployment.since("0.2") and deployment.kind != "cassandra":
            command_json("store", "backup", "--from", deployment.stores["a"].url, "--to", folder / "backup.db")
        if not deployment.since("0.5"):
            a.stop()
        if deployment.witness:
            deployment.witness.stop()
        deployment.dump(folder)
        if deployment.since("0.3") and deployment.kind == "sqlite":
            self.unfinished_recovery(folder)
        later = ["shop/later", "shop/buffered", "standby/later", *(["bank/later"] if deployment.since("0.3") else [])]
        return {
            "stopped": math.ceil(time.time()),
            "due": DUE_SECONDS,
            "task_queues": [*self.task_queues, *later],
            "calls": self.calls,
            "commands": self.commands,
            "open_runs": self.open_runs,
            "handles": self.handles,
        }

    def shop(self, workflow_id: str) -> Workflow:
        return Workflow(self.a, "shop", workflow_id)

    def expect(self, workflow: Workflow, *result: str) -> None:
        """Note the result that an open run must have after the signal `finish`, once everything is due."""
        execution = workflow.describe()["workflowExecutionInfo"]["execution"]
        self.open_runs.append({"namespace": workflow.namespace, **execution, "result": result})

    def note_call(self, method: str, **request: object) -> Json:
        answer = self.a.call(method, **request)
        self.calls.append({"method": method, "request": request, "answer": answer})
        return answer

    def note_command(self, *arguments: str) -> None:
        self.commands.append({"arguments": arguments, "answer": self.a.meridian(*arguments)})

    def expired_run(self) -> None:
        """A run that closed two days ago, after `b` had left its namespace. `a` keeps a tombstone, `b` an open copy."""
        a, b = self.a, self.b
        past = clock(time.time() - 2 * 86_400, frozen=False)
        a.start(past)
        b.start(past)
        connect(a, b)
        register("expiring", a, b, days=1)
        expired = Workflow(a, "expiring", "expired").start(queue="nobody")
        expired.at(b).wait_for("WORKFLOW_EXECUTION_STARTED")
        set_clusters("expiring", a)
        expired.call("TerminateWorkflowExecution")
        b.stop()
        a.stop()

    def restore(self) -> None:
        """Cluster `a` is marked as restored from a backup, and recovers with the help of `b`."""
        a = self.a
        eventually("the end of the retention", Workflow(a, "expiring", "expired").is_absent)
        before = self.shop("before-restore").start("wait", queue="later")
        before.at(self.b).wait_for("WORKFLOW_EXECUTION_STARTED")
        a.stop()
        eventually("the mark", lambda: command_json("schema", "restored", "--store", self.deployment.stores["a"].url))
        a.start()
        before.signal("note", "restored")
        self.expect(before, "restored")
        eventually("the resync", lambda: a.meridian("failover", "shop", "--to", "b", "--plan"))

    def unfinished_recovery(self, folder: Path) -> None:
        """The backup, after a server has started on it and has waited in vain for `b`."""
        a, store = self.a, Sqlite()
        store.load(folder / "backup.db")
        a.config["persistence"]["datastores"]["default"] = store.datastore
        a.start()
        wait_for_recovery_to_block(a)
        a.stop()
        store.dump(folder / "recovering.db")

    def evacuation(self) -> None:
        a, b = self.a, self.b
        for namespace in EVACUATED:
            register(namespace, b, a, data={"tier": "gold"})
        self.expect(Workflow(b, "bank", "evacuated").start("activity", queue="later"), "activity")
        b.meridian("group", "set", "money", *EVACUATED)
        b.meridian("evacuate", "b", "--label", "tier=gold", "--max-pause", "60s")
        # No test's clock reaches this window.
        day = time.strftime("%a", time.gmtime(time.time() + 3 * 86_400))
        a.meridian(
            "drill", "schedule", "weekly", "shop", "--to", "b", "--every", "7d", "--window", f"{day}/02:00-04:00"
        )

    def synchronous_replication(self) -> None:
        for namespace, durability in SYNCHRONOUS.items():
            register(namespace, self.a, self.b)
            self.a.meridian("policy", namespace, "--mode", "automatic", "--order", "a,b", "--durability", durability)
            wait_for_replica(self.a, namespace, "b")
            Workflow(self.a, namespace, "confirmed").start("wait", queue="nobody")

    def bounded_loss(self) -> None:
        """The options of a policy that release 0.4 has added."""
        self.a.meridian("policy", "reports", "--max-lag", "30s")

    def hidden_run(self) -> None:
        """A run that `b` has never seen, and that is deleted. Its rows wait until `b` has had its events."""
        hidden = self.shop("hidden").start("activity")
        hidden.result()
        hidden.call("DeleteWorkflowExecution")
        eventually("the deletion", hidden.is_absent)
        eventually("the hidden runs", lambda: hidden_runs(self.a, "shop") == HIDDEN_RUNS)

    def conflict(self) -> None:
        diverged = self.shop("diverged").start("wait", queue="later")
        diverge(diverged, self.b)
        move("shop", self.a)
        self.expect(diverged, "won", "lost")

    def closed_workflows(self) -> None:
        memo = {"fields": {"note": payload("größer als 1 €")}}
        self.shop("completed").start("activity", "local_activity", "short_timer", "patch", memo=memo).result()
        self.shop("failed").start("fail").wait_for("WORKFLOW_EXECUTION_FAILED")
        self.shop("timed-out").start(queue="nobody", workflowRunTimeout="1s").wait_for("WORKFLOW_EXECUTION_TIMED_OUT")
        self.shop("terminated/ü").start("wait").wait_until_idle().call("TerminateWorkflowExecution", reason="too late")
        cancelled = self.shop("cancelled").start("timer").wait_until_idle()
        cancelled.call("RequestCancelWorkflowExecution", reason="not wanted")
        cancelled.wait_for("WORKFLOW_EXECUTION_CANCELED")

    def open_workflows(self) -> None:
        a = self.a
        signalled = self.shop("signalled").start("patch", "wait").wait_until_idle()
        signalled.call("SignalWorkflowExecution", signalName="note", input=payloads("once"), requestId="signal-once")
        self.expect(signalled.wait_until_idle(), "patched True", "once")
        self.expect(self.shop("timer").start("timer").wait_until_idle(), "fired")
        self.expect(self.shop("first-task").start("activity", queue="later"), "activity")
        self.expect(self.shop("delayed").start("activity", workflowStartDelay=f"{DUE_SECONDS}s"), "activity")
        self.expect(self.shop("queued-activity").start("queued_activity").wait_until_idle(), "queued")
        self.expect(
            Workflow(a, "local", "local").start("activity", "wait").wait_for("WORKFLOW_TASK_COMPLETED", 2), "activity"
        )
        self.expect(Workflow(self.b, "standby", "standby").start("activity", queue="later"), "activity")

        retried = self.shop("retried-activity").start("retried_activity").wait_until_idle()
        eventually("a failed attempt", lambda: retried.describe()["pendingActivities"][0]["attempt"] == 2)
        self.expect(retried, "attempt 2")

        started = self.shop("started-activity").start("manual_activity")
        token = a.call("PollActivityTaskQueue", namespace="shop", taskQueue={"name": "manual"})["taskToken"]
        a.call("RecordActivityTaskHeartbeat", namespace="shop", taskToken=token, details=payloads("half"))
        self.handles["activity_token"] = token
        self.expect(started, "by its token")

        continued = self.shop("continued").start("continue_as_new")
        eventually("the next run", lambda: len(listed(a, "shop", "WorkflowId = 'continued'")) == 2)
        self.expect(continued.wait_until_idle())

        reset = self.shop("reset").start("wait").wait_until_idle()
        reset.signal("note", "reapplied")
        reset.wait_until_idle().call("ResetWorkflowExecution", workflowTaskFinishEventId=4, reason="a mistake")
        self.expect(reset.wait_until_idle(), "reapplied")

    def search_attributes(self) -> None:
        values = {
            "Customer": ("KEYWORD", "Ada"),
            "Remark": ("TEXT", "leave it at the door"),
            "Amount": ("INT", 7),
            "Weight": ("DOUBLE", 1.5),
            "Express": ("BOOL", True),
            "Deadline": ("DATETIME", "2030-01-02T03:04:05Z"),
            "Tags": ("KEYWORD_LIST", ["fragile", "gift"]),
        }
        types = {name: f"INDEXED_VALUE_TYPE_{kind}" for name, (kind, _) in values.items()}
        self.a.call("AddSearchAttributes", namespace="shop", searchAttributes=types)
        fields = {"indexedFields": {name: payload(value) for name, (_, value) in values.items()}}
        self.expect(self.shop("attributes").start("upsert", "wait", searchAttributes=fields).wait_until_idle())

    def children_and_updates(self) -> None:
        parent = self.shop("parent").start("children").wait_for("CHILD_WORKFLOW_EXECUTION_STARTED", 2)
        self.expect(parent.wait_until_idle(), "children activity fired")
        self.expect(self.shop("parent-open-child").wait_until_idle(), "fired")
        updated = self.shop("updated").start("wait").wait_until_idle()
        for name, stage in (("add", "COMPLETED"), ("add_at_the_end", "ACCEPTED")):
            updated.call(
                "UpdateWorkflowExecution",
                waitPolicy={"lifecycleStage": f"UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_{stage}"},
                request={
                    "meta": {"updateId": name, "identity": "client"},
                    "input": {"name": name, "args": payloads(name)},
                },
            )
        self.expect(updated.wait_until_idle(), "add", "add_at_the_end")

    def schedules_and_jobs(self) -> None:
        a = self.a
        daily = {"interval": "86400s", "phase": f"{(int(time.time()) + DUE_SECONDS) % 86_400}s"}
        start = {"workflowType": {"name": "Steps"}, "taskQueue": {"name": "main"}, "input": payloads(["activity"])}
        schedule = {"spec": {"interval": [daily]}, "action": {"startWorkflow": {"workflowId": "scheduled", **start}}}
        now = {"triggerImmediately": {}}
        a.call("CreateSchedule", namespace="shop", scheduleId="daily", schedule=schedule, initialPatch=now)
        query = "TemporalScheduledById = 'daily' AND ExecutionStatus = 'Completed'"
        eventually("the schedule's first run", lambda: listed(a, "shop", query))

        due = time.gmtime(time.time() + DUE_SECONDS)
        self.expect(self.shop("cron").start("activity", cronSchedule=f"{due.tm_min} {due.tm_hour} * * *"), "activity")

        a.call(
            "StartActivityExecution",
            namespace="shop",
            activityId="standalone",
            activityType={"name": "echo"},
            taskQueue={"name": "later"},
            input=payloads("standalone"),
            startToCloseTimeout="600s",
        )

        treated = self.shop("batched").start("wait").wait_until_idle()
        query = "WorkflowId = 'batched'"
        eventually("the run in lists", lambda: listed(a, "shop", query))
        signal = {"signal": "note", "input": payloads("batch"), "identity": "client"}
        job = {"namespace": "shop", "jobId": "job"}
        a.call("StartBatchOperation", **job, visibilityQuery=query, reason="a notice", signalOperation=signal)
        eventually("the job", lambda: a.call("DescribeBatchOperation", **job)["state"].endswith("COMPLETED"))
        self.expect(treated.wait_until_idle(), "batch")

    def nexus_and_versions(self) -> None:
        a = self.a
        target = {"worker": {"namespace": "shop", "taskQueue": "payments"}}
        a.call("CreateNexusEndpoint", spec={"name": "payments", "target": target})
        caller = self.shop("nexus-caller").start("nexus_operation").wait_for("NEXUS_OPERATION_STARTED")
        self.expect(caller.wait_until_idle(), "operation fired")
        self.expect(self.shop("nexus-handler").wait_until_idle(), "fired")

        current = {"namespace": "shop", "deploymentName": "shop", "buildId": "1"}
        eventually("the worker's version", lambda: a.call("SetWorkerDeploymentCurrentVersion", **current))
        self.expect(self.shop("pinned").start("wait", queue="versioned").wait_until_idle())

        queue = {"namespace": "shop", "taskQueue": "configured"}
        limit = {"rateLimit": {"requestsPerSecond": 5}, "reason": "a slow partner"}
        a.call("UpdateTaskQueueConfig", **queue, taskQueueType="TASK_QUEUE_TYPE_ACTIVITY", updateQueueRateLimit=limit)
        token = a.call("GetWorkerVersioningRules", **queue).get("conflictToken", "")
        rule = {"rule": {"targetBuildId": "7"}}
        a.call("UpdateWorkerVersioningRules", **queue, conflictToken=token, insertAssignmentRule=rule)
        rule = {
            "id": "pause",
            "activityStart": {"predicate": "ActivityType = 'other'"},
            "actions": [{"activityPause": {}}],
        }
        a.call("CreateWorkflowRule", namespace="shop", spec=rule)

    @staticmethod
    def archival() -> Json:
        kinds = ("history", "visibility")
        states = {f"{kind}ArchivalState": "ARCHIVAL_STATE_ENABLED" for kind in kinds}
        return states | {f"{kind}ArchivalUri": ARCHIVE for kind in kinds}

    def archive(self) -> None:
        """A run that is in the archive alone."""
        archived = Workflow(self.a, "local", "archived").start("activity")
        archived.result()
        execution = archived.describe()["workflowExecutionInfo"]["execution"]
        eventually("the archive", lambda: len(list(self.a.folder.glob("archive/**/*.json"))) == 2)
        archived.call("DeleteWorkflowExecution")
        eventually("the deletion", archived.is_absent)
        self.note_call("GetWorkflowExecutionHistory", namespace="local", execution=execution)
        self.note_call(
            "ListArchivedWorkflowExecutions", namespace="local", query="WorkflowId = 'archived'", pageSize=10
        )

    def quorum(self) -> None:
        a, witness = self.a, self.deployment.witness
        register("reports", a, self.b)
        drill = ["--to", "b", "--stay", "100ms", "--reason", "an audit", "--approved-by", "auditor"]
        self.note_command("drill", "show", a.meridian("drill", "run", "reports", *drill)["id"])
        witness.start()
        a.meridian("quorum", "add", "b")
        eventually("the witness to be added", lambda: a.meridian("quorum", "add", "--witness", witness.address))
        wait_for_quorum(a)
        policy = ["--mode", "automatic", "--order", "a,b", "--minimum-stay", "10m", "--reason", "nobody is on call"]
        a.meridian("policy", "reports", *policy)

    def rebuild_quorum(self) -> None:
        """The witness loses its file while `b` is down. `a` founds a new quorum, which both join when they return."""
        a, b, witness = self.a, self.b, self.deployment.witness
        b.stop()
        witness.stop()
        for file in witness.folder.glob("witness.db*"):
            file.unlink()
        eventually("the rebuild", lambda: a.meridian("quorum", "rebuild", "--yes", "--reason", REBUILD_REASON))
        b.start()
        witness.start()
        wait_for_quorum(a)

    def replication_backlog(self) -> None:
        """Stop `b` with a task in quarantine, and write what it is still to be sent."""
        a, b, store = self.a, self.b, self.deployment.stores["b"]
        for namespace in ("shop", "standby"):
            eventually("equal clusters", lambda name=namespace: a.meridian("replication", "verify", name)["same"])
        deleted = [self.shop("deleted").start(queue="nobody")] if self.deployment.since("0.3") else []
        for workflow in deleted:
            workflow.at(b).wait_for("WORKFLOW_EXECUTION_STARTED")
        damaged = self.shop("quarantined").start("wait", queue="later")
        sound = quarantine(damaged, b, store)
        if self.deployment.since("0.3"):
            self.synchronous_replication()
            if self.deployment.since("0.4"):
                self.a.meridian("policy", "ledger", "--replica-timeout", "3s", "--allow-data-loss")
                shares.split_under_the_quorum(a, b)
            # A majority would give up the synchronous replica once `b` is down.
            self.deployment.witness.stop()
        b.stop()
        replace_state(store, damaged, sound)
        self.expect(damaged, "quarantined")
        for workflow in deleted:
            workflow.call("DeleteWorkflowExecution")
            eventually("the deletion", workflow.is_absent)
        if self.deployment.since("0.4"):
            self.hidden_run()
        self.shop("unsent-closed").start("activity").result()
        self.expect(
            self.shop("unsent-open").start("activity", "wait").wait_for("WORKFLOW_TASK_COMPLETED", 2), "activity"
        )
        a.call("UpdateNamespace", namespace="shop", updateInfo={"data": {"unsent": "yes"}})

    def buffered_signal(self) -> None:
        """A signal behind a workflow task that has started. This is last, because the task times out in two minutes."""
        workflow = self.shop("buffered").start("wait", queue="buffered")
        self.a.call("PollWorkflowTaskQueue", namespace="shop", taskQueue={"name": "buffered"})
        workflow.signal("note", "buffered")
        self.expect(workflow, "buffered")

    def ask(self) -> None:
        """Record the responses of `a`. The tests repeat the same requests."""
        if "a-visibility" in self.deployment.stores:
            # An index that is apart shows changes later. This was the last one, and all shards write at the same pace.
            eventually("the lists", lambda: listed(self.a, "shop", "WorkflowId = 'buffered'"))
            time.sleep(2)
        self.note_call("ListClusters")
        for namespace in self.note_call("ListNamespaces")["namespaces"]:
            name = namespace["namespaceInfo"]["name"]
            self.note_call("DescribeNamespace", namespace=name)
            if name == batch_job.NAMESPACE:
                continue  # The job is about to change these runs.
            self.note_call("CountWorkflowExecutions", namespace=name, query="GROUP BY ExecutionStatus")
            for run in self.note_call("ListWorkflowExecutions", namespace=name).get("executions", []):
                self.note_call("GetWorkflowExecutionHistory", namespace=name, execution=run["execution"])
                self.note_call("DescribeWorkflowExecution", namespace=name, execution=run["execution"])
        for current in ("continued", "reset"):
            self.note_call("DescribeWorkflowExecution", namespace="shop", execution={"workflowId": current})
        self.note_command("workflow", "tree", "-n", "shop", "-w", "diverged")
        self.note_command("replication", "report", "shop")
        # Of the caveats only that of the restore is stored. The others depend on which peers are in contact.
        for caveat in self.commands[-1]["answer"].pop("caveats", []):
            if caveat["kind"] == "restored":
                self.handles["restore"] = {key: caveat[key] for key in ("kind", "cluster", "time")}
        queries = ["ExecutionStatus = 'Running'", "WorkflowId = 'reset'", "TaskQueue = 'later'"]
        if self.deployment.since("0.2"):
            queries += ["Customer = 'Ada'", "Remark = 'door'", "Amount > 41", "Weight < 2", "Express = true"]
            queries += ["Deadline > '2030-01-01T00:00:00Z'", "Tags = 'gift'"]
            self.ask_since_0_2()
        if self.deployment.since("0.3"):
            for line in ("evacuate b --watch", "group list", "drill schedules"):
                self.note_command(*line.split())
            for namespace in SYNCHRONOUS:
                wait_for_replica(self.a, namespace, "b")
        if self.deployment.since("0.4"):
            for namespace in (shares.MANUAL, shares.GOVERNED):
                self.note_command("placement", namespace)
        if self.deployment.since("0.5"):
            for line in undo.COMMANDS:
                self.note_command(*line.split())
        for query in queries:
            assert self.note_call("ListWorkflowExecutions", namespace="shop", query=query), query

    def ask_since_0_2(self) -> None:
        update = {"workflowExecution": {"workflowId": "updated"}, "updateId": "add"}
        activities = {"taskQueueType": "TASK_QUEUE_TYPE_ACTIVITY", "reportConfig": True}
        for method, request in {
            "ListSearchAttributes": {},
            "PollWorkflowExecutionUpdate": {"updateRef": update},
            "DescribeSchedule": {"scheduleId": "daily"},
            "ListSchedules": {},
            "DescribeActivityExecution": {"activityId": "standalone", "includeInput": True},
            "ListActivityExecutions": {},
            "DescribeBatchOperation": {"jobId": "job"},
            "DescribeWorkerDeployment": {"deploymentName": "shop"},
            "DescribeTaskQueue": {"taskQueue": {"name": "configured"}, **activities},
            "GetWorkerVersioningRules": {"taskQueue": "configured"},
            "ListWorkflowRules": {},
        }.items():
            assert self.note_call(method, namespace="shop", **request), method
        self.note_call("ListNexusEndpoints")
        for line in ("quorum status", "quorum journal", "policy", "drill list"):
            self.note_command(*line.split())


def wait_for_recovery_to_block(cluster: Cluster) -> None:
    """Wait until a restored cluster says that `shop` waits for `b`."""

    def waits() -> bool:
        waiting = cluster.meridian("status")["catching_up"]
        return any(one["namespace"] == "shop" and "b" in one["waits_for"] for one in waiting)

    eventually("the restored cluster to wait for its peer", waits)


def hidden_runs(cluster: Cluster, namespace: str) -> int:
    """How many deleted or expired runs a cluster keeps for its peers."""
    _, text = eventually("the metrics", lambda: page(cluster.metrics, "/metrics"))
    return sum(map(int, re.findall(rf'(?m)^erasure_waiting_runs\{{.*namespace="{namespace}".*\}} (\d+)', text)))


def wait_for_replica(cluster: Cluster, namespace: str, replica: str | None) -> None:
    """Wait until the quorum names this synchronous replica, or none."""

    def is_named() -> bool:
        (policy,) = cluster.meridian("policy", namespace)["policies"]
        assert policy["confirmed_by"] == replica, policy
        return True

    eventually(f"the synchronous replica of {namespace}", is_named)


def wait_for_quorum(cluster: Cluster) -> Json:
    """Wait until all three members are voters and in contact."""

    def complete() -> Json:
        status = cluster.meridian("quorum", "status")
        assert status["leader"] and status["spare"] == 1 and all(one["votes"] for one in status["members"]), status
        return status

    return eventually("a quorum of three", complete)
