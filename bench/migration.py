#!/usr/bin/env python3
"""Measures a migration against the Redis that it leaves: following, the cut-over, and imports.

Following   redis-benchmark finds the source's pipelined SET rate. A paced client then writes at half of that rate while
            Kvorum follows. Kvorum has kept up if it needs next to no time to catch up afterwards.
Cut-over    The longest that a writer waits for a reply during `kvorum migrate`.
Import      `kvorum import` into one node, and Redis's start on the same file, in turns.

It needs redis-server, redis-cli and redis-benchmark, and takes about two minutes.
"""

# mypy: allow-untyped-calls

import argparse
import os
import random
import socket
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from systems import MEMORY_ONLY, cli, start_kvorum, start_redis, wait_for

KEY_COUNT = 100_000
PIPELINE_COMMANDS = 1000
# Each fills a Redis, for ARGV[1] values of i.
SHAPES = {
    "a large hash, set, sorted set and list": "local m = 'member:' .. i redis.call('hset', 'h', m, i) "
    "redis.call('sadd', 's', m) redis.call('zadd', 'z', i * 7919 % 100003, m) redis.call('rpush', 'l', m)",
    "strings of 64 bytes": "redis.call('set', 'key:' .. i, redis.sha1hex(i) .. string.format('%024d', i))",
}


def offset(port: int) -> int:
    return int(cli(port, "info", "replication").split("master_repl_offset:")[1].split()[0])


def benchmark_rate(port: int) -> float:
    command = ["redis-benchmark", "-p", str(port), *f"-t set -P 16 -r {KEY_COUNT} -n 2000000 --csv".split()]
    return float(subprocess.check_output(command, text=True).splitlines()[-1].split(",")[1].strip('"'))


def write_paced(port: int, rate: float, seconds: float) -> float:
    """Sends the SETs of redis-benchmark, and returns the rate that it has reached."""
    form = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$3\r\nxxx\r\n"
    pipelines = [b"".join(form % random.randrange(KEY_COUNT) for _ in range(PIPELINE_COMMANDS)) for _ in range(200)]
    with socket.create_connection(("127.0.0.1", port)) as server, server.makefile("rb") as replies:
        began, count = time.monotonic(), 0
        while (elapsed := time.monotonic() - began) < seconds:
            time.sleep(max(0.0, count / rate - elapsed))
            server.sendall(random.choice(pipelines))
            assert replies.read(5 * PIPELINE_COMMANDS) == b"+OK\r\n" * PIPELINE_COMMANDS
            count += PIPELINE_COMMANDS
    return count / elapsed


def longest_wait(port: int) -> float:
    """Writes until the server refuses or is gone."""
    longest, reply = 0.0, b":"
    with socket.create_connection(("127.0.0.1", port)) as server:
        while reply.startswith(b":"):
            began = time.monotonic()
            server.sendall(b"INCR count\r\n")
            reply = server.recv(256)
            longest = max(longest, time.monotonic() - began)
    return longest


def measure_following(options: argparse.Namespace, nodes: int) -> None:
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor() as threads:
        redis = start_redis("redis", directory, options.port, [*MEMORY_ONLY, "--repl-diskless-sync-delay", "0"])
        full_rate = benchmark_rate(redis.port)
        kvorum = start_kvorum(options.kvorum, directory, options.port + 1, ["--groups", "1"], nodes)
        migrate = [options.kvorum, "migrate", f"redis://127.0.0.1:{redis.port}", "--node", f"127.0.0.1:{kvorum.port}"]
        try:
            subprocess.check_output([*migrate, "--skip-comparison"], stdin=subprocess.DEVNULL)
            cpu_before = kvorum.cpu_seconds()
            rate = write_paced(redis.port, full_rate / 2, options.seconds)
            ended, goal = time.monotonic(), offset(redis.port)
            wait_for(lambda: offset(kvorum.port) >= goal, "catching up")
            behind, cpu = time.monotonic() - ended, kvorum.cpu_seconds() - cpu_before
            print(
                f"following, {nodes} node(s): {rate:,.0f} SET/s, {rate / full_rate:.2f} of redis-benchmark's; caught "
                f"up {behind:.2f} s after {options.seconds} s; {cpu / nodes:.1f} s of processor time a node"
            )
            waited = threads.submit(longest_wait, redis.port)
            subprocess.check_output([*migrate, "--yes"])
            print(f"cut-over, {nodes} node(s): a writer waited at most {1000 * waited.result():.0f} ms", flush=True)
        finally:
            kvorum.stop()
            redis.stop()


def measure_import(options: argparse.Namespace, shape: str) -> None:
    theirs, ours = [], []
    with tempfile.TemporaryDirectory() as directory:
        redis = start_redis("redis", directory, options.port)
        cli(redis.port, "eval", f"for i = 1, ARGV[1] do {SHAPES[shape]} end", "0", str(options.elements))
        cli(redis.port, "save")
        redis.stop()
        dump, log = (os.path.join(directory, f"redis-{options.port}", name) for name in ("dump.rdb", "log"))
        for _ in range(options.rounds):
            start_redis("redis", directory, options.port, [*MEMORY_ONLY, "--logfile", log]).stop()
            with open(log) as lines:
                theirs.append(float(lines.read().rsplit("DB loaded from disk:", 1)[1].split()[0]))
            kvorum = start_kvorum(options.kvorum, tempfile.mkdtemp(dir=directory), options.port + 1, [], 1)
            began = time.monotonic()
            subprocess.check_output([options.kvorum, "import", dump, "--node", f"127.0.0.1:{kvorum.port}"])
            ours.append(time.monotonic() - began)
            kvorum.stop()
    imported, loaded = statistics.median(ours), statistics.median(theirs)
    print(f"import, {shape}: {imported:.2f} s, {imported / loaded:.1f} times Redis's {loaded:.2f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvorum", default="target/release/kvorum", metavar="BINARY")
    parser.add_argument("--port", type=int, default=7640, help="the first of four consecutive ports")
    parser.add_argument("--nodes", type=int, nargs="*", default=[1, 3], help="the sizes of the clusters that follow")
    parser.add_argument("--seconds", type=float, default=10, help="how long the paced client writes")
    parser.add_argument("--elements", type=int, default=1_000_000, help="of each collection, and the number of strings")
    parser.add_argument("--rounds", type=int, default=3, help="of each import")
    options = parser.parse_args()
    for nodes in options.nodes:
        measure_following(options, nodes)
    for shape in SHAPES:
        measure_import(options, shape)


if __name__ == "__main__":
    main()
