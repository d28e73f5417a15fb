"""Runs programs, waits for conditions and issues certificates."""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[2]
WAIT_SECONDS_MAX = 240
Json = dict[str, Any]
T = TypeVar("T")


class ProgramError(Exception):
    """A program exited with a status other than 0. The message has its output."""


def ok(text: str) -> None:
    print(f"ok   {text}", flush=True)


def run(*words: str | Path, stdin: str = "") -> str:
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if done.returncode != 0:
        raise ProgramError(f"{' '.join(map(str, words))}\n{done.stdout}{done.stderr}")
    return done.stdout


def failure_of(action: Callable[[], object]) -> str:
    """The output of a program that must fail."""
    try:
        result = action()
    except ProgramError as error:
        return str(error)
    raise AssertionError(f"a failure was expected, but the program succeeded: {result}")


def wait(what: str, condition: Callable[[], T | None]) -> T:
    """Returns the condition's first true result. An error counts as false until the time is up."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    last: object = None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (OSError, ProgramError) as error:
            last = error
        time.sleep(1)
    raise TimeoutError(f"waited in vain for {what}: {last}")


def create(*objects: Json) -> None:
    run("kubectl", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def resource(version: str, kind: str, name: str, **fields: object) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def issue_certificate(stem: Path, names: str = "", authority: Path | None = None) -> None:
    """Writes STEM.crt and STEM.key: a new authority, or a certificate for `names` that `authority` has signed."""
    words = "openssl req -x509 -newkey rsa:2048 -noenc".split()
    words += ["-subj", f"/CN={stem.name}", "-keyout", f"{stem}.key", "-out", f"{stem}.crt"]
    if authority:
        words += ["-CA", f"{authority}.crt", "-CAkey", f"{authority}.key"]
        words += ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}"]
    run(*words)
