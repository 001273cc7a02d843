"""What the machine must have before anything is built."""

import subprocess

from .steps import ROOT, Step, Stop

# What only the machine's owner can install, each with a command that succeeds if it is there.
NEEDED = {
    "Rust 1.94 or newer: https://rustup.rs": "cargo --version",
    "rustfmt: rustup component add rustfmt": "cargo fmt --version",
    "clippy: rustup component add clippy": "cargo clippy --version",
    "a C compiler named cc (Debian: apt-get install gcc libc6-dev)": "command -v cc",
    "Node.js 20 or newer, with npm": "npm -v && node -e 'process.exit(+(parseInt(process.versions.node) < 20))'",
    "Go 1.21 or newer: https://go.dev/dl": "command -v go",
    "curl (Debian: apt-get install curl)": "command -v curl",
}


def check() -> None:
    def fails(command: str) -> bool:
        return subprocess.run(command, shell=True, cwd=ROOT, capture_output=True, check=False).returncode != 0

    if missing := [f"needs {what}" for what, command in NEEDED.items() if fails(command)]:
        raise Stop("\n".join(missing))


def provisioning() -> Step:
    return Step("provision", [ROOT / "tests/provision.sh"])
