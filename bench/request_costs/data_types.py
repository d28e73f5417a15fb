"""Hashes, lists, sets and sorted sets: huge ones under stress, and speed beside Valkey.

huge        A hash, a list and a sorted set are filled, read whole, snapshotted, moved while they are written to, and
            deleted, on three nodes. The exit status is 1 if a leader changes or an element is missing.
throughput  redis-benchmark's default tests with pipelines of 16, in turns on three nodes and on a Valkey Cluster with
            as many copies. Each run lasts at least three seconds.
scaling     The node's processor time per operation on collections of 100,000 and of a million elements.
"""

import argparse
import itertools
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator

from harness.client import cli, connect, encode, exchange, send_all
from harness.nodes import Node, cluster, launcher, leader_of, pause_rebalance, wait_for, wait_until_spread
from harness.options import make_parser

# For each type: the command that adds elements, the words of element n, and the commands that count and read them.
TYPES: dict[str, tuple[bytes, Callable[[int], list[bytes]], str, list[str]]] = {
    "hash": (b"HSET", lambda n: [b"field:%08d" % n, b"value:%08d" % n], "hlen", ["hkeys"]),
    "list": (b"RPUSH", lambda n: [b"item:%08d" % n], "llen", ["lrange", "0", "-1"]),
    "set": (b"SADD", lambda n: [b"member:%08d" % n], "scard", ["smembers"]),
    "zset": (b"ZADD", lambda n: [b"%d" % (n * 7919 % 1_000_003), b"member:%08d" % n], "zcard", ["zrange", "0", "-1"]),
}
WRITES = ["set", "incr", "lpush", "rpush", "lpop", "rpop", "sadd", "hset", "spop", "zadd", "zpopmin", "mset", "xadd"]
READS = ["get", "lrange_100", "lrange_300", "lrange_600"]
# redis-benchmark notices the end of a run only every 250 ms.
RUN_SECONDS_MIN = 3


def additions(kind: str, key: bytes, numbers: range) -> Iterator[bytes]:
    command, words = TYPES[kind][:2]
    for start in range(0, len(numbers), 100):
        yield encode(command, key, *(word for number in numbers[start : start + 100] for word in words(number)))


def snapshot_count(node: Node) -> int:
    return node.log.read_text().count("wrote a snapshot")


def move_while_writing(nodes: list[Node], kind: str, count: int) -> int:
    """Returns the number of elements afterwards."""
    _, slot, _, group = cli(nodes[0].port, "cluster", "hashslot", kind).split()[:4]
    target, port, added = "1" if group != "1" else "2", leader_of(nodes, kind).port, [count]

    def write() -> None:
        with connect(port) as connection:
            for request in additions(kind, kind.encode(), range(count, 1 << 26)):
                if exchange(connection, request, 1).startswith(b"-"):
                    return
                added[0] += 100
                time.sleep(0.005)

    writer = threading.Thread(target=write)
    writer.start()
    cli(nodes[0].port, "cluster", "kvorum", "move", slot, target)
    writer.join()
    return added[0]


def stress(nodes: list[Node], kind: str, count: int) -> bool:
    times, terms = [time.monotonic()], sum(nodes[0].groups("term"))
    leader, (length, (read, *bounds)) = leader_of(nodes, kind), TYPES[kind][2:]
    send_all(leader.port, additions(kind, kind.encode(), range(count)))
    times.append(time.monotonic())
    is_whole = cli(leader.port, read, kind, *bounds).count("\n") == count
    times.append(time.monotonic())
    # The second snapshot from now begins after the last element was added.
    before = snapshot_count(leader)
    while snapshot_count(leader) < before + 2:
        send_all(leader.port, [encode(b"SET", b"{%s}filler" % kind.encode(), b"x" * 100_000)] * 10)
    times.append(time.monotonic())
    count = move_while_writing(nodes, kind, count)
    times.append(time.monotonic())
    is_whole &= cli(leader_of(nodes, kind).port, length, kind).strip() == str(count)
    is_whole &= wait_for(lambda: len({cli(node.port, "debug", "digest") for node in nodes}) == 1, 120)
    cli(leader_of(nodes, kind).port, "del", kind)
    time.sleep(2)
    changes = sum(nodes[0].groups("term")) - terms
    steps = zip(["filled", "read", "snapshotted", "moved"], itertools.pairwise(times), strict=True)
    took = ", ".join(f"{step} in {end - start:.1f} s" for step, (start, end) in steps)
    print(f"{kind}: {took}; {'complete' if is_whole else 'INCOMPLETE'}, {changes} leader changes", flush=True)
    return is_whole and changes == 0


def huge(options: argparse.Namespace) -> bool:
    with cluster(options.kvorum, options.port, 3) as nodes:
        wait_until_spread(nodes)
        pause_rebalance(options.kvorum, options.port)
        return all([stress(nodes, kind, options.elements) for kind in ("hash", "list", "zset")])


def rate(benchmark: str, port: int, test: str) -> float:
    """Repeats the test with more requests until it lasts RUN_SECONDS_MIN."""
    requests = 30_000 if test.startswith("lrange") else 300_000
    # As many pushes come first, so that the pops never find the list empty.
    tests = f"lpush,{test}" if test in ("lpop", "rpop") else test
    while True:
        command = [benchmark, "--cluster", "-p", str(port), "-P", "16", "-n", str(requests), "-t", tests, "--csv"]
        output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        per_second = float(output.splitlines()[-1].split(",")[1].strip('"'))
        if requests >= per_second * RUN_SECONDS_MIN:
            return per_second
        requests = int(min(per_second * RUN_SECONDS_MIN * 1.5, requests * 50))


def throughput(options: argparse.Namespace) -> bool:
    with launcher() as launch:
        wait_until_spread(launch.kvorum(options.kvorum, options.port, 3))
        launch.valkey_cluster(options.valkey, options.port + 100, 9)
        for test in WRITES + READS:
            ours, theirs = (rate(options.benchmark, options.port + step, test) for step in (0, 100))
            print(f"{test:11} {ours:8.0f} against {theirs:8.0f} requests/s: {ours / theirs:.2f}", flush=True)
    return True


def microseconds_per_operation(node: Node, kind: str, elements: int) -> float:
    """Each operation overwrites or finds a random element that exists."""
    cli(node.port, "flushall")
    send_all(node.port, additions(kind, b"k", range(elements)))
    command, words = TYPES[kind][:2]
    numbers = random.choices(range(elements), k=300_000)
    if kind == "list":
        requests = [encode(b"LSET", b"k", b"%d" % number, *words(number)) for number in numbers]
    else:
        requests = [encode(command, b"k", *words(number)) for number in numbers]
    before = node.cpu_seconds()
    send_all(node.port, requests)
    return (node.cpu_seconds() - before) * 1e6 / len(requests)


def scaling(options: argparse.Namespace) -> bool:
    # Without snapshots, whose cost follows the size of the data.
    with cluster(options.kvorum, options.port, 1, ["--appendfsync", "no", "--log-bytes-max", "4gb"]) as [node]:
        for kind in TYPES:
            small, large = (microseconds_per_operation(node, kind, elements) for elements in (100_000, 1_000_000))
            print(f"{kind:5} {small:.2f} us, then {large:.2f} us: {large / small:.2f}", flush=True)
    return True


SCENARIOS = {"huge": huge, "throughput": throughput, "scaling": scaling}


def main() -> None:
    parser = make_parser(__doc__, port=19200)
    parser.add_argument("--valkey", default="valkey-server")
    parser.add_argument("--benchmark", default="redis-benchmark", help="of Redis 7.2 or later, which has XADD")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--elements", type=int, default=5_000_000, help="of each huge collection")
    options = parser.parse_args()
    sys.exit(0 if all([SCENARIOS[name](options) for name in options.only]) else 1)


if __name__ == "__main__":
    main()
