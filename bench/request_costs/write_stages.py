"""Shows where the time of a write goes, on three nodes under a steady load.

Writers and readers have 50 connections each. The script prints the latency that the clients saw, and then each node's
table of stages from LATENCY DOCTOR. Any further flags are passed to the nodes. It needs redis-cli.
"""

# mypy: allow-untyped-calls

import argparse
from concurrent.futures import ThreadPoolExecutor

from harness.client import cli
from harness.nodes import as_system, cluster
from harness.options import make_parser
from systems import System, fill, load

KEY_COUNT = 100_000
SIZES = {"key_bytes": 32, "value_bytes": 256}


def measure(options: argparse.Namespace, system: System) -> None:
    ports = range(system.port, system.port + len(system.processes))
    fill(system, KEY_COUNT, **SIZES)
    for port in ports:
        cli(port, "config", "resetstat")
    loads = {"writes": {"sets": 1, "gets": 0, "rate": options.writes}}
    if options.reads:
        loads["reads"] = {"sets": 0, "gets": 1, "rate": options.reads}
    with ThreadPoolExecutor() as pool:
        common = {"seconds": options.seconds, "keys": KEY_COUNT, **SIZES}
        runs = {name: pool.submit(load, system, **flags, **common) for name, flags in loads.items()}
    for name, run in runs.items():
        result = run.result()
        times = ", ".join(f"{figure} {result['all'][figure]:.2f}" for figure in ("p50", "p99", "p999", "longest"))
        print(f"{result['rps']:.0f} {name} a second at the clients, in ms: {times}")
    for port in ports:
        table = cli(port, "latency", "doctor").partition("\n\n")[2].strip()
        print(f"\nNode {port}\n{table or 'No write was sampled.'}")


def main() -> None:
    parser = make_parser(__doc__, port=7690)
    parser.add_argument("--writes", type=int, default=10_000, help="per second")
    parser.add_argument("--reads", type=int, default=5_000, help="per second")
    parser.add_argument("--seconds", type=float, default=60)
    options, flags = parser.parse_known_args()
    with cluster(options.kvorum, options.port, 3, flags) as nodes:
        measure(options, as_system(nodes))


if __name__ == "__main__":
    main()
