"""The release workflow, and its steps in `deploy/release`.

Helm, the registry and `cargo deny` are real. `docker` and `gh` need services, so scripts record their calls.
"""

import json
import os
import shutil
import sys
import tarfile
import unittest
from pathlib import Path

import yaml
from machine import packages, tool

import harness
from harness import REPOSITORY, meridian, run

WORKFLOW = REPOSITORY / ".github/workflows/release.yml"

RECORDER = """#!{python}
import json, os, pathlib, subprocess, sys
name, words = pathlib.Path(sys.argv[0]).name, sys.argv[1:]
stages = [word.rpartition("=")[2] for word in words if word.startswith("--build-context=build=")]
staged = [str(file.relative_to(stage)) for stage in stages for file in pathlib.Path(stage).rglob("*.deb")]
text = sys.stdin.read() if {{"--password-stdin", "--notes-file=-"}} & set(words) else ""
with open(os.environ["CALLS"], "a") as calls:
    print(json.dumps({{"words": [name, *words], "input": text, "staged": staged}}), file=calls)
if words[0] == "run":
    print(os.environ["VERSION_IN_IMAGE"])
"""


class Workflow(unittest.TestCase):
    def test_actionlint_accepts_the_workflows(self):
        shellcheck = f"-shellcheck={tool('shellcheck')}"
        run(tool("actionlint"), shellcheck, WORKFLOW, REPOSITORY / "deploy/simulate.yml")

    def test_the_packages_are_built_as_the_image_builds_them(self):
        container = yaml.safe_load(WORKFLOW.read_text())["jobs"]["packages"]["container"]
        dockerfile = (REPOSITORY / "deploy/container/Dockerfile").read_text()
        self.assertIn(f"FROM {container.replace('-', '-slim-')} AS build\n", dockerfile)
        self.assertIn("COPY --from=build /package/*.deb ", dockerfile)


class Steps(unittest.TestCase):
    def setUp(self):
        self.folder = harness.temporary_folder(self)
        self.version = run(meridian(), "--version").split()[1]
        self.host = f"127.0.0.1:{harness.free_port(self)}"
        (programs := self.folder / "bin").mkdir()
        for name in "docker", "gh":
            (programs / name).write_text(RECORDER.format(python=sys.executable))
            (programs / name).chmod(0o755)
        for name in "helm", "cargo-deny":
            (programs / name).symlink_to(tool(name))
        self.variables = os.environ | {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "CALLS": str(self.folder / "calls"),
            "GITHUB_REF_NAME": f"v{self.version}",
            "HELM_REGISTRY_CONFIG": str(self.folder / "helm.json"),
            "REGISTRY": f"{self.host}/team",
            "REGISTRY_USER": "releases",
            "REGISTRY_PASSWORD": "hunter2",
            "VERSION_IN_IMAGE": f"meridian {self.version}",
        }

    def release(self, *words, fails=False, **variables):
        return run(REPOSITORY / "deploy/release", *words, cwd=self.folder, env=self.variables | variables, fails=fails)

    def run_job(self, name):
        """Runs those steps of a job that call `deploy/release`, as the workflow has them."""
        for step in yaml.safe_load(WORKFLOW.read_text())["jobs"][name]["steps"]:
            if (line := step.get("run", "")).startswith("deploy/release "):
                line = line.replace("${{ matrix.architecture }}", "amd64")
                run("sh", "-c", f"{REPOSITORY}/{line}", cwd=self.folder, env=self.variables)

    def calls(self):
        return [json.loads(line) for line in Path(self.variables["CALLS"]).read_text().splitlines()]

    def build_packages(self):
        """This machine builds for one architecture. Small files stand for the packages of the other."""
        own, other = self.folder / "built/amd64", self.folder / "built/arm64"
        shutil.copytree(packages()[0].parent, own)
        other.mkdir()
        names = [f"meridian_{self.version}_other.deb", f"meridian-{self.version}-other.tar.gz"]
        for name in names:
            (other / name).write_text(name)
        (other / "SHA256SUMS").write_text(run("sha256sum", *names, cwd=other))

    def start_registry(self):
        storage = {"filesystem": {"rootdirectory": str(self.folder / "registry")}}
        settings = {"version": "0.1", "storage": storage, "http": {"addr": self.host}}
        (file := self.folder / "registry.yaml").write_text(yaml.safe_dump(settings))
        harness.start(self, self.folder, tool("docker-registry"), "serve", file, log=self.folder / "registry.log")
        harness.poll("the registry", lambda: harness.is_listening(int(self.host.partition(":")[2])))

    def test_the_versions_agree_and_the_licences_are_allowed(self):
        self.run_job("check")
        self.assertIn("the tag is 'v9.9.9', but Cargo.toml has", self.release("check", "v9.9.9", fails=True))
        self.assertIn("REGISTRY must be", self.release("check", f"v{self.version}", fails=True, REGISTRY=""))

    def test_a_licence_that_is_not_allowed_is_refused(self):
        (strict := self.folder / "deny.toml").write_text((REPOSITORY / "deny.toml").read_text().replace('"MIT",', ""))
        said = run(tool("cargo-deny"), "--locked", "check", "--config", strict, "licenses", cwd=REPOSITORY, fails=True)
        self.assertIn("rejected: license is not explicitly allowed", said)

    def test_a_tag_leads_to_packages_an_image_and_a_chart(self):
        self.build_packages()
        self.start_registry()
        for job in "packages", "images", "publish":
            self.run_job(job)

        image, calls = f"{self.host}/team/meridian:{self.version}", self.calls()
        steps = [" ".join(call["words"][:2]) for call in calls]
        images = ["docker login", "docker buildx", "docker run", "docker push"]
        self.assertEqual(steps, [*images, "docker login", "docker buildx", "gh release"])
        self.assertEqual(calls[1]["staged"], [f"package/{packages()[1].name}"])
        self.assertEqual(calls[5]["words"][-3:], [f"--tag={image}", f"{image}-amd64", f"{image}-arm64"])
        self.assertNotIn("hunter2", str([call["words"] for call in calls]))

        release = self.folder / "release"
        self.assertEqual(run("sha256sum", "--check", "SHA256SUMS", cwd=release).count(": OK"), 5)
        self.assertCountEqual([word for word in calls[6]["words"] if word[0] == "/"], map(str, release.iterdir()))
        self.assertRegex(calls[6]["input"], f"(?s)Image: `{image}`.*### Features")
        self.assertNotIn(".md", calls[6]["input"])

        chart = [f"oci://{self.host}/team/charts/meridian", "--version", self.version, "--plain-http"]
        run(tool("helm"), "pull", *chart, cwd=self.folder, env=self.variables)
        with tarfile.open(pulled := self.folder / f"meridian-{self.version}.tgz") as files:
            self.assertIn("meridian/values.schema.json", files.getnames())
        values = ["--values", REPOSITORY / "deploy/chart/examples/three-places.yaml", "--set", "currentCluster=east"]
        self.assertRegex(run(tool("helm"), "template", "meridian", pulled, *values), f'image: "?{image}')

    def test_nothing_doubtful_is_published(self):
        self.build_packages()
        said = self.release("image", "built/amd64", fails=True, VERSION_IN_IMAGE="meridian 0.1.0")
        self.assertIn("the image should have the version", said)
        self.assertNotIn("push", [call["words"][1] for call in self.calls()])

        next((self.folder / "built/arm64").glob("*.deb")).write_text("changed")
        self.assertIn("does not match its checksum", self.release("assemble", "built", "release", fails=True))
        shutil.rmtree(self.folder / "built/arm64")
        self.assertIn("arm64/SHA256SUMS: No such file", self.release("assemble", "built", "release", fails=True))
        self.assertFalse((self.folder / "release").exists())


if __name__ == "__main__":
    unittest.main()
