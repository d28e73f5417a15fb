"""Loads beside steady traffic: 5,000 SETs and 20,000 GETs a second, which arrive whether or not replies have come.

The writes take turns on one pool of connections, and the reads on another. bench/load sends them, and chooses the names
of its keys itself.
"""

import functools
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from comparison.tools import RunError
from systems import load_binary

from applications.measuring import Outcome, Run, expect

KEYS = 10_000
STEADY_WRITES = "--clients 16 --rate 5000"
STEADY_READS = "--clients 16 --rate 20000 --sets 0 --gets 1"
SERIAL_WRITER = "--clients 1"


@functools.cache
def generator() -> str:
    return str(load_binary())  # type: ignore[no-untyped-call]


def send(run: Run, flags: str) -> dict[str, Any]:
    """The generator's report."""
    flags += f" --host {run.address.host} --port {run.address.port} --keys {KEYS} --seconds {run.seconds}"
    done = subprocess.run([generator(), *flags.split()], capture_output=True, text=True)
    if done.returncode:
        raise RunError(done.stderr.partition("\n")[0])
    report: dict[str, Any] = json.loads(done.stdout)
    expect((report["failed"], report["missing"]), (0, 0), "failed requests, and GETs that missed")
    return report


def measure_first(run: Run, *all_flags: str, command: str = "set") -> Outcome:
    """Runs one generator for each set of flags. The figures are those of the first one's `command`."""
    send(run, "--fill yes --clients 4 --pipeline 64")
    with run.timed(), ThreadPoolExecutor(len(all_flags)) as pool:
        first, *_ = pool.map(functools.partial(send, run), all_flags)
    return Outcome(round(first["rps"] * run.seconds), run.seconds, first[command]["p99"], first[command]["p50"])


def measure_steady_writes(run: Run) -> Outcome:
    return measure_first(run, STEADY_WRITES, STEADY_READS)


def measure_serial_writer(run: Run) -> Outcome:
    return measure_first(run, SERIAL_WRITER, STEADY_WRITES, STEADY_READS)


def measure_lone_writer(run: Run) -> Outcome:
    return measure_first(run, SERIAL_WRITER)


def measure_pipelines(run: Run) -> Outcome:
    return measure_first(run, "--clients 50 --pipeline 16")


def measure_read_pipelines(run: Run) -> Outcome:
    return measure_first(run, "--clients 50 --pipeline 16 --sets 0 --gets 1", command="get")
