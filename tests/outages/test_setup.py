"""`meridian init`, the proxy's configuration, and the page on the production set-up."""

import asyncio
import json
import os
import re
import shlex
import shutil
import ssl
from datetime import timedelta

from temporalio.api.workflowservice.v1 import PollWorkflowTaskQueueRequest

from harness import TESTS, expect, free_ports, postgres

from . import rights
from .deployment import Deployment, require


def on_one_machine(text):
    """Each place has a folder that stands for its machine. Commands run in a folder below it."""
    for path, folder in [("/etc/meridian", "etc"), ("/var/lib/meridian-backups", "backups")]:
        text = text.replace(path, f"../{folder}")
    return text.replace(" --group=meridian", "")


def settings_of(unit, key):
    text = on_one_machine((TESTS.parent / f"deploy/packaging/systemd/{unit}.service").read_text())
    return re.findall(rf"(?m)^{key}=-?(.*)", text)


class Production(Deployment):
    """The deployment of the page on the production set-up."""

    async def systemctl(self, name, units):
        """No systemd runs here, so this runs the commands of the units. The timer waits for the night."""
        folder = self.folder / f"machine-{name}/lib"
        for unit in (it for it in units if not it.endswith(".timer")):
            commands = settings_of(unit, "ExecStart") + settings_of(unit, "ExecStartPost")
            if settings_of(unit, "Type") != ["oneshot"]:
                self.spawn(name, *commands, folder)
                continue
            (variables,) = settings_of(unit, "Environment")
            script = f"set -ae; {variables}; " + "; ".join(commands).replace("$$", "$").replace("%%", "%")
            await self.output(f"sh -c {shlex.quote(script)}", folder=folder)

    async def follow_on(self, name, block):
        for line in block.splitlines():
            if line.startswith("systemctl"):
                await self.systemctl(name, [word for word in line.split() if word.startswith("meridian")])
            else:
                await self.output(f"sh -c {shlex.quote(line)}", folder=self.folder / f"machine-{name}/copied")

    def url(self, name, user="meridian", database="meridian"):
        return f"postgres://{user}:secret@127.0.0.1:{self.database_ports[name]}/{database}"

    def with_own_databases(self, script):
        return re.sub(r"postgres://\S*db\.(\w)\.example[^\s']*", lambda found: self.url(found[1]), script)

    async def start_databases(self):
        """Each region gets an empty database, whose owner has no further rights."""
        self.database_ports = dict(zip("ab", free_ports(self.cleanup, 2), strict=True))
        for name, port in self.database_ports.items():
            (folder := self.folder / f"postgres-{name}").mkdir()
            postgres(self.cleanup, folder, port, "secret")
            psql = f"psql {self.url(name, 'postgres', 'postgres')}"
            await self.eventually("PostgreSQL", lambda psql=psql: self.output(f"{psql} -c 'SELECT 1'"))
            await self.output(f"{psql} -c \"CREATE USER meridian PASSWORD 'secret'\"")
            await self.output(f"{psql} -c 'CREATE DATABASE meridian OWNER meridian'")

    async def follow_the_page(self):
        """Follows the page up to the first backup. Returns the operator's folder, and the commands for that backup."""
        require("postgresql", "haproxy")
        await self.start_databases()
        script = self.with_own_databases(on_one_machine((TESTS.parent / "docs/start/production.md").read_text()))
        script = re.sub(r"(\w)=\1\.example:\d+", lambda found: self.place(found[1]), script).replace("\\\n", "")
        init, region, witness, clients, backup = re.findall(r"```sh\n(.*?)```", script, re.S)

        await self.output(f"{init} --listen {self.proxy}")
        for name, block in [("b", region), ("w", witness), ("a", region)]:
            for folder in "etc", "lib", "backups":
                (self.folder / f"machine-{name}" / folder).mkdir(parents=True)
            shutil.copytree(self.folder / "prod" / name, self.folder / f"machine-{name}/copied")
            await self.follow_on(name, block)
        proxy, check = [line.partition("#")[::2] for line in clients.splitlines()]
        self.spawn("application", proxy[0], self.folder / proxy[1].split()[1].rstrip(","))
        operator = self.folder / check[1].split()[1]
        await self.eventually("the set-up", lambda: self.output(f"{check[0]} --exit-code", folder=operator))
        return operator, backup


class Setup(Production):
    async def test_the_page_leads_from_nothing_to_production(self):
        operator, backup = await self.follow_the_page()
        refused = await self.command(
            "temporal operator namespace delete -n shop -y --config-file temporal.toml", "a", operator
        )
        self.assertIn("namespace shop is protected from deletion", refused.stderr)
        self.variables["TEMPORAL_CONFIG_FILE"] = str(operator.parent / "application/temporal.toml")
        await self.eventually(
            "the proxy", lambda: self.output("temporal workflow start --type T --task-queue q -w one")
        )
        self.assertIn("requires the role", (await self.command("meridian policy")).stderr)
        await asyncio.to_thread(self.check_rights_of_application, operator.parent)

        self.variables["TEMPORAL_CONFIG_FILE"] = str(operator / "temporal.toml")
        await self.until_healthy()
        self.assertRegex(await self.output("meridian policy"), r"shop +automatic .* remote \(replica: b\)")
        self.assertIn("Nobody polls task queue q.", await self.output("meridian workflow pending -w one"))
        self.assertRegex(await self.output("meridian workflow top"), r"The database has \d+ .iB")
        self.assertEqual((await self.page("w", "/metrics", is_metrics=True))[0], 200)

        (stale := self.folder / "machine-a/backups/20200101T030000Z.db").touch()
        os.utime(stale, (0, 0))
        await self.follow_on("a", backup)
        (taken,) = stale.parent.iterdir()
        self.assertNotEqual(taken, stale)
        await self.output(f"meridian store check {taken}")

    def check_rights_of_application(self, deployment):
        methods = rights.methods(deployment / "application", self.ports["a"][0])
        self.assertGreater(len(methods), 150)
        own, other, witness = (
            rights.answered(deployment / "application", self.ports[place][0], methods, namespace)
            for place, namespace in [("a", "shop"), ("a", "bank"), ("w", "shop")]
        )
        self.assertEqual(witness, rights.HEALTH)
        self.assertEqual(other, rights.PUBLIC)
        self.assertEqual({it for it in own - rights.PUBLIC if not it.startswith("temporal.api.")}, set())
        names = {it.partition("/")[2] for it in own}
        self.assertLessEqual({"StartWorkflowExecution", "PollWorkflowTaskQueue", "ListWorkflowExecutions"}, names)
        self.assertEqual(names & rights.OF_ADMINISTRATORS, set())

    async def test_a_denial_between_members_is_reported_as_a_denial(self):
        await self.deploy("--authorization")
        self.kill("w")
        places = f"--region {self.place('a')} --region {self.place('b')} --witness x=127.0.0.1:1"
        await self.output(f"meridian init other {places} --ca-cert ca/ca.crt --ca-key ca/ca.key")
        own, other = (f"server: {{certFile: {at}tls.crt, keyFile: {at}tls.key}}" for at in ("", "../other/x/"))
        (file := self.folder / "w/witness.yaml").write_text(file.read_text().replace(own, other))
        self.start("w")

        async def is_reported():
            status = await self.output("meridian status", "a")
            expect("witness w runs, but calls are denied" in status and "has denied the calls of w" in status, status)

        await self.eventually("the denial", is_reported)

    async def test_nothing_is_overwritten_and_keys_are_private(self):
        (self.folder / "w").mkdir()
        self.assertIn("it exists; nothing was written", (await self.command(self.init_line())).stderr)
        self.assertEqual([path.name for path in self.folder.rglob("*")], ["w"])
        (self.folder / "w").rmdir()
        await self.output(f"{self.init_line()} --store a=mysql://me:hunter2@db/meridian?ssl-mode=REQUIRED")
        secrets = [path for path in self.folder.rglob("*.*") if re.search("PRIVATE KEY|hunter2", path.read_text())]
        self.assertEqual([path.stat().st_mode & 0o777 for path in secrets], [0o600] * 9, secrets)
        validated = await self.command("meridian validate-config cluster.yaml", folder=self.folder / "a")
        self.assertEqual((validated.returncode, validated.stderr), (0, ""))

    async def test_an_advised_command_works_for_a_name_that_means_something_to_a_shell(self):
        await self.deploy(places="ab")
        name, queue = "-x; touch y", "--it's $(touch z)"
        await self.output(shlex.join(["temporal", "operator", "namespace", "create", f"--namespace={name}"]), "a")
        await self.output(shlex.join(["meridian", "hold", f"--task-queue={queue}", "--reason=test", "--", name]), "a")

        async def advice():
            return [it["command"] for it in (await self.status("a"))["findings"] if it["check"] == "hold"]

        async def is_advised(count):
            expect(len(commands := await advice()) == count, commands)

        await self.eventually("the advice", lambda: is_advised(1))
        await self.output(shlex.join(["sh", "-c", *await advice()]), "a")
        await self.eventually("the release", lambda: is_advised(0))
        self.assertEqual([*self.folder.glob("[yz]")], [])

    async def test_haproxy_accepts_host_names_and_ipv6(self):
        require("haproxy")
        await self.output("meridian init . --region a=localhost:7233 --region b=[::1]:8233 -n shop")
        await self.output("haproxy -c -dW -f application/haproxy-b.cfg")

    async def test_mistakes_are_named(self):
        for options, error in [
            ("--region A=h:1", "--region A: the name is given twice"),
            ("--region ../c=h:1", "a name begins with a letter"),
            ("--region 'c=h x:1'", "neither a host name nor an IP address"),
            ("--region c=h:1 --region d=h:11", "--region d: port 11 of h is used twice"),
            ("--store c=postgres://me:hunter2@db/x", "--store must be NAME=URL"),
            ("--store a=postgres://me:hunter2@localhost", "databaseName"),
            ("--store a=postgres://me:hunter2@db/x", "add ?sslmode=verify-full"),
            ("--store a=oracle://me:hunter2@db/x", "--store a: expected"),
            ("--durability remote", "need a quorum"),
            ("--ca-cert none --ca-key none", "--ca-key none"),
        ]:
            said = (await self.command(f"{self.init_line(witness=False)} {options}")).stderr
            self.assertIn(error, said)
            self.assertNotIn("hunter2", said)
        self.assertEqual(list(self.folder.iterdir()), [])

    async def test_a_restart_keeps_what_an_operator_has_changed(self):
        require("openssl")
        await self.output("openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /O=acme/CN=CA")
        await self.deploy("--ca-cert ca.crt --ca-key ca.key --retry-activities", places="abw")
        self.assertFalse((self.folder / "ca").exists())
        self.assertIn("retries activities", await self.output("meridian policy shop --minimum-stay 1h"))
        self.kill("b")
        self.start("b")
        await self.until_healthy()
        self.assertIn(" 1h ", await self.output("meridian policy shop"))

    async def test_the_proxy_is_configured_from_the_deployment_and_a_drill_goes_through_it(self):
        require("haproxy")
        await self.deploy(places="ab")
        for at in "ab":
            printed = await self.output(f"meridian proxy-config --listen {self.proxy}", at)
            self.assertEqual(printed, (self.folder / f"application/haproxy-{at}.cfg").read_text())
        self.spawn("application", "haproxy -f haproxy-a.cfg")
        await self.output("temporal operator namespace create -n bank --global --cluster a --cluster b", "a")
        await self.output("meridian group set payments bank shop")
        await self.eventually("b to catch up", lambda: self.output("meridian failover bank --to b --plan"))
        drill = json.loads(await self.output(f"meridian drill run shop --to b --stay 1s --via {self.proxy} -o json"))
        self.assertEqual([it["namespace"] for it in drill["namespaces"]], ["bank", "shop"])
        self.assertTrue(all("application_recovery_seconds" in it for it in drill["namespaces"]), drill)
        scheduled = await self.command("meridian drill schedule later shop --to b --first-in 1d")
        self.assertIn("the first drill starts at", scheduled.stderr)

        keyboard, terminal = (self.cleanup.enter_context(os.fdopen(end, "r+b", 0)) for end in os.openpty())
        keyboard.write(b"n\n")
        declined = await self.command("meridian drill schedule now shop --to b", stdin=terminal)
        self.assertRegex(declined.stderr, "(?s)fails over now.*nothing was scheduled")

        self.kill("b")
        (file := self.folder / "b/cluster.yaml").write_text(file.read_text().replace("all-apis", "selected-apis"))
        self.start("b")
        await self.until_healthy()
        self.assertIn("the proxy needs all-apis-forwarding", (await self.command("meridian proxy-config", "b")).stderr)

    async def test_a_cluster_that_is_cut_off_ends_its_polls_and_sends_goaway(self):
        await self.deploy(has_links=True)
        tls = ssl.create_default_context(cafile=self.folder / "operator/ca.crt")
        tls.load_cert_chain(self.folder / "operator/tls.crt", self.folder / "operator/tls.key")
        tls.set_alpn_protocols(["h2"])
        reader, writer = await asyncio.open_connection("127.0.0.1", self.ports["a"][0], ssl=tls)
        self.cleanup.callback(writer.transport.abort)
        settings, goaway = 4, 7
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, settings, 0, 0, 0, 0, 0]))
        request = PollWorkflowTaskQueueRequest(namespace="shop", task_queue={"name": "idle"})
        service = (await self.client("a")).workflow_service
        poll = asyncio.create_task(service.poll_workflow_task_queue(request, timeout=timedelta(seconds=70)))
        self.cut_off("a")
        while (head := await reader.readexactly(9))[3] != goaway:
            await reader.readexactly(int.from_bytes(head[:3]))
        self.assertEqual(await reader.readexactly(8), b"\x7f\xff\xff\xff\0\0\0\0", "it is graceful")
        self.assertEqual((await poll).task_token, b"")
