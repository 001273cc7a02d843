"""Runs the commands of the guides as they are written, and compares what they print with what the guides show.

A `text` block shows the output of the `sh` block before it. Each of its lines must be printed, apart from the parts
that differ between runs. `…` stands for lines that are left out, or for the rest of a line.
"""

import asyncio
import itertools
import logging
import re
import shlex
import time
from dataclasses import dataclass, field

from temporalio import activity
from temporalio.exceptions import ApplicationError
from temporalio.worker import Worker

from harness import TESTS, expect, is_listening

from .deployment import Deployment
from .share_workflows import Order, echo

# IDs, numbers with their units of time, and whichever member has won the election.
VOLATILE = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}|\d+(\.\d+)?( (ms|s|min)\b)?|\w+(?= is the leader)")
# A second run of these commands changes nothing, so they are repeated until they print what the guide shows.
REPEATABLE = re.compile(r"--plan|meridian (status|doctor|policy|replication|quorum (status|journal))")


def stable(line):
    return " ".join(VOLATILE.sub("#", line).split())


@dataclass
class Step:
    heading: str
    commands: list[str]
    shown: list[str] = field(default_factory=list)

    def lines_missing_in(self, output):
        printed = [stable(line) for line in output.splitlines()]

        def is_printed(line):
            start, ellipsis, _ = stable(line).partition("…")
            return any(it.startswith(start) if ellipsis else it == start for it in printed)

        return [line for line in self.shown if line and not is_printed(line)]


def steps_of(page):
    steps, heading = [], None
    for title, language, block in re.findall(r"^#+ ([^\n]*)|^```(\w+)\n(.*?)^```", page, re.M | re.S):
        if title:
            heading = title
        elif language == "sh":
            steps.append(Step(heading, block.splitlines()))
        elif language == "text":
            expect(steps and not steps[-1].shown, f"this output follows no command:\n{block}")
            steps[-1].shown = block.splitlines()
    return steps


@activity.defn(name="echo")
async def broken_echo(text: str) -> str:
    raise ApplicationError("the database of the application is down")


class Guide(Deployment):
    """A test opens a page, and brings about the situation of each section before it follows that section."""

    def init_line(self, witness=True):
        """The guides show the default detection time."""
        return super().init_line(witness).replace(" --detection fast", "")

    def open(self, name, section=None):
        """Opens a page, or only one of its sections with their subsections."""
        page = (TESTS.parent / "docs/guides" / name).read_text()
        if section:
            (page,) = (part for part in re.split(r"(?m)^(?=## )", page) if part.startswith(f"## {section}\n"))
        self.steps = steps_of(page)
        for policies in re.findall(r"```yaml\n(policies:.*?)```", page, re.S):
            (self.folder / "a/policies.yaml").write_text(policies)

    def expect_end_of_page(self):
        self.assertEqual([step.commands for step in self.steps], [], "these commands were not run")

    async def follow(self, heading, at="b", count=None):
        """Sends the remaining commands of a section to the cluster `at`, or only the next `count` blocks of them."""
        steps = [step for step in self.steps if step.heading == heading][:count]
        self.assertTrue(steps, f"the section {heading!r} has no commands")
        for step in steps:
            self.steps.remove(step)
            if all(REPEATABLE.search(line) for line in step.commands):
                await self.eventually(step.commands, lambda step=step: self.take(step, at))
            else:
                await self.take(step, at)

    async def take(self, step, at):
        output = "".join([await self.run_line(line, at) for line in step.commands])
        missing = step.lines_missing_in(output)
        expect(not missing, f"the guide shows {missing}, but {step.commands} printed:\n{output}")

    async def run_line(self, line, at):
        """The command must succeed, or end with the exit code that its comment names."""
        if line.startswith(("meridian server", "meridian witness")):
            self.start("w" if "witness" in line else "a")
            return ""
        # No scheduled drill may start during the test.
        far_day = time.strftime("%a/", time.gmtime(time.time() + 3 * 86_400))
        line = re.sub(r"(?<=--window )[\w,]+/", far_day, line).replace("cluster-a.db", "meridian.db")
        names = {f"{name}.example:{7300 if name == 'w' else 7233}": name for name in "abw"}
        addresses = {shown: f"127.0.0.1:{self.ports[name][0]}" for shown, name in names.items()}
        for shown, real in addresses.items():
            line = line.replace(shown, real)
        done = await self.command(f"sh -c {shlex.quote(line)}", at, self.folder / "a")
        output = done.stderr + done.stdout
        expect(done.returncode == 0 or f"exit code {done.returncode}" in line, f"{line}: {done.returncode}\n{output}")
        for shown, real in addresses.items():
            output = output.replace(real, shown)
        return output.replace("meridian.db", "cluster-a.db").replace(far_day, "Sun/")

    async def until_printed(self, text, line):
        async def check():
            expect(text in (output := await self.output(line, "b")), output)

        await self.eventually(text, check)

    async def until_protected(self):
        await self.until_printed("Member failures tolerated: 1", "meridian quorum status")
        await self.until_printed("remote (replica: ", "meridian policy shop")

    async def until_listening(self, name):
        async def connect():
            expect(is_listening(self.ports[name][0]), f"{name} does not listen")

        await self.eventually(name, connect)

    async def until_ready(self, line, at="b"):
        await self.eventually(line, lambda: self.output(f"{line} --plan", at))

    def start(self, name):
        """The namespaces that a test registers are the guides' examples of those without automatic failover."""
        file, defaults = self.folder / name / "cluster.yaml", "deployment:\n  defaults: {mode: manual}\n"
        if file.exists() and defaults not in (text := file.read_text()):
            file.write_text(text.replace("deployment:\n", defaults))
        super().start(name)

    async def register(self, *namespaces):
        for name in namespaces:
            line = f"temporal operator namespace create -n {name} --global --cluster a --cluster b"
            await self.eventually(name, lambda line=line: self.output(line, "a"))
            await self.until_ready(f"meridian failover {name} --to b")

    async def until_written(self):
        async def write():
            expect(await self.write("a"), "a takes no write")

        await self.eventually("a write", write)

    async def write_and_replicate(self):
        await self.until_written()
        await self.eventually("its replication", lambda: self.output("meridian replication verify shop", "b"))

    def lose_disk(self, name):
        self.kill(name)
        for file in (self.folder / name).glob("*.db*"):
            file.unlink()

    async def workers(self, at, task=echo):
        logging.getLogger("temporalio").setLevel(logging.ERROR)
        return Worker(await self.client(at), task_queue="orders", workflows=[Order], activities=[task], identity=at)

    async def place_orders(self):
        client = await self.client("a")
        for number in itertools.count():
            await client.start_workflow(Order.run, id=f"order-{number}", task_queue="orders")
            await asyncio.sleep(0.05)

    async def follow_under_load(self, heading, at, **options):
        orders = asyncio.create_task(self.place_orders())
        try:
            await self.follow(heading, at, **options)
        finally:
            orders.cancel()


class Guides(Guide):
    async def test_failover(self):
        await self.output(self.init_line())
        self.variables["TEMPORAL_CONFIG_FILE"] = str(self.folder / "operator/temporal.toml")
        # The page creates the quorum by hand, so the configuration must declare none.
        for name in "ab":
            file = self.folder / name / "cluster.yaml"
            file.write_text(re.sub(r"(?m)^  (witnesses|policies):\n(    .*\n)*", "", file.read_text()))
            self.start(name)
        await self.register("shop")
        self.open("failover.md")
        await self.follow("Graceful failover")

        await self.output("meridian failover shop --to a")
        await self.write_and_replicate()
        self.kill("a")
        await self.follow("Forced failover")

        self.start("a")
        await self.until_healthy()
        await self.output("meridian failover shop --to a")
        await self.follow("Automatic failover", "a", count=1)
        await self.until_listening("w")
        await self.follow("Automatic failover", "a")
        await self.until_healthy()
        self.kill("a")
        await self.follow("After an automatic failover")

        self.start("a")
        await self.until_healthy()
        await self.register("bank", "billing")
        await self.until_ready("meridian failback a")
        await self.output("meridian failback a")
        for heading in "Groups", "Evacuate a cluster", "Fail back", "Policies":
            await self.follow(heading)
        self.expect_end_of_page()

    async def test_maintenance_and_drills(self):
        await self.deploy()
        await self.register("bank", "billing")
        self.open("maintenance.md")
        await self.follow("Check that a failover would work")
        await self.follow("Stop a majority for maintenance", "a")
        self.expect_end_of_page()

        await self.until_protected()
        self.open("drills.md")
        for heading in "Run a drill", "Schedule drills", "Keep the evidence":
            await self.follow(heading)
        self.expect_end_of_page()

    async def test_zero_rpo(self):
        await self.deploy("--durability local")
        self.open("zero-rpo.md")
        await self.follow("Turn it on")
        await self.until_protected()

        self.kill("b")
        await self.until_written()
        await self.follow("When the replica is missing", "a")

        self.kill("a")
        self.start("b")
        await self.follow("When the only current copy is lost")
        await self.follow("Bounded RPO")
        self.expect_end_of_page()

    async def test_split_namespaces(self):
        await self.deploy(places="ab")
        self.open("active-active.md")
        await self.follow("Place workflows by prefix", "a")
        await self.follow("Name placements", "a")

        self.kill("b")
        await self.follow("When a region is lost", "a", count=2)
        self.start("b")
        await self.until_ready("meridian failback b", "a")
        await self.follow("When a region is lost", "a")
        await self.follow("End the split", "a")
        await self.follow("Drills on a share", "a")

        # By default, each step of a canary lasts a minute.
        (step,) = self.steps
        step.commands[0] += " --observe 1s --max-observe 80s --min-tasks 4"
        async with await self.workers("a"), await self.workers("b"):
            await self.follow_under_load("Canary failover", "a")
        self.expect_end_of_page()

    async def restore_sqlite(self):
        """The runbook's restore is for PostgreSQL and systemd, so `test_runbook` follows that section."""
        self.steps = [step for step in self.steps if step.heading != "A restored database"]
        self.kill("a")
        await self.run_line("rm -f meridian.db-wal meridian.db-shm && cp backup.db meridian.db", "a")
        await self.run_line("meridian schema restored --store meridian.db", "a")
        self.start("a")
        await self.until_printed("The clusters are consistent.", "meridian replication verify bank")

    async def test_disaster_recovery(self):
        await self.deploy(has_links=True)
        await self.register("bank", "billing")
        await self.output("meridian group set payments bank billing")
        await self.output("meridian store backup --from a/meridian.db --to a/backup.db")
        await self.output("temporal workflow start -n bank --type T --task-queue q -w one", "a")
        self.open("disaster-recovery.md")

        async with await self.workers("a", broken_echo), await self.workers("b"):
            await self.follow_under_load("A region is up, but its workers fail", "b", count=1)
            await self.follow("A region is up, but its workers fail")

        await self.write_and_replicate()
        await self.until_protected()
        self.kill("a")
        await self.follow("A region is down")
        self.start("a")
        await self.follow("A region is back")

        self.cut_off("a", "b")
        await self.output("meridian failover bank --to b --force --yes", "b")
        for at in "ab":
            await self.output("temporal workflow signal -n bank -w one --name pay", at)
        self.links.heal()
        await self.follow("Split brain")
        await self.until_printed("reapplied", "meridian replication report bank")

        await self.restore_sqlite()
        await self.until_healthy()
        self.lose_disk("a")
        await self.output("meridian evacuate a --force --yes", "b")
        self.start("a")
        await self.follow("A lost database without a backup")

        await self.until_protected()
        # The witness goes first, so that the quorum cannot fail over between the two losses.
        for name in "wa":
            self.lose_disk(name)
        for name in "aw":
            self.start(name)
        await self.follow("A majority of the quorum is lost")
        self.expect_end_of_page()
        history = await self.output("temporal workflow show -n bank -w one", "a")
        self.assertEqual(history.count("WorkflowExecutionSignaled"), 2, history)
