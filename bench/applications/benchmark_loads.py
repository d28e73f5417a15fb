"""The loads that redis-benchmark sends: 50 clients, each with one command at a time."""

import csv
import math
import subprocess
from collections.abc import Sequence

from comparison.tools import SCRIPT, RunError

from applications.measuring import PATIENCE_SECONDS, Address, Outcome, Run, expect

CLIENTS = 50
KEYS = 10_000
VALUE = "x" * 64
PILOT_REQUESTS = 1000
# The counters must outlast a long run, so that their sum can be checked.
LASTING_SCRIPT = SCRIPT.replace("60000", "86400000")


def benchmark(address: Address, words: list[str], seconds: float, enter: Sequence[str] = ()) -> dict[str, str]:
    """The columns of redis-benchmark's summary. `seconds` is the expected duration."""
    command = [*enter, "redis-benchmark", "-h", address.host, "-p", str(address.port), "--csv", *words]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=4 * seconds + PATIENCE_SECONDS)
    except subprocess.TimeoutExpired:
        raise RunError("redis-benchmark hangs") from None
    rows = list(csv.DictReader(done.stdout.splitlines()))
    if done.returncode or not rows:
        raise RunError(f"redis-benchmark failed: {done.stderr.strip()[-200:]}")
    return rows[0]


def repeat(run: Run, *command: str) -> tuple[Outcome, int]:
    """Also returns the number of all commands sent. redis-benchmark takes no duration, so a pilot finds the count."""

    def send(requests: int) -> Outcome:
        words = ["-c", str(CLIENTS), "-r", str(KEYS), "-n", str(requests), *command]
        summary = benchmark(run.address, words, run.seconds)
        return Outcome(requests, requests / float(summary["rps"]), float(summary["p99_latency_ms"]))

    requests = max(PILOT_REQUESTS, round(PILOT_REQUESTS * run.seconds / send(PILOT_REQUESTS).seconds))
    with run.timed():
        outcome = send(requests)
    expect(run.counted["errors"], 0, "error replies")
    return outcome, PILOT_REQUESTS + requests


def names(stem: str) -> list[str]:
    """The keys that redis-benchmark makes of `stem` and __rand_int__."""
    return [f"{stem}{number:012}" for number in range(KEYS)]


def measure_set(run: Run) -> Outcome:
    outcome, _ = repeat(run, "SET", f"{run.prefix}:__rand_int__", VALUE)
    with run.address.connect() as client:
        values = list(filter(None, client.mget(names(f"{run.prefix}:"))))
    expect(set(values), {VALUE.encode()}, "the stored values")
    # The keys are drawn at random, and this many different ones are expected. The margin is over 7 standard deviations.
    # The pilot does not count: redis-benchmark's seed is the time XOR its pid, so both runs can draw the same keys.
    if len(values) < 0.95 * KEYS * (1 - math.exp(-outcome.requests / KEYS)):
        raise RunError(f"{outcome.requests} SETs left only {len(values)} keys")
    return outcome


def measure_get(run: Run) -> Outcome:
    keys = names(f"{run.prefix}:")
    with run.address.connect() as client:
        client.mset(dict.fromkeys(keys, VALUE))
        outcome, _ = repeat(run, "GET", f"{run.prefix}:__rand_int__")
        expect(run.counted["misses"], 0, "GETs that missed")
        expect({client.get(key) for key in keys[:: KEYS // 20]}, {VALUE.encode()}, "the values read")
    return outcome


def measure_script(run: Run) -> Outcome:
    with run.address.connect() as client:
        keys = (f"{run.prefix}:{kind}:__rand_int__" for kind in ("string", "hash", "counter"))
        outcome, sent = repeat(run, "EVALSHA", client.script_load(LASTING_SCRIPT), "3", *keys, VALUE)
        total = sum(int(count or 0) for count in client.mget(names(f"{run.prefix}:counter:")))
    expect(total, sent, "the sum of the script's counters")
    return outcome
