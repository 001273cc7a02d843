"""Takes and records backups, and follows "Point-in-time recovery with PostgreSQL" up to the loss of a region."""

import asyncio
import json
import os
import shlex
import stat
from datetime import datetime

import harness
from harness import expect
from harness.databases import postgres_programs

from .deployment import Deployment
from .test_guides import Guide


async def last_backups(test, at="b"):
    done = await test.command("meridian doctor -o json", at)
    return {backup["cluster"]: backup for backup in json.loads(done.stdout)["backups"]}


def mode_of(file):
    return stat.S_IMODE(file.stat().st_mode)


class Records(Deployment):
    async def overdue(self):
        done = await self.command("meridian doctor --max-backup-age 1d -o json", "b")
        return [it["cluster"] for it in json.loads(done.stdout)["findings"] if it["check"] == "backups"]

    async def test_doctor_and_the_metric_tell_the_last_backup(self):
        await self.deploy(places="ab")
        self.assertIn("Last backup of a: none is recorded.", (await self.command("meridian doctor", "b")).stdout)
        self.assertNotIn("\nlast_backup_timestamp_seconds", (await self.page("a", "/metrics", is_metrics=True))[1])
        self.assertCountEqual(await self.overdue(), "ab")

        backup = "umask 0; meridian store backup --from a/meridian.db --to backup.db"
        await self.output(f"sh -c {shlex.quote(backup)}")
        self.assertEqual(mode_of(self.folder / "backup.db"), 0o600)
        record = "meridian store record-backup --store b/meridian.db"
        await self.output(f"{record} --tool 'disk\x1bsnapshot' --time 2020-01-02T00:00:00Z")
        await self.output(f"{record} --tool earlier --time 2020-01-01T00:00:00Z")
        for options, error in [
            ("--tool x --time 2200-01-01T00:00:00Z", "--time 2200"),
            ("--tool x --time yesterday", "--time"),
            ("--tool ''", "--tool must have"),
            (f"--tool {'x' * 101}", "--tool must have"),
        ]:
            done = await self.command(f"{record} {options}")
            self.assertTrue(done.returncode and error in done.stderr, done.stderr)

        backups = await last_backups(self)
        self.assertEqual(backups["a"]["tool"], "meridian store backup")
        self.assertEqual((backups["b"]["tool"], backups["b"]["time"]), ("disk\x1bsnapshot", "2020-01-02T00:00:00Z"))
        self.assertEqual(await self.overdue(), ["b"])
        shown = (await self.command("meridian doctor", "b")).stdout
        self.assertTrue("2020-01-02T00:00:00Z" in shown and "\x1b" not in shown and "(backups)" not in shown, shown)
        began = int(datetime.fromisoformat(backups["a"]["time"]).timestamp())
        metrics = (await self.page("a", "/metrics", is_metrics=True))[1]
        self.assertRegex(metrics, rf"(?m)^last_backup_timestamp_seconds\S* {began}$")
        await self.until_healthy()

        self.assertTrue(await self.write("a"))
        self.kill("a")
        self.assertFalse((await last_backups(self))["a"]["is_known"])


class OnPostgres(Guide):
    """Cluster `a` has a PostgreSQL server, which the test stops and starts with PostgreSQL's own commands."""

    async def start_postgres(self):
        programs, home = postgres_programs(), harness.temporary_folder(self.cleanup)
        self.port, self.second_port = harness.free_ports(self.cleanup, 2)
        # PostgreSQL refuses to run as root.
        as_owner = "" if os.geteuid() else f"{harness.tool('setpriv')} --reuid=postgres --regid=postgres --clear-groups"
        if as_owner:
            harness.run("chown", "postgres", home)
        (wrappers := self.folder / "bin").mkdir()
        for name in "initdb", "pg_ctl", "psql", "pg_basebackup", "pg_verifybackup", "install":
            (wrappers / name).write_text(f'#!/bin/sh\ncd /\nexec {as_owner} {harness.tool(name, programs)} "$@"\n')
            (wrappers / name).chmod(0o755)
        self.data, self.backups = home / "data", home / "backups"
        self.variables |= {
            "PATH": f"{wrappers}:{self.variables['PATH']}",
            "PGDATA": str(self.data),
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self.port),
            "PGUSER": "meridian",
            "BACKUPS": str(self.backups),
            "MERIDIAN_STORE": self.url(self.port),
        }
        await self.shell("initdb -U meridian -A trust --no-sync")
        with (self.data / "postgresql.conf").open("a") as settings:
            settings.write("listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nfsync = off\n")
        for data in self.data, f"{self.data}.past", f"{self.data}.standby":
            self.cleanup.callback(harness.capture, wrappers / "pg_ctl", "stop", "--mode=immediate", "--pgdata", data)
        await self.shell('pg_ctl start --log "$PGDATA.log"; psql -d postgres -c "CREATE DATABASE meridian"')
        await self.output("meridian schema setup")

    def url(self, port, user="meridian"):
        return f"postgres://{user}@127.0.0.1:{port}/meridian"

    async def shell(self, script):
        return await self.output(f"sh -ec {shlex.quote(script)}")


class Switchover(OnPostgres):
    def init_line(self, witness=True):
        return super().init_line(witness).removesuffix(" --detection fast")

    async def test_a_switchover_that_loses_nothing_moves_nothing(self):
        await self.start_postgres()
        await self.deploy(f"--store a={self.url(self.port)}")
        await self.register("bank")
        await self.shell(
            'pg_basebackup --pgdata "$PGDATA.standby" --checkpoint fast --write-recovery-conf --no-sync\n'
            f'pg_ctl start --pgdata "$PGDATA.standby" -o "-p {self.second_port}" --log "$PGDATA.standby.log"'
        )
        await self.until_protected()

        async def write_on():
            while True:
                await self.write("a")

        async with asyncio.TaskGroup() as tasks:
            load = tasks.create_task(write_on())
            await self.until_written()
            await self.shell(
                'pg_ctl stop --mode fast; pg_ctl promote --pgdata "$PGDATA.standby"\n'
                f'pg_ctl restart --pgdata "$PGDATA.standby" -o "-p {self.port}" --log "$PGDATA.standby.log"'
            )
            await self.eventually("the verdict", self.expect_no_restore)
            await self.until_written()
            load.cancel()
        await self.until_protected()
        journal = await self.output("meridian quorum journal", "b")
        self.assertNotRegex(journal, "restored|failover")
        findings = (await self.status("a"))["findings"]
        self.assertEqual([it["namespaces"] for it in findings if "new primary" in it["text"]], [["bank"]])

        self.kill("a")
        await self.until_printed("shop moved to b", "meridian status")
        for name in self.started:
            await (await self.client("b")).get_workflow_handle(name).describe()

    async def expect_no_restore(self):
        log = (self.folder / "a.log").read_text()
        self.assertNotIn("gone back in time", log)
        expect("counts as no restore" in log, "a has not judged its new primary")


class PointInTime(OnPostgres):
    async def take(self, step, at):
        """The lines of a block share variables, so they run as one script."""
        script = "\n".join(step.commands).replace("localhost", "127.0.0.1").replace("5433", str(self.second_port))
        output = await self.run_line(f"set -e\n{script}" if step.commands[1:] else script, at)
        expect(not (missing := step.lines_missing_in(output)), f"the guide shows {missing}, but got:\n{output}")

    async def note_the_target(self):
        now = await self.shell("psql -Atc 'SELECT now()'")
        self.variables |= {"TARGET": now.strip(), "BASE": str(max(self.backups.glob("base-*")))}

    async def open_account(self, name):
        await self.output(f"temporal workflow start -n bank --type T --task-queue q -w {name}", "a")

    async def test_the_guide(self):
        await self.start_postgres()
        await self.deploy(f"--store a={self.url(self.port)}")
        await self.register("bank")
        self.open("backups.md", "Point-in-time recovery with PostgreSQL")
        await self.follow("Archive the WAL")
        await self.follow("Take base backups")
        await self.back_up_without_the_right_to_write()
        await self.until_healthy()
        self.assertEqual((await last_backups(self))["a"]["tool"], "pg_basebackup")
        await self.output("meridian store backup --to backup.db")
        self.assertEqual((await last_backups(self))["a"]["tool"], "meridian store backup")

        await self.until_written()
        await self.shell("psql -c 'CREATE TABLE before_the_target ()'")
        await self.note_the_target()
        await self.write_and_replicate()
        await self.until_protected()
        await self.shell("psql -c 'DROP TABLE node'")
        self.kill("a")
        await self.follow("Recover a cluster", count=6)
        await self.shell("psql -c 'TABLE before_the_target' -c 'DROP TABLE before_the_target'")
        await self.until_ready("meridian failback a")
        await self.follow("Recover a cluster")

        # The base backup is older than the first recovery, so this one must follow a change of the timeline.
        await self.open_account("before-the-target")
        await self.note_the_target()
        await self.open_account("after-the-target")
        await self.output("temporal operator namespace delete -n bank --yes", "a")
        await self.follow("Recover one namespace", "a")
        self.expect_end_of_page()

        await self.until_protected()
        await self.until_written()
        self.kill("a")
        await self.until_printed("shop moved to b", "meridian status")
        await self.output("meridian failover bank --to b --force --yes", "b")
        for name in self.started:
            await self.output(f"temporal workflow describe -n shop -w {name}", "b")
        accounts = json.loads(await self.output("temporal workflow list -n bank -o json", "b"))
        self.assertEqual([it["execution"]["workflowId"] for it in accounts], ["before-the-target"])

    async def back_up_without_the_right_to_write(self):
        await self.shell(
            "psql -c 'CREATE USER reader IN ROLE pg_read_all_data'\n"
            'pg_basebackup --pgdata "$PGDATA.standby" --checkpoint fast --write-recovery-conf --no-sync\n'
            f'pg_ctl start --pgdata "$PGDATA.standby" -o "-p {self.second_port}" --log "$PGDATA.standby.log"'
        )
        for name, url in ("reader.db", self.url(self.port, "reader")), ("standby.db", self.url(self.second_port)):
            done = await self.command(f"meridian store backup --from {url} --to {name}")
            self.assertTrue(done.returncode == 0 and "could not be recorded" in done.stderr, done.stderr)
            self.assertEqual(mode_of(self.folder / name), 0o600)
            self.assertEqual((await self.command(f"meridian store record-backup --store {url} --tool x")).returncode, 1)
        await self.shell('pg_ctl stop --pgdata "$PGDATA.standby"')
