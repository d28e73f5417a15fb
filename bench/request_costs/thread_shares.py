"""Shows how the work of three nodes is divided among their threads, under SETs at P=1 and P=16.

Each row has a thread's share of the processor time of all three nodes. Any further flags are passed to the nodes.
"""

# mypy: allow-untyped-calls

from collections import Counter
from pathlib import Path

from harness.nodes import as_system, cluster
from harness.options import make_parser
from systems import System, fill, load

KEY_COUNT = 100_000


def thread_times(system: System) -> Counter[str]:
    """Nanoseconds on a processor, by thread name."""
    times: Counter[str] = Counter()
    for process in system.processes:
        for thread in Path(f"/proc/{process.pid}/task").iterdir():
            try:
                times[(thread / "comm").read_text().strip()] += int((thread / "schedstat").read_text().split()[0])
            except OSError:
                continue  # A thread for blocking work has just ended.
    return times


def measure(system: System, seconds: float) -> None:
    fill(system, KEY_COUNT)
    for pipeline in (1, 16):
        before = thread_times(system)
        result = load(system, keys=KEY_COUNT, pipeline=pipeline, seconds=seconds)
        used = thread_times(system) - before
        print(f"SET P={pipeline}: {result['rps']:,.0f} requests a second, {result['cpu_us']:.1f} µs each")
        for name, time in sorted(used.items()):
            print(f"  {name:16} {time / used.total():4.0%}")


def main() -> None:
    parser = make_parser(__doc__, port=7690)
    parser.add_argument("--threads", default="4", help="workers of each node")
    parser.add_argument("--seconds", type=float, default=5)
    options, flags = parser.parse_known_args()
    with cluster(options.kvorum, options.port, 3, ["--threads", options.threads, *flags]) as nodes:
        measure(as_system(nodes), options.seconds)


if __name__ == "__main__":
    main()
