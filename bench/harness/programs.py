"""Finds or builds the programs that the benchmarks run, and checks their versions."""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
# For each program: how its --version begins, and the oldest major version accepted. The name on disk proves nothing,
# since Valkey installs its programs under Redis's names too.
WANTED = {
    "valkey-server": ("Valkey server v=", 9),
    "redis-server": ("Redis server v=", 8),
    "redis-benchmark": ("redis-benchmark ", 8),
}


@dataclass(frozen=True)
class Program:
    path: str
    version: str


def identify(path: str) -> Program:
    try:
        output = subprocess.run([path, "--version"], capture_output=True, text=True, timeout=30).stdout
    except OSError as error:
        sys.exit(f"bench: cannot run {path}: {error.strerror}")
    version = re.match(r".*?\d+\.\d+\.\d+", output)
    return Program(path, version[0] if version else "an unknown version")


def find(name: str, given: str | None) -> Program:
    """The given program, or else the first one of this name on PATH that is the right product and new enough."""
    prefix, major_min = WANTED[name]
    paths = [given] if given else [shutil.which(name, path=directory) for directory in os.get_exec_path()]
    refused = ""
    for program in (identify(path) for path in dict.fromkeys(paths) if path):
        major = re.match(re.escape(prefix) + r"(\d+)", program.version)
        if major and int(major[1]) >= major_min:
            return program
        refused += f"\n  {program.path} is {program.version}"
    product = name.split("-")[0].capitalize()
    sys.exit(f"bench: needs the {name} of {product} {major_min} or later, on PATH or as --{name} BINARY{refused}")


def build_kvorum() -> str:
    subprocess.run(["cargo", "build", "--release", "--locked"], cwd=ROOT, check=True)
    return os.path.join(ROOT, os.environ.get("CARGO_TARGET_DIR", "target"), "release", "kvorum")


def build_floor() -> str:
    target = os.path.join(ROOT, os.environ.get("CARGO_TARGET_DIR", "target"), "load")
    command = ["cargo", "build", "--release", "--locked", "--quiet", "--target-dir", target]
    subprocess.run(command, cwd=os.path.join(ROOT, "bench", "floor"), check=True)
    return os.path.join(target, "release", "kvorum-floor")
