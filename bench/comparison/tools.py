"""The load generators of compare.py. Each runs a load for a given time, and two can first set the keys for it."""

import binascii
import functools
import itertools
import json
import os
import random
import re
import select
import string
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from harness.client import KEY_SLOTS, ask, connect, encode, key_slots
from harness.programs import ROOT

from comparison.servers import Servers
from comparison.suites import Load

# A run's figures by name: "rps", and latencies in milliseconds like "set_p99".
Figures = dict[str, float]

FILL_BATCH_BYTES = 256 << 10
PROGRESS_SECONDS = 0.25
STALL_SECONDS_MAX = 60
# The different members of a collection, and the different keys of each kind that the script uses.
RANDOM_NUMBERS = 100_000
# Six calls on three keys.
SCRIPT = """
redis.call('SET', KEYS[1], ARGV[1])
redis.call('GET', KEYS[1])
redis.call('HSET', KEYS[2], 'f', ARGV[1])
redis.call('HGET', KEYS[2], 'f')
redis.call('INCR', KEYS[3])
return redis.call('PEXPIRE', KEYS[3], 60000)
"""


class RunError(Exception):
    """The run gave no valid figures."""


@functools.cache
def hash_tags() -> dict[int, bytes]:
    """What redis-benchmark writes over "{tag}" for each key slot: the first alphanumeric word that hashes to it."""
    alphabet = (string.digits + string.ascii_letters).encode()
    tags: dict[int, bytes] = {}
    for length in (1, 2, 3):
        for word in map(bytes, itertools.product(alphabet, repeat=length)):
            tags.setdefault(binascii.crc_hqx(word, 0) % KEY_SLOTS, b"{" + word.ljust(4, b"}"))
    return tags


@dataclass(frozen=True)
class RedisBenchmark:
    binary: str
    seconds: float

    @staticmethod
    def key_numbers(servers: Servers, load: Load) -> int:
        """The value for -r. With --cluster each number occurs under the hash tag of every key slot."""
        return load.keys // KEY_SLOTS if servers.system.nodes > 1 else load.keys

    def fill(self, servers: Servers, load: Load) -> None:
        prefixes = {servers.ports[0]: [b"key:"]}
        if servers.system.nodes > 1:
            tags, served = hash_tags(), key_slots(servers.ports[0])
            prefixes = {port: [b"key:%s:" % tags[s] for s in slots] for port, slots in served.items()}
        value = random.randbytes(load.value_bytes)
        numbers = range(self.key_numbers(servers, load))
        for port, own in prefixes.items():
            requests = (encode(b"SET", b"%s%012d" % (prefix, number), value) for prefix in own for number in numbers)
            with connect(port) as connection, connection.makefile("rb") as replies:
                while batch := list(itertools.islice(requests, 1 + FILL_BATCH_BYTES // (len(value) + 64))):
                    connection.sendall(b"".join(batch))
                    if errors := {replies.readline() for _ in batch} - {b"+OK\r\n"}:
                        raise RunError(f"SET was answered with {errors.pop()!r}")

    def run(self, servers: Servers, load: Load) -> Figures:
        """Starts an endless run, and ends it at the progress line that is nearest to `seconds`.

        redis-benchmark has no time limit, and its summary counts up to 250 ms of waiting after the last reply. The
        "overall" rate of a progress line is exact: the replies so far, divided by the time so far.
        """
        command = [self.binary, "-h", "127.0.0.1", "-p", str(servers.ports[0]), "-n", "2000000000"]
        command += ["-P", str(load.pipeline), "-c", str(load.clients), "-d", str(load.value_bytes)]
        command += ["-r", str(self.key_numbers(servers, load) if load.needs_keys else RANDOM_NUMBERS)]
        command += ["--cluster"] if servers.system.nodes > 1 else []
        if load.command == "script":
            [sha] = {ask(port, "SCRIPT LOAD", SCRIPT) for port in servers.ports}
            command += ["EVALSHA", sha, "3", *(f"{{tag}}{kind}:__rand_int__" for kind in "shc"), "x" * load.value_bytes]
        else:
            command += ["-t", load.command]
        output = b""
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            assert process.stdout
            pipe, end = process.stdout.fileno(), time.monotonic() + self.seconds
            try:
                while select.select([pipe], [], [], STALL_SECONDS_MAX)[0] and (output_part := os.read(pipe, 65536)):
                    output += output_part
                    rates = re.findall(rb"overall: (\S+)\) avg_msec", output_part)
                    if rates and time.monotonic() > end - PROGRESS_SECONDS / 2:
                        return {"rps": float(rates[-1])}
            finally:
                process.kill()
        raise RunError(f"redis-benchmark ended early: {' '.join(output[-200:].decode(errors='replace').split())}")


@dataclass(frozen=True)
class KvorumLoad:
    binary: str
    seconds: float
    key_bytes: int
    rate: int

    def call(self, servers: Servers, load: Load, flags: str, *more: str) -> str:
        flags += f" --port {servers.ports[0]} --keys {load.keys}"
        flags += f" --key-bytes {self.key_bytes} --value-bytes {load.value_bytes}"
        done = subprocess.run([self.binary, *flags.split(), *more], capture_output=True, text=True)
        if done.returncode:
            raise RunError(done.stderr.partition("\n")[0])
        return done.stdout

    def fill(self, servers: Servers, load: Load) -> None:
        pipeline = min(64, 1 + FILL_BATCH_BYTES // load.value_bytes)
        self.call(servers, load, f"--fill yes --clients 12 --pipeline {pipeline}")

    def run(self, servers: Servers, load: Load) -> Figures:
        if load.command != "split":
            return self.run_at(servers, load, self.rate)
        # On a shared connection a GET can be sent behind a SET, and its latency is then that of the SET's commit. So
        # writers and readers are two processes, each with all of `load.clients` connections and half of the rate.
        halves = replace(load, command="set"), replace(load, command="get")
        with ThreadPoolExecutor(len(halves)) as pool:
            writers, readers = pool.map(lambda half: self.run_at(servers, half, self.rate / 2), halves)
        # Both report how late they sent their requests, and the worse figure counts.
        figures = {name: max(writers.get(name, 0), readers.get(name, 0)) for name in writers | readers}
        return figures | {"rps": writers["rps"] + readers["rps"]}

    def run_at(self, servers: Servers, load: Load, rate: float) -> Figures:
        flags = f"--clients {load.clients} --seconds {self.seconds} --rate {rate} --pipeline {load.pipeline}"
        flags += f" --sets {int(load.command != 'get')} --gets {int(load.command != 'set')}"
        after = ["--after-pipeline", servers.system.after_pipeline] if servers.system.after_pipeline else []
        report = json.loads(self.call(servers, load, flags, *after))
        figures = {"rps": report["rps"]}
        for kind in ("set", "get", "late"):
            if report[kind]["count"]:
                figures |= {f"{kind}_{rank}": report[kind][rank] for rank in ("p50", "p99", "p999")}
        if report["failed"]:
            raise RunError(f"{report['failed']} requests failed: {report['failure']}")
        return figures


@dataclass(frozen=True)
class BullMq:
    """Needs node, and `npm ci --prefix tests/applications`. A job counts as one request."""

    seconds: float

    def run(self, servers: Servers, load: Load) -> Figures:
        program = os.path.join(ROOT, "tests", "applications", "bullmq_load.js")
        words = [str(word) for word in (servers.ports[0], load.command, load.pipeline, self.seconds)]
        done = subprocess.run(["node", program, *words], capture_output=True, text=True)
        if done.returncode:
            raise RunError(" ".join(done.stderr.split())[:300])
        figures: Figures = json.loads(done.stdout)
        return figures
