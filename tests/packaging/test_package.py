"""What `deploy/package` makes, and what becomes of a machine that installs it."""

import os
import shutil
import sys
import tarfile
import tempfile
import unittest
from pathlib import Path

import yaml
from machine import apart, debian, packages, tool

from harness import REPOSITORY, meridian, run

HERE = Path(__file__).resolve().parent


class Package(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.tarball, cls.debian, cls.sums = packages()
        cls.root = cls.folder / "root"
        run("dpkg-deb", "--extract", cls.debian, cls.root)

    def test_checksums_are_of_the_files(self):
        checked = run("sha256sum", "--check", self.sums.name, cwd=self.sums.parent)
        self.assertEqual(checked, f"{self.tarball.name}: OK\n{self.debian.name}: OK\n")

    def test_a_key_signs_the_checksums(self):
        home = self.folder / "gnupg"
        home.mkdir(mode=0o700)
        gpg = {**os.environ, "GNUPGHOME": str(home)}
        self.addCleanup(run, "gpgconf", "--kill", "all", env=gpg)
        run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", "packages@localhost", env=gpg)
        to = self.folder / "signed"
        command = [REPOSITORY / "deploy/package", "--program", self.root / "usr/bin/meridian", "--to", to, "--quick"]
        run(*command, "--sign", "packages@localhost", env=gpg)
        self.assertIn("Good signature", run("gpg", "--verify", to / "SHA256SUMS.asc", to / "SHA256SUMS", env=gpg))
        run(*command, "--sign", "nobody@localhost", env=gpg, fails=True)

    def test_a_program_that_is_missing_is_named(self):
        said = run(REPOSITORY / "deploy/package", "--program", "no/such/program", fails=True)
        self.assertRegex(said, "^deploy/package: --program: there is no file .*/no/such/program\n$")

    def test_the_tarball_has_what_the_package_has(self):
        with tarfile.open(self.tarball) as tarball:
            names = {Path(*Path(name).parts[1:]) for name in tarball.getnames()}
        for name in [
            "bin/meridian",
            "bin/meridian-simulate",
            "bin/temporal-failover",
            "share/man/man1/meridian.1",
            "share/doc/meridian/LICENSE",
        ]:
            self.assertIn(Path(name), names)

    def test_the_pipeline_works_in_another_repository(self):
        examples, repository = self.root / "usr/share/doc/meridian/examples", self.folder / "repository"
        (repository / "scenarios").mkdir(parents=True)
        scenario = (examples / "scenarios/conflict.yaml").read_text()
        (repository / "scenarios/conflict.yaml").write_text(scenario + "seeds: 1\n")
        pipeline, path = yaml.safe_load((examples / "simulate.yml").read_text()), self.folder / "path"
        path.write_text("/usr/bin:/bin\n")
        variables = pipeline["env"] | {
            "MERIDIAN_PACKAGE": self.debian.as_uri(),
            "RUNNER_TEMP": self.folder,
            "GITHUB_PATH": path,
            "TEST_SCENARIO": examples / "scenarios/payments/payment.yaml",
            "TEST_COMMAND": f"IDEMPOTENT=1 {sys.executable} -B -m unittest discover {examples}/*/payments/python",
        }
        for script in [step["run"] for step in pipeline["jobs"]["simulate"]["steps"] if "run" in step]:
            variables["PATH"] = ":".join(reversed(path.read_text().split()))
            run("bash", "-ec", script, cwd=repository, env=variables)
        self.assertEqual({file.stem for file in repository.glob("meridian-results/*.xml")}, {"application", "conflict"})

    def test_manual_pages_are_well_formed(self):
        pages = sorted((self.root / "usr/share/man/man1").iterdir())
        self.assertGreater(len(pages), 30)
        for page in pages:
            run(tool("mandoc"), "-T", "lint", "-W", "error", page)

    def test_shells_read_their_completions(self):
        share = self.root / "usr/share"
        run("bash", "-n", share / "bash-completion/completions/meridian")
        run(tool("zsh"), "-n", share / "zsh/vendor-completions/_meridian")
        run(tool("fish"), "--no-execute", share / "fish/vendor_completions.d/meridian.fish")

    def test_scripts_are_sound(self):
        scripts = REPOSITORY / "deploy/packaging"
        run(tool("shellcheck"), *(scripts / "debian").glob("p*"), scripts / "temporal-failover")

    def test_licences_of_others_come_along(self):
        licences = run("zcat", self.root / "usr/share/doc/meridian/licences.txt.gz")
        for text in ["tokio 1.", "MIT License", "Permission is hereby granted"]:
            self.assertIn(text, licences)
        self.assertNotIn("proptest", licences, "only tests need it")

    def test_examples_are_valid(self):
        for arguments in [["cluster.yaml"], *(["services.yaml", "--services", name] for name in SERVICES)]:
            said = run(meridian(), "validate-config", *arguments, cwd=self.root / "etc/meridian")
            self.assertIn("a server can start with it", said)

    def test_a_fresh_machine_installs_it_runs_two_clusters_and_forgets_it(self):
        fresh = debian(self.folder / "fresh")
        shutil.copy(self.debian, fresh / "meridian.deb")
        shutil.copy(HERE / "fresh.sh", fresh / "fresh.sh")
        # The examples can have the ports that they name.
        said = apart("chroot", fresh, "/bin/bash", "/fresh.sh")
        self.assertIn("Namespace shop failed over from a to b", said)
        self.assertIn("/var/lib/meridian", said)


SERVICES = ["frontend", "history", "matching", "worker"]

if __name__ == "__main__":
    unittest.main()
