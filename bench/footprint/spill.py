"""Holds five times the memory limit in values of 4 KB, beside memcached's extstore and a Valkey with a replica.

Each Kvorum node and memcached get a cgroup of 256 MiB. Valkey has no limit. A twentieth of the keys is hot.
"""

import argparse
import getpass
import json
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from harness.cgroups import Cgroup
from harness.client import LOOPBACK, cli, connect, exchange, info
from harness.nodes import MB, Launcher, Node, launcher, wait_on
from harness.options import make_parser, program
from harness.programs import find
from harness.rounds import interleave, print_table, ratio, spread
from systems import load_binary

LIMIT_BYTES = 256 * MB
VALUE_BYTES = 4096
KEY_COUNT = 5 * LIMIT_BYTES // VALUE_BYTES
HOT_COUNT = KEY_COUNT // 20
SPILL_MAX = "3gb"
Report = dict[str, Any]


def load(nodes: list[Node], **flags: object) -> Report:
    """Sends GETs to the first node, unless the flags say otherwise. The processor time is that of all nodes."""
    flags = {"port": nodes[0].port, "keys": KEY_COUNT, "value_bytes": VALUE_BYTES, "sets": 0, "gets": 1} | flags
    words = [word for name, value in flags.items() for word in (f"--{name.replace('_', '-')}", str(value))]
    command = [load_binary(), "--host", LOOPBACK, *words]  # type: ignore[no-untyped-call]
    before = sum(node.cpu_seconds() for node in nodes)
    report: Report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    if report["failed"] or report["missing"]:
        sys.exit(f"bench: port {nodes[0].port} gave {report['missing']} misses and {report['failed']} errors")
    return report | {"cpu_us": (sum(node.cpu_seconds() for node in nodes) - before) * 1e6 / report["requests"]}


def start_kvorum(launch: Launcher, options: argparse.Namespace) -> list[Node]:
    """The leader comes first."""
    hosts = [(LOOPBACK, Cgroup(launch.stack, LIMIT_BYTES).enter) for _ in range(3)]
    flags = ["--cluster-enabled", "no", "--storage", "memory", "--spill-max", SPILL_MAX]
    nodes = launch.kvorum(options.kvorum, options.port, 3, flags, hosts)
    print(f"Kvorum is filled at {load(nodes, fill='yes', pipeline=4)['rps']:.0f} SETs a second\n", flush=True)
    return sorted(nodes, key=lambda node: "role=leader" not in cli(node.port, "info"))


def start_memcached(launch: Launcher, binary: str, port: int) -> list[Node]:
    words = ["-l", LOOPBACK, "-p", str(port), "-u", getpass.getuser(), "-t", "2", "-m", "180"]
    words += ["-o", f"ext_path={launch.place(port)}:3G,ext_threads=16"]
    node = launch.run([*Cgroup(launch.stack, LIMIT_BYTES).enter, binary, *words], port)
    wait_on([node], lambda: bool(exchange(connect(port), b"mn\r\n", 1)), "answer")
    # memcached evicts what it cannot write in time, so the keys that it lacks are added until it has all.
    tail = b"%d ME\r\n%b\r\n" % (VALUE_BYTES, b"x" * VALUE_BYTES)
    with connect(port) as connection:
        for _ in range(10):
            added_count = 0
            for first in range(0, KEY_COUNT, 128):
                adds = b"".join(b"ms key:%012d %b" % (key, tail) for key in range(first, first + 128))
                count = exchange(connection, adds, 128).count(b"HD")
                added_count += count
                time.sleep(count / 20_000)
            if added_count == 0:
                return [node]
    sys.exit("bench: memcached does not keep all keys")


def compare(name: str, results: dict[str, list[Report]]) -> None:
    """The first system is the baseline."""
    base = [report["rps"] for report in next(iter(results.values()))]
    rows = []
    for system, reports in results.items():
        rates, cpu_us = [report["rps"] for report in reports], [report["cpu_us"] for report in reports]
        rows.append([system, f"{statistics.median(rates):.0f}", str(ratio(rates, base)), str(spread(cpu_us))])
    print_table([name, "Requests/s", "Ratio", "CPU µs per request"], rows)


def hot_beside_cold(nodes: list[Node], seconds: float) -> float:
    """The p99 of 5,000 hot reads a second, in ms, beside as many reads of all keys."""
    with ThreadPoolExecutor() as pool:
        cold = pool.submit(load, nodes, rate=5000, seconds=seconds, seed=time.time_ns())
        hot = load(nodes, rate=5000, seconds=seconds, keys=HOT_COUNT)
        cold.result()
    return float(hot["get"]["p99"])


def overwrite(nodes: list[Node], key_count: int) -> float:
    """Returns the most bytes that a node has spilled per byte that was set."""
    before, count = [int(info(node.port)["spill_written_bytes"]) for node in nodes], 0
    while count < key_count:
        count += load(nodes, sets=1, gets=0, pipeline=4, seconds=5, seed=time.time_ns())["requests"]
    written = (int(info(node.port)["spill_written_bytes"]) - old for node, old in zip(nodes, before, strict=True))
    return max(written) / (count * VALUE_BYTES)


def main() -> None:
    parser = make_parser(__doc__, port=19400)
    parser.add_argument("--memcached", type=program, default="memcached", help="default: %(default)s")
    parser.add_argument("--valkey-server", metavar="BINARY", help="default: the one on PATH")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2)
    options = parser.parse_args()

    def run(nodes: list[Node], **flags: object) -> Report:
        return load(nodes, seconds=options.seconds, seed=time.time_ns(), **flags)

    with launcher() as launch:
        memcached, kvorum = start_memcached(launch, options.memcached, options.port + 3), start_kvorum(launch, options)
        slices = {"memcached": partial(run, memcached, memcached="yes"), "Kvorum": partial(run, kvorum)}
        compare("All keys evenly", interleave(slices, options.rounds))
        memcached[0].kill()

        flags = ["--client-output-buffer-limit", "replica 0 0 0"]
        valkey = launch.valkey_primary(find("valkey-server", options.valkey_server).path, options.port + 4, 2, flags)
        load(valkey, fill="yes")
        load(kvorum, seconds=10, hot_keys=HOT_COUNT)
        systems = {"Valkey": valkey, "Kvorum": kvorum}
        slices = {name: partial(run, nodes, hot_keys=HOT_COUNT) for name, nodes in systems.items()}
        compare("95 % hot", interleave(slices, options.rounds))
        valkey_bytes = sum(node.resident() for node in valkey)
        print(f"Kvorum's limits are {3 * LIMIT_BYTES / valkey_bytes:.2f} of Valkey's {valkey_bytes // MB} MiB")
        print(f"Hot reads' p99: {spread([hot_beside_cold(kvorum, options.seconds) for _ in range(options.rounds)])} ms")

        # Compaction begins when the first files are half dead.
        overwrite(kvorum, KEY_COUNT)
        print(f"Random overwrites spill {overwrite(kvorum, KEY_COUNT):.2f} bytes per byte")
        print(f"Stalls: {sum(int(info(node.port)['spill_stalls']) for node in kvorum)}")


if __name__ == "__main__":
    main()
