"""Measures a pipelined SET that evicts, with --evict-only and without it.

Each set-up is one node in memory that holds the same number of keys of the same size, and has no room for more. Every
SET makes a new cache key. The nodes take turns, and the ratios are to the node with `allkeys-weighted` and no list.
"""

import statistics
import subprocess
import sys
import time
from functools import partial
from typing import NamedTuple

from harness.client import LOOPBACK, ask, cli, encode, info, send_all
from harness.nodes import Launcher, Node, launcher
from harness.options import make_parser, program
from harness.rounds import interleave, print_table, ratio

FLAGS = ["--cluster-enabled", "no", "--storage", "memory"]
VALUE = "v" * 64
BASELINE = "allkeys-weighted, no list"
CACHE_PERCENTS = (99, 1)


class Cost(NamedTuple):
    """Each figure is per SET."""

    cpu_us: float
    wall_us: float
    evictions: float


def start_full(launch: Launcher, binary: str, port: int, key_count: int, protected_count: int) -> Node:
    """A node without protected keys has no list."""
    eviction = ["--evict-only", "cache:"] if protected_count else ["--maxmemory-policy", "allkeys-weighted"]
    node = launch.kvorum(binary, port, 1, [*FLAGS, *eviction])[0]
    keys = (b"%b:%012d" % (b"other" if number < protected_count else b"cache", number) for number in range(key_count))
    send_all(port, (encode(b"SET", key, VALUE.encode()) for key in keys))
    ask(port, "CONFIG SET maxmemory", info(port, "memory")["used_memory"])
    return node


def measure(node: Node, request_count: int) -> Cost:
    load = f"-h {LOOPBACK} -p {node.port} -c 8 -P 16 -n {request_count} -r 2000000000 SET cache:__rand_int__ {VALUE}"
    evicted = int(info(node.port, "stats")["evicted_keys"])
    cpu, wall = node.cpu_seconds(), time.monotonic()
    subprocess.run(["redis-benchmark", *load.split()], check=True, capture_output=True)
    cpu, wall = node.cpu_seconds() - cpu, time.monotonic() - wall
    if "errorstat_OOM" in (figures := info(node.port)):
        sys.exit(f"bench: the node at port {node.port} has refused a SET")
    evicted = int(figures["evicted_keys"]) - evicted
    return Cost(cpu * 1e6 / request_count, wall * 1e6 / request_count, evicted / request_count)


def main() -> None:
    parser = make_parser(__doc__, port=7760)
    parser.add_argument("--before", type=program, help="the build of the node without a list; default: --kvorum")
    parser.add_argument("--keys", type=int, default=1_000_000, help="in each node; default: %(default)s")
    parser.add_argument("--requests", type=int, default=300_000, help="in each round; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    protected = {BASELINE: 0} | {f"a list of {own} %": options.keys * (100 - own) // 100 for own in CACHE_PERCENTS}
    with launcher() as launch:
        nodes = {}
        for port, (name, count) in enumerate(protected.items(), options.port):
            binary = options.kvorum if count else options.before or options.kvorum
            nodes[name] = start_full(launch, binary, port, options.keys, count)
        slices = {name: partial(measure, node, options.requests) for name, node in nodes.items()}
        interleave(slices, 1)
        costs = interleave(slices, options.rounds)
        key_counts = {name: int(cli(node.port, "DBSIZE")) for name, node in nodes.items()}
    base_cpu, base_wall, _ = zip(*costs[BASELINE], strict=True)
    rows = []
    for name, own in costs.items():
        cpu, wall, evictions = zip(*own, strict=True)
        share = 100 * (1 - protected[name] / key_counts[name])
        figures = [f"{share:.1f} %", f"{statistics.median(evictions):.2f}", f"{statistics.median(cpu):.2f}"]
        rows.append([name, *figures, str(ratio(cpu, base_cpu)), str(ratio(wall, base_wall))])
    heads = ["Cache keys at the end", "Evictions per SET", "CPU µs per SET", "Ratio of CPU time", "Ratio of wall time"]
    print_table(["Node", *heads], rows)


if __name__ == "__main__":
    main()
