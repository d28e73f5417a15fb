"""Measures a migration against the Redis that it leaves: following, the cut-over, and imports.

Following   redis-benchmark finds the source's pipelined SET rate. A paced client then writes at half of that rate while
            Kvorum follows. Kvorum has kept up if it needs next to no time to catch up afterwards.
Cut-over    The longest that a writer waits for a reply during `kvorum migrate`.
Import      `kvorum import` into one node, and Redis's start on the same file, in turns.

It needs redis-server, redis-cli and redis-benchmark, and takes about two minutes.
"""


import argparse
import random
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from harness.client import ask, cli, connect, encode, info
from harness.nodes import cluster, launcher, wait_on
from harness.options import make_parser

KEY_COUNT = 100_000
PIPELINE_COMMANDS = 1000
# Each fills a Redis, for ARGV[1] values of i.
SHAPES = {
    "a large hash, set, sorted set and list": "local m = 'member:' .. i redis.call('hset', 'h', m, i) "
    "redis.call('sadd', 's', m) redis.call('zadd', 'z', i * 7919 % 100003, m) redis.call('rpush', 'l', m)",
    "strings of 64 bytes": "redis.call('set', 'key:' .. i, redis.sha1hex(i) .. string.format('%024d', i))",
}


def offset(port: int) -> int:
    return int(info(port, "replication")["master_repl_offset"])


def benchmark_rate(port: int) -> float:
    command = ["redis-benchmark", "-p", str(port), *f"-t set -P 16 -r {KEY_COUNT} -n 2000000 --csv".split()]
    return float(subprocess.check_output(command, text=True).splitlines()[-1].split(",")[1].strip('"'))


def write_paced(port: int, rate: float, seconds: float) -> float:
    """Sends the SETs of redis-benchmark, and returns the rate that it has reached."""
    keys = [random.choices(range(KEY_COUNT), k=PIPELINE_COMMANDS) for _ in range(200)]
    pipelines = [b"".join(encode(b"SET", b"key:%012d" % key, b"xxx") for key in each) for each in keys]
    with connect(port) as server, server.makefile("rb") as replies:
        began, count = time.monotonic(), 0
        while (elapsed := time.monotonic() - began) < seconds:
            time.sleep(max(0.0, count / rate - elapsed))
            server.sendall(random.choice(pipelines))
            assert replies.read(5 * PIPELINE_COMMANDS) == b"+OK\r\n" * PIPELINE_COMMANDS
            count += PIPELINE_COMMANDS
    return count / elapsed


def longest_wait(port: int) -> float:
    """Writes until the server refuses or is gone."""
    longest, request, reply = 0.0, encode(b"INCR", b"count"), b":"
    with connect(port) as server:
        while reply.startswith(b":"):
            began = time.monotonic()
            server.sendall(request)
            reply = server.recv(256)
            longest = max(longest, time.monotonic() - began)
    return longest


def measure_following(options: argparse.Namespace, count: int) -> None:
    # The servers end first, so that the pool does not wait for its writer if the cut-over fails.
    with ThreadPoolExecutor() as threads, launcher() as launch:
        redis = launch.valkey("redis-server", options.port, ["--repl-diskless-sync-delay", "0"])
        full_rate = benchmark_rate(redis.port)
        nodes = launch.kvorum(options.kvorum, options.port + 1, count, ["--groups", "1"])
        migrate = [options.kvorum, "migrate", f"redis://127.0.0.1:{redis.port}", "--node", f"127.0.0.1:{nodes[0].port}"]
        subprocess.check_output([*migrate, "--skip-comparison"], stdin=subprocess.DEVNULL)
        cpu_before = sum(node.cpu_seconds() for node in nodes)
        rate = write_paced(redis.port, full_rate / 2, options.seconds)
        ended, goal = time.monotonic(), offset(redis.port)
        wait_on(nodes, lambda: offset(nodes[0].port) >= goal, "catch up")
        behind, cpu = time.monotonic() - ended, sum(node.cpu_seconds() for node in nodes) - cpu_before
        print(
            f"following, {count} node(s): {rate:,.0f} SET/s, {rate / full_rate:.2f} of redis-benchmark's; caught "
            f"up {behind:.2f} s after {options.seconds} s; {cpu / count:.1f} s of processor time a node"
        )
        waited = threads.submit(longest_wait, redis.port)
        subprocess.check_output([*migrate, "--yes"])
        print(f"cut-over, {count} node(s): a writer waited at most {1000 * waited.result():.0f} ms", flush=True)


def measure_import(options: argparse.Namespace, shape: str) -> None:
    theirs, ours = [], []
    with launcher() as launch:
        redis = launch.valkey("redis-server", options.port)
        cli(redis.port, "eval", f"for i = 1, ARGV[1] do {SHAPES[shape]} end", "0", str(options.elements))
        cli(redis.port, "save")
        redis.stop()
        dump = redis.place / "dump.rdb"
        for _ in range(options.rounds):
            redis.start()
            wait_on([redis], lambda: bool(ask(redis.port, "PING")), "load the file")
            redis.stop()
            theirs.append(float(redis.log.read_text().rsplit("DB loaded from disk:", 1)[1].split()[0]))
            with cluster(options.kvorum, options.port + 1, 1) as [node]:
                began = time.monotonic()
                subprocess.check_output([options.kvorum, "import", dump, "--node", f"127.0.0.1:{node.port}"])
                ours.append(time.monotonic() - began)
    imported, loaded = statistics.median(ours), statistics.median(theirs)
    print(f"import, {shape}: {imported:.2f} s, {imported / loaded:.1f} times Redis's {loaded:.2f} s", flush=True)


def main() -> None:
    parser = make_parser(__doc__, port=7640)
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
