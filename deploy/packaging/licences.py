"""The licences of everything that is linked into the program, as one text."""

import json
import subprocess
from collections import defaultdict
from pathlib import Path

# A licence that comes as a file has one of these in its name.
NAMES = ("LICENSE", "LICENCE", "COPYING", "NOTICE", "COPYRIGHT", "UNLICENSE")


def linked(metadata, root):
    """The packages that package `root` links, without those that only tests and builds need."""
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    wanted = [package["id"] for package in packages.values() if package["name"] == root]
    seen = set(wanted)
    while wanted:
        for dependency in nodes[wanted.pop()]["deps"]:
            is_linked = any(kind["kind"] is None for kind in dependency["dep_kinds"])
            if is_linked and dependency["pkg"] not in seen:
                seen.add(dependency["pkg"])
                wanted.append(dependency["pkg"])
    # What has no source is ours.
    return sorted((packages[id] for id in seen if packages[id]["source"]), key=lambda package: package["name"])


def text(repository, target):
    """What the package has to say of the work of others."""
    command = ["cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"]
    output = subprocess.run(command, cwd=repository, stdout=subprocess.PIPE, check=True).stdout
    # The simulator links the whole server.
    packages = linked(json.loads(output), "simulate")
    lines = ["Meridian is under the Apache License 2.0. It contains the following packages.", ""]
    texts = defaultdict(list)
    for package in packages:
        name = f"{package['name']} {package['version']}"
        lines.append(f"{name}: {package['license'] or 'see below'}, {package['repository'] or 'crates.io'}")
        for file in sorted(Path(package["manifest_path"]).parent.iterdir()):
            if file.is_file() and file.name.upper().startswith(NAMES):
                texts[file.read_text(errors="replace").strip()].append(name)
    for folder in sorted(Path(repository, "cluster/tools/console/vendor").iterdir()):
        lines.append(f"{folder.name}: see below")
        texts[(folder / "LICENSE").read_text().strip()].append(folder.name)
    for licence, names in texts.items():
        lines += ["", "-" * 80, ", ".join(dict.fromkeys(names)), "", licence]
    return "\n".join(lines) + "\n"
