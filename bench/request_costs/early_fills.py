"""A full cache with and without early fills, on three nodes with a delay between them.

GETs are drawn evenly from a ninth more keys than fit, so a tenth of them miss, and each miss is filled. One cluster
serves all rounds, and takes turns with `early-fills` on and off. The network is that of bench/applications, and needs
the same programs and privileges.
"""

import json
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from typing import Any

from applications import delayed_network
from harness.client import ask
from harness.nodes import Node, launcher, wait_until_ready
from harness.options import make_parser
from harness.rounds import interleave, print_table, ratio, spread
from systems import load_binary

KEYS = 200_000
READS = "--sets 0 --gets 1 --fill-misses yes"
LOADS = {
    "One shared connection at 20,000 a second": f"{READS} --clients 1 --rate 20000",
    "50 connections, P=16": f"{READS} --pipeline 16",
}
Report = dict[str, Any]


def send(node: Node, flags: str) -> Report:
    generator = load_binary()  # type: ignore[no-untyped-call]
    words = [generator, "--host", node.host, "--port", str(node.port), *flags.split()]
    run = subprocess.run(words, capture_output=True, text=True)
    report: Report = {} if run.returncode else json.loads(run.stdout)
    if not report or report["failed"] or not report["requests"]:
        sys.exit(f"early_fills: {flags} failed: {run.stderr or run.stdout}")
    return report


def field(node: Node, section: str, name: str) -> str:
    lines = ask(node.port, "INFO", section, host=node.host).splitlines()
    return next(line.partition(":")[2] for line in lines if line.startswith(name))


def figures(report: Report) -> dict[str, float]:
    gets = report["get"]
    return {
        "Thousand requests a second": report["rps"] / 1000,
        "GET's median, µs": gets["p50"] * 1000,
        "GET's p99, µs": gets["p99"] * 1000,
        "Hits, %": 100 - 100 * report["missing"] / gets["count"],
    }


def main() -> None:
    parser = make_parser(__doc__, port=7700)
    parser.add_argument("--round-trip-ms", type=float, default=1, help="between the nodes; default: %(default)s")
    parser.add_argument("--seconds", type=float, default=2, help="of each run; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    load_binary()  # type: ignore[no-untyped-call]
    delayed_network.enter_own_network()
    with ExitStack() as stack:
        hosts = list(delayed_network.build(stack, options.round_trip_ms).items())
        flags = ["--cache", "1gb", "--threads", "1"]
        nodes = stack.enter_context(launcher()).kvorum(options.kvorum, options.port, len(hosts), flags, hosts)
        wait_until_ready(nodes)
        leader = next(node for node in nodes if "role=leader" in field(node, "everything", "group_1"))
        send(leader, f"--fill yes --keys {KEYS} --pipeline 16")
        ask(leader.port, "CONFIG SET maxmemory", field(leader, "memory", "used_memory:"), host=leader.host)
        seeds = iter(range(1, 1 << 30))

        def measure(load: str, setting: str) -> dict[str, float]:
            ask(leader.port, "CONFIG SET early-fills", setting, host=leader.host)
            more = f"--keys {KEYS * 10 // 9} --seconds {options.seconds} --seed {next(seeds)}"
            return figures(send(leader, f"{load} {more}"))

        for name, load in LOADS.items():
            measure(load, "yes")
            runs = interleave({setting: partial(measure, load, setting) for setting in ("yes", "no")}, options.rounds)
            rows = []
            for figure in runs["yes"][0]:
                early, late = ([run[figure] for run in runs[setting]] for setting in ("yes", "no"))
                rows.append([figure, str(spread(early)), str(spread(late)), str(ratio(early, late))])
            print_table([name, "Early fills", "Without", "Ratio"], rows)


if __name__ == "__main__":
    main()
