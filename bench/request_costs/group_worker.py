"""Compares two builds in the processor time that the worker of a group spends on a SET at the leader.

That worker limits the group's rate. Each build runs three nodes with one group, and the builds take turns.
"""

import statistics
import subprocess
from functools import partial
from pathlib import Path

from harness.client import LOOPBACK, ask
from harness.nodes import Node, launcher
from harness.options import make_parser, program
from harness.rounds import interleave, print_table, ratio

# The thread of group 1.
WORKER = "kvorum-1"


def worker_ns(node: Node) -> int:
    threads = Path(f"/proc/{node.process.pid}/task").iterdir()
    worker = next(thread for thread in threads if (thread / "comm").read_text().strip() == WORKER)
    return int((worker / "schedstat").read_text().split()[0])


def measure(nodes: list[Node], client_count: int, request_count: int) -> float:
    """Microseconds per SET."""
    leader = next(node for node in nodes if "group_1:role=leader" in str(ask(node.port, "INFO", "everything")))
    load = f"-h {LOOPBACK} -p {leader.port} -c {client_count} -n {request_count} -r 100000 -d 64 -t set"
    before = worker_ns(leader)
    subprocess.run(["redis-benchmark", *load.split()], check=True, capture_output=True)
    return (worker_ns(leader) - before) / 1000 / request_count


def main() -> None:
    parser = make_parser(__doc__, port=7720)
    parser.add_argument("--before", type=program, required=True, help="the build to compare with")
    parser.add_argument("--threads", default="8", help="workers of each node; default: %(default)s")
    parser.add_argument("--clients", type=int, default=480, help="default: %(default)s")
    parser.add_argument("--requests", type=int, default=100_000, help="in each round; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    flags = ["--threads", options.threads, "--cluster-enabled", "no"]
    with launcher() as launch:
        clusters = {
            "before": launch.kvorum(options.before, options.port, 3, flags),
            "after": launch.kvorum(options.kvorum, options.port + 3, 3, flags),
        }
        slices = {name: partial(measure, nodes, options.clients, options.requests) for name, nodes in clusters.items()}
        interleave(slices, 1)
        times = interleave(slices, options.rounds)
    rows = [[name, f"{statistics.median(own):.1f}", str(ratio(own, times["before"]))] for name, own in times.items()]
    print_table(["Build", "µs per SET", "Ratio (lowest to highest)"], rows)


if __name__ == "__main__":
    main()
