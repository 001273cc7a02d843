"""The tools and packages of the packaging tests, and an isolated machine. Import it before `harness`."""

import atexit
import functools
import json
import os
import shutil
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))
import harness
from harness import PROVISIONED, REPOSITORY, meridian, run

# Some tools are unpacked and not installed, and find their libraries so.
LIBRARIES = [str(folder) for folder in PROVISIONED.glob("packaging/debian/usr/lib/*-linux-gnu")]
if known := os.environ.get("LD_LIBRARY_PATH"):
    LIBRARIES.append(known)
os.environ["LD_LIBRARY_PATH"] = os.pathsep.join(LIBRARIES)


def tool(name):
    """A program that tests/packaging/provision.sh installs, or the system has. Without it the test is skipped."""
    folders = [
        "python/bin",
        "packaging/kubernetes/bin",
        "packaging/go",
        "packaging/debian/usr/bin",
        "packaging/debian/bin",
        "packaging/debian/usr/sbin",
    ]
    return harness.tool(name, *(PROVISIONED / folder for folder in folders), advice="run tests/packaging/provision.sh")


@functools.cache
def packages():
    """The tarball, the Debian package and the checksums, built once for all tests from the binary under test."""
    folder = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, folder)
    made = run(REPOSITORY / "deploy/package", "--program", meridian(), "--to", folder, "--quick")
    return [Path(line) for line in made.splitlines()]


def debian(folder):
    """A fresh Debian in a new folder."""
    if os.geteuid():
        raise unittest.SkipTest("only root can make a Debian of its own")
    base = PROVISIONED / "packaging/debian.tar"
    if not base.exists():
        raise unittest.SkipTest(f"{base.name} is missing: run tests/packaging/provision.sh")
    folder.mkdir()
    run("tar", "-C", folder, "-xf", base)
    shutil.copy(tool("temporal"), folder / "usr/local/bin/temporal")
    return folder


def image(folder):
    """What the Dockerfile makes of a fresh Debian."""
    # Servers of databases go through the folder.
    folder.chmod(0o755)
    root = debian(folder / "image")
    _, package, _ = packages()
    shutil.copy(package, root / "meridian.deb")
    run("chroot", root, "dpkg", "--install", "/meridian.deb")
    shutil.copy(REPOSITORY / "deploy/container/template.yaml", root / "etc/meridian")
    shutil.copy(REPOSITORY / "deploy/container/entrypoint", root / "usr/local/bin")
    return root


def composed(root, services, program):
    """What a script prints that runs beside the services of a compose file."""
    file = root.parent / "composed.json"
    file.write_text(json.dumps(services))
    return apart(sys.executable, Path(__file__).resolve().parent / "composed.py", root, file, program)


def apart(*command):
    """What a command prints that has its own processes, its own mounts, and a network without a way out."""
    inside = 'ip link set lo up && exec "$@"'
    own = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    return run("unshare", *own, "sh", "-c", inside, "sh", *command)
