"""Records the fixtures of a release, using that release's binary."""

import argparse
import contextlib
import getpass
import json
import os
import re
import socket
import unittest
from collections.abc import Iterator
from pathlib import Path

from deployment import Deployment, kinds_of, pack, version
from from_temporal import Migration
from scenario import Scenario
from support import RELEASES

from harness import REPOSITORY, temporary_folder


@contextlib.contextmanager
def new_owner() -> Iterator[unittest.TestCase]:
    owner = unittest.TestCase()
    try:
        yield owner
    finally:
        owner.doCleanups()


def check_anonymous(folder: Path) -> None:
    """No file may name a folder, the host or the user of this machine, also not in the hexadecimal text of a dump."""
    paths = [REPOSITORY, Path.home(), folder.parent]
    names = [socket.gethostname(), getpass.getuser()]
    patterns = [re.escape(f"{path}/".encode()) for path in paths]
    for name in (name.encode() for name in names):
        # A short name is in random bytes by chance. So it counts in an identity, or as a whole protobuf string.
        patterns += [b"@" + re.escape(name) + rb"\b", re.escape(bytes([len(name)]) + name), b'"%s"' % re.escape(name)]
    for file in (path for path in folder.rglob("*") if path.is_file()):
        content = file.read_bytes()
        blobs = [bytes.fromhex(blob.decode()) for blob in re.findall(rb"x((?:[0-9a-fA-F]{2})+)", content)]
        found = re.search(b"|".join(patterns), b"\n".join([content, *blobs]))
        assert not found, f"{file.name} has {found[0]!r}, which belongs to this machine"


def record_store(release: Path, kind: str) -> None:
    with new_owner() as owner:
        folder = temporary_folder(owner)
        scenario = (
            Migration(owner, anonymous=True) if kind == "migration" else Scenario(Deployment(owner, release.name, kind))
        )
        expected = scenario.record(folder)
        (folder / "expected.json").write_text(json.dumps(expected, indent=1, sort_keys=True))
        check_anonymous(folder)
        pack(folder, release / f"{kind}.tar.xz")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="its name, such as 0.3")
    parser.add_argument("program", type=Path, help="the `meridian` of the release")
    parser.add_argument("parts", nargs="*", help="`migration`, or kinds of store. Default: those missing")
    arguments = parser.parse_args()
    os.environ["MERIDIAN_BIN"] = str(arguments.program)
    if not re.fullmatch(r"\d+\.\d+", arguments.release):
        parser.error("the name of a release has two numbers, such as 0.3")
    release = RELEASES / arguments.release
    files = {kind: f"{kind}.tar.xz" for kind in kinds_of(release.name)}
    if version(release.name) >= version("0.3"):
        files["migration"] = "migration.tar.xz"
    if unknown := set(arguments.parts) - set(files):
        parser.error(f"release {release.name} has no {', '.join(sorted(unknown))}; it has {', '.join(files)}")
    release.mkdir(parents=True, exist_ok=True)
    for part in arguments.parts or [part for part, file in files.items() if not (release / file).exists()]:
        print(f"recording {part} of {release.name}", flush=True)
        record_store(release, part)


if __name__ == "__main__":
    main()
