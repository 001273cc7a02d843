"""Shared by the packaging tests: binaries, ports, processes, and an isolated machine."""

import atexit
import contextlib
import ctypes
import functools
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent.parent
PROVISIONED = REPOSITORY / "tests" / ".provision"
PR_SET_PDEATHSIG = 1
# Maximum time that a broken server may block a test.
PATIENCE = 60

# What the system must provide, as the reason of a skip names it.
POSTGRESQL = "PostgreSQL 15 or newer (Debian: postgresql)"
MARIADB = "MariaDB 10.11 or newer (Debian: mariadb-server)"
SYSTEM_TOOLS = {
    **dict.fromkeys(["psql", "pg_dump"], POSTGRESQL),
    **dict.fromkeys(["mariadb", "mariadbd", "mariadb-dump", "mariadb-install-db"], MARIADB),
    "openssl": "OpenSSL (Debian: openssl)",
    "setpriv": "setpriv (Debian: util-linux)",
}

# Some tools are unpacked and not installed, and find their libraries so.
LIBRARIES = [str(folder) for folder in PROVISIONED.glob("packaging/debian/usr/lib/*-linux-gnu")]
if known := os.environ.get("LD_LIBRARY_PATH"):
    LIBRARIES.append(known)
os.environ["LD_LIBRARY_PATH"] = os.pathsep.join(LIBRARIES)


def meridian():
    """The binary under test: `MERIDIAN_BIN`, or the newest build."""
    if named := os.environ.get("MERIDIAN_BIN"):
        return Path(named)
    built = [REPOSITORY / "target" / profile / "meridian" for profile in ("dist", "release", "debug")]
    return max((path for path in built if path.exists()), key=lambda path: path.stat().st_mtime)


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
    # Debian has servers in /usr/sbin, which is not on the path of an ordinary user.
    path = os.pathsep.join([*(str(PROVISIONED / folder) for folder in folders), os.environ["PATH"], "/usr/sbin"])
    found = shutil.which(name, path=path)
    if not found and name in SYSTEM_TOOLS:
        raise unittest.SkipTest(f"needs {SYSTEM_TOOLS[name]}")
    if not found:
        raise unittest.SkipTest(f"{name} is not installed: run tests/packaging/provision.sh")
    return found


def run(*command, fails=False, **options):
    """What a command printed. It must succeed; or fail, if `fails` says so; or may do either, if that is `None`."""
    done = subprocess.run(
        [str(word) for word in command],
        stdin=subprocess.DEVNULL if "input" not in options else None,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        **options,
    )
    if fails is not None and (done.returncode != 0) != fails:
        raise AssertionError(f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}")
    return done.stdout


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


def until(what, look):
    """Poll `look` until it returns a result, and return that."""
    deadline = time.monotonic() + PATIENCE
    while not (answer := look()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited for {what}")
        time.sleep(0.1)
    return answer


PORTS = iter(range(31_000, 32_700))


def free_ports(count):
    """Ports that are neither in use nor assigned. Other tests use lower ports, and the system assigns higher ones."""
    free = []
    while len(free) < count:
        port = next(PORTS)
        with contextlib.suppress(OSError), socket.socket() as one:
            one.bind(("127.0.0.1", port))
            free.append(port)
    return free


def page(port, path):
    """Status and text of a local page, or nothing if no server is listening."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except OSError:
        return None
    finally:
        connection.close()


def start(test, folder, *command, **options):
    """Start a process that ends with the test, however that ends. Its output is in the file `log` of the folder."""
    options["preexec_fn"] = end_with_parent
    with (Path(folder) / "log").open("ab") as log:
        process = subprocess.Popen(
            [str(word) for word in command], cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options
        )
    test.addCleanup(end, process)
    return process


def postgres(test, folder, port, password, address="127.0.0.1", within=()):
    """Start a private server of databases, after the command `within`. The user `postgres` has the password."""
    # The client's package has such a folder too.
    programs = sorted(initdb.parent for initdb in Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    programs = [found for found in programs if float(found.parent.name) >= 15]
    if not programs:
        test.skipTest(f"needs {POSTGRESQL}")
    secret = folder / "password"
    secret.write_text(password)
    user = []
    if not os.geteuid():
        run("chown", "-R", "postgres", folder)
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    ask = ["-A", "scram-sha-256", f"--pwfile={secret}", "-U", "postgres", "-E", "UTF8", "--no-sync"]
    run(*user, programs[-1] / "initdb", "-D", folder / "data", *ask)
    with (folder / "data/pg_hba.conf").open("a") as rules:
        rules.write("host all all samenet scram-sha-256\n")
    listen = ["-h", address, "-p", port, "-k", folder / "data", "-c", "fsync=off"]
    start(test, folder, *within, *user, programs[-1] / "postgres", "-D", folder / "data", *listen)


def mariadb(test, folder, port, *statements):
    """The same for MariaDB. It begins with these statements."""
    (folder / "begin.sql").write_text("".join(f"{statement};\n" for statement in statements))
    own = ["--no-defaults", f"--datadir={folder}/data", *([] if os.geteuid() else ["--user=root"])]
    run(tool("mariadb-install-db"), *own, "--skip-test-db")
    listen = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={folder}/socket"]
    start(test, folder, tool("mariadbd"), *own, *listen, f"--init-file={folder}/begin.sql")
    until("MariaDB", lambda: "ready for connections" in (folder / "log").read_text())


def end_with_parent():
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def end(process):
    """Ask a process to end, and wait until it has."""
    process.terminate()
    try:
        return process.wait(PATIENCE)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()
