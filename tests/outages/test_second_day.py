"""`meridian certificates`, `meridian extend`, and their guides."""

import asyncio
import itertools
import json
import shutil
import uuid

from temporalio.client import Client
from temporalio.envconfig import ClientConfig
from temporalio.service import RPCError
from temporalio.worker import Worker

import harness
from harness import expect

from . import test_guides
from .deployment import Deployment, require
from .share_workflows import Inbox


def contents(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


class Guides(test_guides.Guide):
    """The commands change `prod`. Servers and clients run in folders of their own, to which the test copies."""

    def start(self, name):
        kind = "witness --config witness.yaml" if name in "wx" else "server --config cluster.yaml"
        self.spawn(name, f"meridian {kind}")

    async def run_line(self, line, at):
        for name in "cx":
            line = line.replace(f"{name}={name}.example:{7300 if name == 'x' else 7233}", self.place(name))
            line = line.replace(f"{name}.example:{7300 if name == 'x' else 7233}", f"127.0.0.1:{self.ports[name][0]}")
        done = await self.command(line, at)
        expect(done.returncode == 0, f"{line}: {done.returncode}\n{done.stderr}{done.stdout}")
        return done.stderr + done.stdout

    def copy(self, name):
        """Returns whether a file has changed. The servers look for changes more often than by default."""
        (folder := self.folder / name).mkdir(exist_ok=True)
        has_changed = False
        for file, content in contents(self.folder / "prod" / name).items():
            content = content.replace(b"\n  tls:\n", b"\n  tls:\n    refreshInterval: 200ms\n")
            if not (folder / file).exists() or (folder / file).read_bytes() != content:
                (folder / "arriving").write_bytes(content)
                (folder / "arriving").rename(folder / file)
                has_changed = True
        return has_changed

    def logged(self, name, text):
        return (self.folder / f"{name}.log").read_text().count(text)

    async def deliver(self, names, text="new certificates are used"):
        """Copies one folder at a time. After each, new connections to both regions must work."""
        for name in names:
            before = self.logged(name, text) if name in self.ports else None
            self.assertTrue(self.copy(name), name)

            async def is_used(name=name, before=before):
                expect(before is None or self.logged(name, text) > before, f"{name} has not logged {text!r}")

            await self.eventually("the reload", is_used)
            if name == "application":
                await self.restart_application()
            for at in "ab":
                await self.start_idle_workflow(await self.client(at))

    async def start_idle_workflow(self, client):
        await client.start_workflow(Inbox.run, id=(name := str(uuid.uuid4())), task_queue="nobody")
        self.started.add(name)

    async def connect(self, folder):
        file = str(self.folder / folder / "temporal.toml")
        return await Client.connect(**ClientConfig.load_client_connect_config(config_file=file, disable_env=True))

    async def restart_application(self):
        """Like a rolling restart: the calls of the old client end before the next stage begins."""
        self.application = await self.connect("application")
        self.worker.client = self.application
        await asyncio.gather(*self.calls)

    async def call(self, name):
        try:
            inbox = await self.application.start_workflow(Inbox.run, id=name, task_queue="inboxes")
            self.started.add(name)
            await inbox.signal(Inbox.add, name)
            self.signalled.add(name)
        except RPCError as error:
            self.failures.append(f"{name}: {error}")

    async def load(self):
        """Each call waits for the one before it, so that a busy machine is not overloaded."""
        for number in itertools.count():
            self.calls.append(asyncio.create_task(self.call(f"inbox-{number}")))
            await asyncio.shield(self.calls[-1])
            await asyncio.sleep(0.2)

    async def test_certificates_and_members_change_under_load_and_then_the_first_region_is_lost(self):
        require("haproxy")
        self.ports |= {name: harness.free_ports(self.cleanup, 4) for name in "cx"}
        await self.output(self.init_line().replace("init .", "init prod") + " --authorization")
        self.variables["TEMPORAL_CONFIG_FILE"] = str(self.folder / "operator/temporal.toml")
        for name in "a", "b", "w", "application", "operator":
            self.copy(name)
        shutil.copytree(self.folder / "operator", self.folder / "former")
        for name in "abw":
            self.start(name)
        self.spawn("application", "haproxy -W -f haproxy-a.cfg")
        await self.until_protected()
        await self.until_healthy()
        await self.eventually("the proxy", lambda: self.output(f"meridian status --address {self.proxy}"))
        self.calls, self.failures, self.signalled = [], [], set()
        self.application = await self.connect("application")
        self.worker = Worker(self.application, task_queue="inboxes", workflows=[Inbox])
        async with self.worker:
            load = asyncio.create_task(self.load())
            self.cleanup.callback(load.cancel)
            await self.change_certificates()
            await self.add_members()
            await self.until_printed("remote (replica: ", "meridian policy shop")
            await self.until_healthy()
            await asyncio.gather(*self.calls)
            self.assertEqual(self.failures, [])
            before = len(self.signalled)

            self.kill("a")

            async def progress():
                expect(len(self.signalled) > before + 5, self.failures[-3:])

            await self.eventually("calls after the loss", progress)
            load.cancel()
            await asyncio.gather(*self.calls)
            for name in self.signalled:
                self.assertEqual(await self.application.get_workflow_handle(name).result(), name)
        self.assertIn("nothing lost", (await self.command("meridian status", "b")).stdout)
        await self.eventually("the copy in c", lambda: self.output("meridian replication verify shop --to c", "b"))
        survivor = await self.client("c")
        for name in self.started:
            await survivor.get_workflow_handle(name).describe()
        print(f"{before} starts and signals before the loss, none failed; all {len(self.started)} starts survive")

    async def change_certificates(self):
        self.open("tls.md", "Renew certificates and rotate the CA")
        await self.follow("See what expires")
        await self.follow("Renew")
        await self.deliver(["a", "application", "w", "operator", "b"])

        await self.follow("Issue a certificate for a team")
        self.copy("billing")
        await self.start_idle_workflow(await self.connect("billing"))
        refused = await self.command("meridian policy --config-file billing/temporal.toml")
        self.assertIn("requires the role", refused.stderr)

        for order in "b application w a operator", "w a operator application b", "application operator b a w":
            await self.follow("Rotate the CA", count=1)
            await self.deliver(order.split())
        self.expect_end_of_page()
        former = "--tls-cert-path former/tls.crt --tls-key-path former/tls.key --tls-ca-path operator/ca.crt"
        refused = await self.command(f"meridian status --disable-config-file {former} --address {self.proxy}")
        self.assertIn("does not accept the certificate", refused.stderr)

    async def add_members(self):
        self.open("topology.md", "Add a region or a witness")
        await self.follow("Add a region", count=1)
        self.copy("c")
        self.start("c")
        await self.until_listening("c")

        async def blames_tls():
            early = await self.command(f"meridian cluster add 127.0.0.1:{self.ports['c'][0]}", "a")
            expect("requires TLS, but the caller has no entry for it" in early.stderr, early.stderr)

        await self.eventually("the error of a step that comes too early", blames_tls)
        await self.deliver(["w", "b", "operator", "a"], "a new entry of")
        await self.follow("Add a region")
        self.copy("application")
        await self.output(f"kill -USR2 {self.processes['application'].pid}")

        await self.follow("Add a witness", count=1)
        self.copy("x")
        self.start("x")
        await self.deliver("cawb", "a new entry of")
        await self.until_listening("x")
        await self.follow("Add a witness")
        self.expect_end_of_page()


class Folders(Deployment):
    """No server runs."""

    async def refused(self, line, error):
        before = contents(self.folder)
        done = await self.command(line)
        self.assertEqual(done.returncode, 1, line)
        self.assertIn(error, done.stderr)
        self.assertEqual(contents(self.folder), before, line)

    async def test_a_missing_record_is_reconstructed(self):
        places = "--region z=z.example:7233,80,90 --region b=[::1]:7233 --witness w=w.example:7300"
        options = "-n shop -n bank --protect --authorization --retention 9d --shards 8 --detection fast --resolve-once"
        await self.output(f"meridian init . {places} {options} --listen 127.0.0.1:9000 --config-dir /etc/meridian")
        written = json.loads((record := self.folder / "deployment.json").read_text())
        record.unlink()
        await self.output("meridian certificates renew .")
        self.assertEqual(json.loads(record.read_text()), written)

    async def test_an_extended_deployment_is_what_init_would_have_written_and_keeps_its_edits(self):
        two = "--region a=a.example:7233 --region b=b.example:7233 --witness w=w.example:7300 --authorization"
        region, witness = (
            "--region c=c.example:7233 --store c=postgres://me:pw@db/c?sslmode=require",
            "--witness x=x:7300",
        )
        await self.output(f"meridian init whole {two} {region} {witness}")
        await self.output(f"meridian init grown {two}")
        for options in region, witness:
            await self.output(f"meridian extend grown {options}")
        whole, grown = contents(self.folder / "whole"), contents(self.folder / "grown")
        self.assertEqual(whole.keys(), grown.keys())
        for name in (it for it in whole if it.endswith((".yaml", ".cfg", ".env"))):
            self.assertCountEqual(whole[name].splitlines(), grown[name].splitlines(), name)

        edit = "      audit: ['temporal-system:read'] # ours\n"
        file = self.folder / "grown/a/cluster.yaml"
        file.write_text(file.read_text().replace("      operator:", f"{edit}      operator:"))
        said = await self.output("meridian extend grown --region d=d.example:7233")
        self.assertIn("edits of a/cluster.yaml over to d: global.authorization.", said)
        self.assertIn(edit, file.read_text())

    async def test_mistakes_change_nothing(self):
        await self.output("meridian init . --region a=h:1 --region b=h:2 --witness w=h:3")
        for line, error in [
            ("certificates renew . a nobody", 'no certificate "nobody"'),
            ("certificates renew . --ca-key a/tls.key", "--ca-key is not the unencrypted key"),
            ("certificates list a", "cannot be reconstructed"),
            ("certificates issue . ../x --role operator", "a name begins with a letter"),
            ("certificates issue . A --role operator", "the name is given twice"),
            ("certificates issue . operator --role application", "operator has a certificate"),
            ("certificates rotate-ca reissue .", "is due: meridian certificates rotate-ca trust ."),
            ("certificates rotate-ca finish .", "is due: meridian certificates rotate-ca trust ."),
            ("certificates rotate-ca trust . --ca-cert ca/ca.crt --ca-key ca/ca.key", "is the current CA"),
            ("extend . --region c=h:11", "port 11 of h is used twice"),
            ("extend . --region c=h:13", "port 23 of h has the metrics of witness w"),
            ("extend . --witness a=g:1", "the name is given twice"),
            ("extend . --region c=g:1 --store b=x.db", "--store must be c=URL"),
        ]:
            await self.refused(f"meridian {line}", error)
        # This file is the last one that a renewal writes.
        (self.folder / "w/.tls.crt.new").mkdir()
        await self.refused("meridian certificates renew .", "nothing was changed")
        (self.folder / "ca/ca.key").rename(self.folder / "offline.key")
        await self.refused("meridian certificates renew . a", "give it with --ca-key")
        key = (self.folder / "a/tls.key").read_text()
        await self.output("meridian certificates renew . a --ca-key offline.key --new-keys")
        self.assertNotEqual((self.folder / "a/tls.key").read_text(), key)
        self.assertEqual((self.folder / "a/tls.key").stat().st_mode & 0o777, 0o600)

    async def test_a_witness_has_no_metrics_on_a_port_that_is_taken(self):
        await self.output("meridian init . --region a=h:100 --region b=h:200 --witness w=h:80 --witness x=h:300")
        self.assertNotIn("metrics", (self.folder / "w/witness.yaml").read_text())
        self.assertIn('listenAddress: "127.0.0.1:320"', (self.folder / "x/witness.yaml").read_text())


class OwnAuthority(Deployment):
    async def authority(self, name, days):
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        await self.output(f"openssl req -x509 {key} -out {name}.crt -days {days} -subj /CN={name}")
        return f"--ca-cert {name}.crt --ca-key {name}.key"

    async def test_a_ca_that_expires_is_reported_until_it_is_rotated(self):
        require("openssl")
        await self.deploy(await self.authority("short", 5))
        self.assertEqual((await self.command("meridian certificates list . --valid-for 30d")).returncode, 1)

        async def is_reported(expected):
            doctor = (await self.command("meridian doctor", "a")).stdout
            for member in "cluster a", "cluster b", "witness w":
                text = f"The CA certificate global.tls.frontend.server.clientCaFiles[0] of {member} expires"
                expect((text in " ".join(doctor.split())) == expected, doctor)
            for at in "aw":
                metrics = (await self.page(at, "/metrics", is_metrics=True))[1].splitlines()
                (line,) = (it for it in metrics if it.startswith("certificates_expiring"))
                expect((float(line.split()[-1]) > 0) == expected, line)

        await self.eventually("the warning", lambda: is_reported(True))
        for stage in f"trust . {await self.authority('long', 900)}", "reissue . --ca-key long.key", "finish .":
            await self.output(f"meridian certificates rotate-ca {stage}")
        await self.output("openssl verify -CAfile long.crt a/tls.crt operator/tls.crt")
        await self.output("meridian certificates list . --valid-for 30d")
        await self.eventually("the end of the warning", lambda: is_reported(False))
